//! Finds what would keep SASL clients from logging in after a switch, or would change their names.
//!
//! ACLs contain a client's name, which the server derives from its user name or Kerberos principal.
//! If Corral derived another name than ZooKeeper, the client would lose its permissions. `old` is
//! ZooKeeper's side, and `new` the member's. Each difference becomes a [`Finding`] for the
//! operator.

use node_config::{
    AuthToLocal, ClientLogin, Config, KerberosConfig, LocalHost, SaslConfig, Secret, ZooKeeperConfig,
};
use node_security::auth::name_of_password_user;

use super::finding::FindingKind::{Change, Note};
use super::finding::{Finding, advise_setting};
use super::settings::{Settings, is_on};

/// Compares the SASL settings of a ZooKeeper server with those of a member.
pub(super) fn review_sasl(old: &Settings, new: &Config) -> Vec<Finding> {
    let section = old.get("sasl.serverconfig").unwrap_or(&"Server");
    let file = old.get("java.security.auth.login.config");
    let login = file.and_then(|file| ZooKeeperConfig::client_login(file, section, &LocalHost));
    let has_provider =
        old.iter().any(|(key, class)| key.starts_with("authProvider.") && class.contains("SASL"));
    let uses_sasl = login.is_some() || has_provider;

    let mut findings = match &new.auth.sasl {
        _ if !uses_sasl => Vec::new(),
        None => {
            let key = old.get("sasl.serverconfig").map(|name| format!(", and `sasl.serverconfig={name}`"));
            let key = key.unwrap_or_default();
            vec![
                Change.with(format!(
                    "give Corral the JAAS file of ZooKeeper{key}: clients cannot log in by SASL"
                )),
            ]
        }
        Some(sasl) => login
            .and_then(|login| review_login(&login, sasl))
            .into_iter()
            .chain(review_names(old, sasl))
            .chain(review_default_realm(old, sasl))
            .collect(),
    };

    let is_unprotected = new.peer_security.tls.is_none() && new.peer_security.secrets.is_empty();
    if is_on(old, "quorum.auth.enableSasl") && is_unprotected {
        findings.push(Note.with(
            "SASL between the servers ends with the switch: protect the members by `sslQuorum` or \
             `corral.peerSecretFile`",
        ));
    }
    findings
}

/// Compares the users or the Kerberos service in the two JAAS files. A value with `${…}` is not
/// compared, because it depends on ZooKeeper's Java flags.
fn review_login(old: &ClientLogin, new: &SaslConfig) -> Option<Finding> {
    match (old, &new.kerberos) {
        (ClientLogin::Unreadable, _) => {
            Some(Note.with(
                "ZooKeeper's JAAS file cannot be read here: compare its users or its principal yourself",
            ))
        }
        (ClientLogin::Passwords(users), _) => {
            // The password of `super` may come from a Java flag.
            let is_computed = |user: &str, password: &Secret| password.0.contains("${") || user == "super";
            let is_kept = |user: &str, old: &Secret| {
                new.users.get(user).is_some_and(|own| own == old || is_computed(user, old))
            };
            users.iter().find(|(user, password)| !is_kept(user, password)).map(|(user, _)| {
                Change.with(format!(
                    "give Corral the users and passwords of ZooKeeper's JAAS file: {user:?} cannot log in \
                     with its password"
                ))
            })
        }
        (ClientLogin::Kerberos(_), None) => {
            Some(Change.with(
                "add a `Krb5LoginModule` with a keytab to Corral's JAAS file: clients log in by Kerberos",
            ))
        }
        (ClientLogin::Kerberos(old), Some(KerberosConfig { principal, .. })) => {
            // For `zookeeper/host@REALM`, the service is `zookeeper`, and the name is
            // `zookeeper/host`.
            let service = |principal: &str| principal.split(['/', '@']).next().unwrap_or_default().to_owned();
            let name = |principal: &str| principal.split('@').next().unwrap_or_default().to_owned();
            if service(old) != service(principal) && !service(old).contains("${") {
                let text = format!(
                    "give Corral a principal `{}/HOST`: clients ask for no ticket of {principal}",
                    service(old)
                );
                return Some(Change.with(text));
            }
            (name(old) != name(principal) && !old.contains("${")).then(|| {
                Note.with(format!(
                    "the principal changes from {old} to {principal}: clients must reach this member \
                     by the host in it, and must not have the old one in `zookeeper.server.principal`"
                ))
            })
        }
    }
}

/// Compares the default realms. ZooKeeper shortens the name of a password user only if that name
/// has the default realm.
fn review_default_realm(old: &Settings, new: &SaslConfig) -> Option<Finding> {
    const REALM: &str = "java.security.krb5.realm";
    let in_file = || {
        let file = old.get("java.security.krb5.conf").unwrap_or(&"/etc/krb5.conf");
        let text = std::fs::read_to_string(file).ok()?;
        let mut entries = text.lines().filter_map(|line| line.split_once('='));
        entries.find(|(key, _)| key.trim() == "default_realm").map(|(_, realm)| realm.trim().to_owned())
    };

    // An included file may set the realm, which only the operator can know.
    let realm =
        old.get(REALM).map(ToString::to_string).or_else(in_file).or_else(|| new.default_realm.clone());
    let realm = realm.unwrap_or_else(|| "NONE".to_owned());

    let as_before = SaslConfig { default_realm: Some(realm.clone()), ..new.clone() };
    let is_renamed =
        |user: &&String| name_of_password_user(user, new) != name_of_password_user(user, &as_before);
    new.users.keys().find(is_renamed).map(|user| {
        Change.with(format!(
            "set `{REALM}={realm}`, or ZooKeeper's default realm if that is another one: {user:?} will get \
             another name in ACLs"
        ))
    })
}

/// Compares the keys that decide the name and the permissions of a user.
fn review_names(old: &Settings, new: &SaslConfig) -> Vec<Finding> {
    const RULES: &str = "security.auth_to_local";
    const HOST: &str = "kerberos.removeHostFromPrincipal";
    const REALM: &str = "kerberos.removeRealmFromPrincipal";
    const OTHER_NAMES: &str = "users may get other names in ACLs";

    let rules = old.get(RULES).map_or(Ok(AuthToLocal::default()), |rules| rules.parse());

    // ZooKeeper's own `krb5.conf` or realm matters only if the member would use the system's
    // instead.
    let names_no_realm = new
        .kerberos
        .as_ref()
        .is_some_and(|kerberos| kerberos.krb5_conf.is_none() && kerberos.default_realm.is_none());
    let uses_system_realm = names_no_realm && std::env::var_os("KRB5_CONFIG").is_none();
    let lacks = |key| uses_system_realm && old.get(key).is_some_and(|value| *value != "/etc/krb5.conf");

    let differences = [
        (HOST, is_on(old, HOST) != new.strip_host),
        (REALM, is_on(old, REALM) != new.strip_realm),
        ("letAnySaslUserDoX", old.get("letAnySaslUserDoX").copied() != new.any_user.as_deref()),
        (RULES, rules.as_ref() != Ok(&new.auth_to_local)),
        ("java.security.krb5.conf", lacks("java.security.krb5.conf")),
        ("java.security.krb5.realm", lacks("java.security.krb5.realm")),
    ];
    let names = differences.into_iter().filter(|(_, differs)| *differs).map(|(key, _)| match old.get(key) {
        Some(_) if [HOST, REALM].contains(&key) => advise_setting(key, &is_on(old, key), OTHER_NAMES),
        Some(value) => advise_setting(key, value, OTHER_NAMES),
        None => Change.with(format!(
            "remove `{key}`: {OTHER_NAMES}. If ZooKeeper has it in a flag, add it to the file \
             of `corral.migrateFrom`"
        )),
    });

    let is_super_key = |key: &str| key == "superUser" || key.starts_with("superUser.");
    let lost = old.iter().filter(|(key, user)| is_super_key(key) && !new.super_users.contains(**user));
    let lost = lost.map(|(key, user)| {
        Change.with(format!("set `{key}={user}` as in ZooKeeper: ACLs will bind this user"))
    });
    names.chain(lost).collect()
}

#[cfg(test)]
mod tests {
    use node_config::load;

    use super::*;

    const KERBEROS: &str = "Server { Krb5LoginModule required useKeyTab=true principal=\"zk/a@R\"; };";
    const PASSWORDS: &str = "Server { Module required user_a=b; };";

    /// Reviews an old and a new server. Each is given as its JAAS file (empty for none) and further
    /// configuration lines.
    fn review((old_jaas, old_lines): (&str, &str), (new_jaas, new_lines): (&str, &str)) -> String {
        let directory = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| {
            std::fs::write(directory.path().join(name), text).unwrap();
            directory.path().join(name)
        };
        let lines = |name, jaas: &str, lines: &str| match jaas {
            "" => lines.to_owned(),
            _ => format!("java.security.auth.login.config={}\n{lines}", write(name, jaas).display()),
        };
        let new = format!(
            "dataDir={}\nclientPort=2181\n{}",
            directory.path().display(),
            lines("new", new_jaas, new_lines)
        );
        let new = load(&write("zoo.cfg", &new), &LocalHost).unwrap().config;
        let old = lines("old", old_jaas, old_lines);
        let findings = review_sasl(&old.lines().filter_map(|line| line.split_once('=')).collect(), &new);
        findings.iter().map(|finding| format!("{:?}: {}", finding.kind, finding.text)).collect()
    }

    #[test]
    fn differences_that_sasl_clients_would_notice_are_found() {
        let names =
            "kerberos.removeRealmFromPrincipal=true\nsecurity.auth_to_local=RULE:[1:$1] DEFAULT\nsuperUser=a";
        let other_service = KERBEROS.replace("zk/", "zoo/");
        let other_host = KERBEROS.replace("/a@", "/b@");
        let mail = PASSWORDS.replace("user_a", "\"user_a@R\"");
        let short = "kerberos.removeRealmFromPrincipal=true";
        let [own_realm, other_realm] =
            ["R", "S"].map(|realm| format!("{short}\njava.security.krb5.realm={realm}"));
        let no_realm = format!("{short}\njava.security.krb5.conf=/dev/null");

        for (old, new, expected) in [
            ((&*mail, ""), (&*mail, ""), ""),
            ((&mail, &own_realm), (&mail, short), ""),
            ((&mail, &other_realm), (&mail, &other_realm), ""),
            ((&mail, &other_realm), (&mail, short), "Change: set `java.security.krb5.realm=S`"),
            ((&mail, &no_realm), (&mail, short), "Change: set `java.security.krb5.realm=NONE`"),
            (
                ("Zk { Module required user_a=b; };", "sasl.serverconfig=Zk"),
                ("", ""),
                "Change: give Corral the JAAS file of ZooKeeper, and `sasl.serverconfig=Zk`",
            ),
            (("", "authProvider.1=a.X509AuthenticationProvider"), ("", ""), ""),
            (("QuorumLearner { Module required; };", ""), ("", ""), ""),
            ((KERBEROS, names), (KERBEROS, names), ""),
            ((PASSWORDS, "security.auth_to_local=DEFAULT"), (PASSWORDS, ""), ""),
            ((KERBEROS, "java.security.krb5.conf=/etc/krb5.conf"), (KERBEROS, ""), ""),
            (
                ("", "authProvider.sasl=a.SASLAuthenticationProvider"),
                ("", ""),
                "Change: give Corral the JAAS file",
            ),
            ((PASSWORDS, ""), ("", ""), "Change: give Corral the JAAS file"),
            ((PASSWORDS, ""), (KERBEROS, ""), "Change: give Corral the users and passwords"),
            ((KERBEROS, ""), (PASSWORDS, ""), "Change: add a `Krb5LoginModule`"),
            ((KERBEROS, ""), (&other_service, ""), "Change: give Corral a principal `zk/HOST`"),
            ((KERBEROS, ""), (&other_host, ""), "Note: the principal changes from zk/a@R to zk/b@R"),
            (
                (KERBEROS, "kerberos.removeHostFromPrincipal=true"),
                (KERBEROS, ""),
                "Change: set `kerberos.removeHost",
            ),
            (
                (KERBEROS, ""),
                (KERBEROS, "kerberos.removeHostFromPrincipal=true"),
                "Change: remove `kerberos.removeHost",
            ),
            (
                (KERBEROS, "security.auth_to_local=RULE:[1:$1]"),
                (KERBEROS, ""),
                "Change: set `security.auth_to_local",
            ),
            (
                (KERBEROS, "java.security.krb5.conf=/a"),
                (KERBEROS, ""),
                "Change: set `java.security.krb5.conf=/a`",
            ),
            ((KERBEROS, "superUser.2=a"), (KERBEROS, ""), "Change: set `superUser.2=a`"),
            (("", "quorum.auth.enableSasl=true"), ("", ""), "Note: SASL between the servers ends"),
        ] {
            let found = review(old, new);
            assert!(
                found.starts_with(expected) && found.is_empty() == expected.is_empty(),
                "{old:?} {new:?}: {found}"
            );
        }
    }
}
