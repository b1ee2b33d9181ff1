//! Tests Kerberos logins against the image, the packages and the pods of the chart.

mod chart;

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use harness::containers::{Container, Network, docker, run_successfully};
use harness::realm::{Realm, SERVER_KEYTAB, SERVER_PRINCIPAL};
use tempfile::TempDir;

use super::packages::boot;
use crate::prepared;

const CLIENT: &str = "app/host@CORRAL.TEST";

/// JVM flags that point to the files of [`server_files`], mounted at `/kerberos`.
const FLAGS: &str =
    "-Djava.security.auth.login.config=/kerberos/jaas.conf -Djava.security.krb5.conf=/kerberos/krb5.conf";

const PROVIDER: &str = "org.apache.zookeeper.server.auth.SASLAuthenticationProvider";

fn start_realm() -> Realm {
    let realm = Realm::start();
    realm.add(CLIENT, "client.keytab");
    realm
}

/// The name under which a member authenticates [`CLIENT`], with a ticket for `server_principal`.
#[track_caller]
fn kerberos_name(realm: &Realm, member: &Container, server_principal: &str) -> String {
    let flags = realm.jvm_flags("client.jaas", &realm.jaas_section("Client", CLIENT, "client.keytab"));
    sasl_name(member, &format!("{} -Dzookeeper.server.principal={server_principal}", flags.join(" ")))
}

/// The name under which a member authenticates `zkCli.sh` with these flags.
#[track_caller]
fn sasl_name(member: &Container, flags: &str) -> String {
    let mut zkcli = Command::new("/usr/share/zookeeper/bin/zkCli.sh");
    zkcli.env("CLIENT_JVMFLAGS", flags).args(["-server", &member.client_address().to_string(), "whoami"]);
    let printed = run_successfully(&mut zkcli);
    let name = printed.lines().find_map(|line| line.strip_prefix("sasl: "));
    name.unwrap_or_else(|| panic!("the client has not logged in: {printed}")).to_owned()
}

/// A directory that the user of a container can read.
fn public_directory() -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    fs::set_permissions(directory.path(), Permissions::from_mode(0o755)).unwrap();
    directory
}

/// Replaces a file atomically, as the kubelet does.
fn publish(directory: &Path, name: &str, content: impl AsRef<[u8]>) {
    let staging = directory.join("staging");
    fs::write(&staging, content).unwrap();
    fs::set_permissions(&staging, Permissions::from_mode(0o644)).unwrap();
    fs::rename(staging, directory.join(name)).unwrap();
}

fn server_files(realm: &Realm) -> TempDir {
    let directory = public_directory();
    let jaas = format!(
        "Server {{ com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true \
         keyTab=\"/kerberos/keytab\" principal=\"{SERVER_PRINCIPAL}\"; }};"
    );
    publish(directory.path(), "jaas.conf", jaas);
    publish(directory.path(), "krb5.conf", "[libdefaults]\ndefault_realm = CORRAL.TEST\n");
    publish(directory.path(), "keytab", fs::read(realm.file(SERVER_KEYTAB)).unwrap());
    directory
}

#[test]
fn image_accepts_kerberos_with_the_variables_of_each_image() {
    let realm = start_realm();
    let network = Network::create();
    let image = prepared("CORRAL_IMAGE");
    let files = server_files(&realm);
    let volume = format!("--volume={}:/kerberos:ro", files.path().display());

    let official = [
        format!("SERVER_JVMFLAGS={FLAGS}"),
        format!("ZOO_CFG_EXTRA=authProvider.1={PROVIDER} kerberos.removeHostFromPrincipal=true"),
        "ZOO_MY_ID=1".to_owned(),
    ];
    let bitnami = [
        format!("JVMFLAGS={FLAGS}"),
        format!("ZOO_CFG_authProvider_1={PROVIDER}"),
        "ZOO_CFG_kerberos_removeHostFromPrincipal=true".to_owned(),
    ];
    let confluent = [
        format!("KAFKA_OPTS={FLAGS}"),
        format!("ZOOKEEPER_AUTH_PROVIDER_SASL={PROVIDER}"),
        "ZOOKEEPER_KERBEROS_REMOVE_HOST_FROM_PRINCIPAL=true".to_owned(),
    ];

    for variables in [official, bitnami, confluent] {
        let mut options = vec!["--read-only", "--cap-drop=ALL", "--network", &network.0, &volume];
        options.extend(variables.iter().flat_map(|variable| ["--env", variable]));
        options.push(&image);
        let member = Container::run(&options);
        member.wait_for(&["corral", "health"]);

        assert_eq!(kerberos_name(&realm, &member, SERVER_PRINCIPAL), "app@CORRAL.TEST", "{variables:?}");
    }
}

#[test]
fn packages_accept_kerberos_in_the_sandbox_of_their_unit() {
    let realm = start_realm();
    let network = Network::create();
    let files = server_files(&realm);

    // The hosts download nothing, so they get MIT's libraries from the image.
    let image = Container::run(&["--network=none", &prepared("CORRAL_IMAGE")]);
    for library in image.shell("ls /usr/lib/*/libgssapi* /lib/*/libk* /lib/*/libcom_err*").lines() {
        docker(&["cp", &format!("{}:{library}", image.0), &files.path().display().to_string()]);
    }

    for install in [
        "dpkg --install /packages/corral_*-1_*.deb",
        "rpm --install --nodeps /packages/corral-[0-9]*-1.*.rpm",
        "tar -xf /packages/*-linux-*.tar.gz -C /usr/local --strip-components 1
         cp -r /usr/local/etc/corral /etc; useradd --system corral",
    ] {
        let host = boot(&network, "zoo1");
        docker(&["cp", &files.path().display().to_string(), &format!("{}:/kerberos", host.0)]);
        host.shell(&format!(
            "{install}; sed -i /^clientPortAddress/d /etc/corral/zoo.cfg; systemctl start corral"
        ));

        // The host lacks the library, which only a member with Kerberos needs.
        host.wait_for(&["corral", "health"]);
        let refusal = host.shell(&format!(
            "echo 'JVMFLAGS=\"{FLAGS}\"' >/etc/corral/java.env
             echo authProvider.1={PROVIDER} >>/etc/corral/zoo.cfg
             corral serve --check 2>&1 || echo exit code $?"
        ));
        assert!(refusal.contains("libgssapi_krb5.so.2") && refusal.ends_with("exit code 2"), "{refusal}");

        host.shell("cp /kerberos/lib* /usr/lib; systemctl restart corral");
        host.wait_for(&["corral", "health"]);
        assert_eq!(kerberos_name(&realm, &host, SERVER_PRINCIPAL), CLIENT, "{install}");
    }
}
