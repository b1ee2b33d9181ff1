//! Reads the keys for authentication: schemes, super users and required authentication.
//!
//! A *scheme* is a way for clients to identify themselves, such as `digest`, `sasl` or `x509`. As
//! in ZooKeeper, the keys `authProvider.N` enable schemes by the names of Java classes, and the
//! users for SASL are in a JAAS file, Java's format for login settings.
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use machine::EntryFlags;

use super::auth_to_local::AuthToLocal;
use super::error::{ConfigError, SettingLocation};
use super::host::HostEnvironment;
use super::jaas;
use super::java_flags::JavaFlags;
use super::kerberos::{self, KerberosConfig};
use super::secret::Secret;
use super::settings::Settings;

/// Authentication schemes, super users and required authentication.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuthConfig {
    /// Whether ACL checks are disabled.
    pub skip_acl: bool,
    /// Hash algorithm of the scheme `digest`; `None` if the scheme is disabled.
    pub digest: Option<DigestAlgorithm>,
    /// The super user of the scheme `digest` as `name:base64(hash(name:password))`, if there is
    /// one.
    pub super_digest: Option<String>,
    /// Users that authenticate by SASL; `None` if SASL is not configured.
    pub sasl: Option<SaslConfig>,
    /// Certificate subject of the super user.
    pub x509_super: Option<String>,
    /// Names of this ensemble for the scheme `ensemble`. Empty accepts any name; `None` disables
    /// the scheme.
    pub ensemble: Option<BTreeSet<String>>,
    /// A connection must authenticate with one of these schemes before its first request. Empty if
    /// authentication is optional.
    pub required_schemes: Vec<String>,
    /// Whether ACLs may contain SASL users.
    pub sasl_acls: bool,
    /// Whether ACLs may contain certificate subjects.
    pub x509_acls: bool,
}

/// Users that authenticate by SASL.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SaslConfig {
    /// Passwords by user name.
    pub users: BTreeMap<String, Secret>,
    /// The member's Kerberos service, if it has one.
    pub kerberos: Option<KerberosConfig>,
    /// The rules that shorten principals.
    pub auth_to_local: AuthToLocal,
    /// The realm to which the rule `DEFAULT` applies, if a key names it.
    pub default_realm: Option<String>,
    /// Names of the super users.
    pub super_users: BTreeSet<String>,
    /// The id that stands for every SASL user in an ACL.
    pub any_user: Option<String>,
    /// Whether a client stays connected, unauthenticated, after a failed exchange.
    pub failed_may_stay: bool,
    /// Whether `/host` is removed from user names.
    pub strip_host: bool,
    /// Whether `@REALM` is removed from user names.
    pub strip_realm: bool,
}

/// Hash algorithm of the scheme `digest`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DigestAlgorithm {
    /// The default of client libraries.
    #[default]
    Sha1,
    /// SHA-2, 256 bits.
    Sha256,
    /// SHA-2, 384 bits.
    Sha384,
    /// SHA-2, 512 bits.
    Sha512,
    /// SHA-3, 256 bits.
    Sha3_256,
    /// SHA-3, 512 bits.
    Sha3_512,
}

impl std::str::FromStr for DigestAlgorithm {
    type Err = &'static str;

    /// Parses Java's name for the algorithm.
    fn from_str(name: &str) -> Result<Self, Self::Err> {
        Ok(match name.to_ascii_uppercase().as_str() {
            "SHA" | "SHA1" | "SHA-1" => Self::Sha1,
            "SHA-256" => Self::Sha256,
            "SHA-384" => Self::Sha384,
            "SHA-512" => Self::Sha512,
            "SHA3-256" => Self::Sha3_256,
            "SHA3-512" => Self::Sha3_512,
            _ => return Err("must be SHA1, SHA-256, SHA-384, SHA-512, SHA3-256 or SHA3-512"),
        })
    }
}

impl AuthConfig {
    /// The settings that affect `apply`. The leader writes them into each log entry.
    pub fn entry_flags(&self) -> EntryFlags {
        EntryFlags::SASL_ENABLED.when(self.sasl_acls)
            | EntryFlags::X509_ENABLED.when(self.x509_acls)
            | EntryFlags::DIGEST_DISABLED.when(self.digest.is_none())
    }
}

/// Reads the keys. A TLS port enables certificate subjects in ACLs without a further key.
pub(super) fn validate(
    settings: &Settings,
    flags: &JavaFlags,
    host: &dyn HostEnvironment,
    has_secure_port: bool,
) -> Result<AuthConfig, ConfigError> {
    let schemes = provider_schemes(settings);
    let mut auth = AuthConfig {
        skip_acl: skips_acl_checks(settings)?,
        digest: match settings.flag("DigestAuthenticationProvider.enabled")? {
            Some(false) => None,
            _ => Some(algorithm(settings)?),
        },
        super_digest: settings.text("DigestAuthenticationProvider.superDigest").map(str::to_owned),
        sasl: sasl(settings, flags, host)?,
        x509_super: settings.text("X509AuthenticationProvider.superUser").map(str::to_owned),
        ensemble: schemes.contains("ensemble").then(|| names(settings.text("ensembleAuthName"))),
        required_schemes: Vec::new(),
        sasl_acls: schemes.contains("sasl"),
        x509_acls: schemes.contains("x509") || has_secure_port,
    };
    auth.required_schemes = read_required_schemes(settings, &auth)?;
    Ok(auth)
}

/// Whether ACL checks are disabled. As in ZooKeeper, only the value `yes` disables them. ZooKeeper
/// enforces ACLs with `skipACL=true`, so the same file must not disable them here.
fn skips_acl_checks(settings: &Settings) -> Result<bool, ConfigError> {
    let is_requested = settings.flag("skipACL")?.unwrap_or(false);
    let skips = settings.text("skipACL") == Some("yes");
    if is_requested && !skips {
        settings.add_hint("skipACL", "ACLs are still checked: only `yes` disables the checks");
    }
    Ok(skips)
}

/// The schemes of the configured provider classes. As in ZooKeeper, unknown classes are ignored.
fn provider_schemes(settings: &Settings) -> BTreeSet<&'static str> {
    let mut schemes = BTreeSet::new();
    let mut unknown = Vec::new();
    for (name, property) in settings.with_prefix("authProvider.") {
        match property.value.rsplit('.').next() {
            Some("SASLAuthenticationProvider") => drop(schemes.insert("sasl")),
            Some("X509AuthenticationProvider") => drop(schemes.insert("x509")),
            Some("EnsembleAuthenticationProvider") => drop(schemes.insert("ensemble")),
            Some("IPAuthenticationProvider" | "DigestAuthenticationProvider") => {}
            _ => unknown.push(format!("authProvider.{name}")),
        }
    }

    for key in unknown {
        settings.add_hint(
            &key,
            "unknown class: only the providers for SASL, X.509, ensemble, ip and digest are supported",
        );
    }
    schemes
}

fn algorithm(settings: &Settings) -> Result<DigestAlgorithm, ConfigError> {
    let key = "DigestAuthenticationProvider.digestAlg";
    let Some(name) = settings.text(key) else { return Ok(DigestAlgorithm::default()) };
    name.parse().map_err(|expected: &str| settings.invalid(key, expected))
}

/// Names separated by commas.
fn names(text: Option<&str>) -> BTreeSet<String> {
    text.into_iter().flat_map(|text| text.split(',')).map(|name| name.trim().to_owned()).collect()
}

/// Reads the SASL users and the Kerberos service from the server's section of the JAAS file.
fn sasl(
    settings: &Settings,
    flags: &JavaFlags,
    host: &dyn HostEnvironment,
) -> Result<Option<SaslConfig>, ConfigError> {
    let key = "java.security.auth.login.config";
    let Some(file) = settings.text(key).map(jaas::path) else { return Ok(None) };
    let section = settings.text("sasl.serverconfig").unwrap_or("Server").to_owned();
    let text = host.read(&file).map_err(|error| {
        ConfigError::at(settings.location(key), format!("`{key}`: cannot read {} ({error})", file.display()))
    })?;
    let mut sections = jaas::parse(&text, &file)?;

    let Some(modules) = sections.remove(&section) else {
        if settings.text("sasl.serverconfig").is_some() {
            return Err(
                settings.invalid("sasl.serverconfig", &format!("is not a section of {}", file.display()))
            );
        }
        // A file with other sections may be meant for clients or for the quorum.
        if sections.is_empty() {
            settings.warn(key, "SASL is disabled: the file is empty");
        } else {
            settings.add_hint(key, "SASL is disabled: the file has no section `Server`");
        }
        return Ok(None);
    };

    let mut users = password_users(&modules, flags, &file)?;

    let module = modules.iter().find(|module| module.is_kerberos());
    let kerberos = module.map(|module| kerberos::read(module, settings, flags, host)).transpose();
    let kerberos = kerberos.map_err(|reason| format!("section `{section}` in {} {reason}", file.display()));
    // A Kerberos error is fatal only if there are no password users. Otherwise the member starts
    // without Kerberos, as releases without Kerberos support did.
    let kerberos = match kerberos {
        Ok(kerberos) => kerberos,
        Err(message) if users.is_empty() => return Err(ConfigError::at(settings.location(key), message)),
        Err(message) => {
            settings.warn(key, &format!("Kerberos is disabled: {message}"));
            None
        }
    };

    // Invalid rules for shortening principals are fatal only with Kerberos.
    let rules_key = "security.auth_to_local";
    let auth_to_local = match settings.text(rules_key).map(str::parse::<AuthToLocal>).transpose() {
        Ok(rules) => rules,
        Err(reason) if kerberos.is_some() => return Err(settings.invalid(rules_key, &reason)),
        Err(reason) => {
            settings.warn(rules_key, &format!("ignored, because the value {reason}"));
            None
        }
    };

    if let (Some(user), Some(password)) =
        (users.get_mut("super"), settings.text("SASLAuthenticationProvider.superPassword"))
    {
        *user = Secret(password.to_owned());
    }

    let is_super_key = |rest: &str| rest.is_empty() || rest.starts_with('.');
    Ok(Some(SaslConfig {
        users,
        kerberos,
        auth_to_local: auth_to_local.unwrap_or_default(),
        default_realm: settings.text("java.security.krb5.realm").map(str::to_owned),
        super_users: settings
            .with_prefix("superUser")
            .filter(|(rest, property)| is_super_key(rest) && !property.value.is_empty())
            .map(|(_, property)| property.value.clone())
            .collect(),
        any_user: settings.text("letAnySaslUserDoX").map(str::to_owned),
        failed_may_stay: settings.flag("allowSaslFailedClients")?.unwrap_or(false),
        strip_host: settings.flag("kerberos.removeHostFromPrincipal")?.unwrap_or(false),
        strip_realm: settings.flag("kerberos.removeRealmFromPrincipal")?.unwrap_or(false),
    }))
}

/// The users and passwords in the options `user_NAME="password"` of the JAAS `file`.
fn password_users(
    modules: &[jaas::LoginModule],
    flags: &JavaFlags,
    file: &Path,
) -> Result<BTreeMap<String, Secret>, ConfigError> {
    let mut users = BTreeMap::new();
    for (name, value) in modules.iter().flat_map(|module| &module.options) {
        if let Some(user) = name.strip_prefix("user_") {
            let password = jaas::expand(value, flags).ok_or_else(|| {
                let message =
                    format!("`{name}` contains a `${{…}}` without a value: set it with `-D` in JVMFLAGS");
                ConfigError::at(&SettingLocation::File(file.to_owned()), message)
            })?;
            users.insert(user.to_owned(), Secret(password));
        }
    }
    Ok(users)
}

/// Reads the schemes of which a connection must use at least one. As in ZooKeeper, requiring a
/// scheme that is not enabled is an error, because all clients would be rejected.
fn read_required_schemes(settings: &Settings, auth: &AuthConfig) -> Result<Vec<String>, ConfigError> {
    let (key, schemes) = if settings.flag("sessionRequireClientSASLAuth")?.unwrap_or(false) {
        ("sessionRequireClientSASLAuth", BTreeSet::from(["sasl".to_owned()]))
    } else if settings.flag("enforce.auth.enabled")?.unwrap_or(false) {
        ("enforce.auth.schemes", names(settings.text("enforce.auth.schemes")))
    } else {
        return Ok(Vec::new());
    };

    if schemes.is_empty() {
        return Err(settings.invalid("enforce.auth.enabled", "needs `enforce.auth.schemes`"));
    }
    for scheme in &schemes {
        let problem = match scheme.as_str() {
            "ip" => None,
            "digest" if auth.digest.is_some() => None,
            "sasl" if auth.sasl_acls => None,
            "x509" if auth.x509_acls => None,
            "sasl" => {
                Some("needs authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider")
            }
            "x509" => {
                Some("needs authProvider.1=org.apache.zookeeper.server.auth.X509AuthenticationProvider")
            }
            "digest" => Some("needs the scheme `digest`, which is disabled"),
            _ => Some("must contain only the schemes digest, ip, sasl and x509"),
        };
        if let Some(problem) = problem {
            return Err(settings.invalid(key, problem));
        }
    }
    Ok(schemes.into_iter().collect())
}
