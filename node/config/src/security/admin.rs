//! Reads the keys that protect the AdminServer.
use std::collections::BTreeSet;

use super::tls::{self, ClientAuth, TlsConfig};
use crate::settings::Settings;
use crate::{ConfigError, HostEnvironment};

/// The protection of the AdminServer. Probes and metrics need neither a certificate nor a login.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AdminSecurity {
    /// Certificates and algorithms for HTTPS; `None` if it is off.
    pub tls: Option<TlsConfig>,
    /// Whether plain HTTP is rejected.
    pub requires_tls: bool,
    /// Whether callers need a trusted certificate.
    pub requires_certificate: bool,
    /// Whether callers need the credentials of an administrator.
    pub requires_login: bool,
    /// The administrators in addition to the super users, as `scheme:id`.
    pub users: BTreeSet<String>,
}

/// Reads the keys.
pub(crate) fn validate(
    settings: &Settings,
    host: &dyn HostEnvironment,
) -> Result<AdminSecurity, ConfigError> {
    let is_on = |key| settings.flag(key).map(Option::unwrap_or_default);
    let requires_tls = is_on("admin.forceHttps")?;
    let requires_certificate = is_on("admin.needClientAuth")?;

    // ZooKeeper uses the quorum's key stores. A standalone server may have only those for clients.
    let prefix = ["ssl.quorum", "ssl"].into_iter().find(|prefix| tls::has_key_store(settings, prefix));
    let is_unified = is_on("admin.portUnification")?;
    if is_unified && prefix.is_none() {
        settings.warn("admin.portUnification", "HTTPS stays off without `ssl.quorum.keyStore.location`");
    }
    let has_tls = requires_tls || (is_unified && prefix.is_some());
    if requires_certificate && !has_tls {
        return Err(settings.invalid("admin.needClientAuth", "needs HTTPS: set `admin.forceHttps=true`"));
    }

    // `Need` would fail the handshakes of health probes, which have no certificate.
    let client_auth = if requires_certificate { ClientAuth::Want } else { ClientAuth::None };
    let tls = has_tls.then(|| tls::validate(settings, host, prefix.unwrap_or("ssl.quorum"), client_auth));

    let requires_login = is_on("corral.adminLoginRequired")?;
    let users = users(settings)?;
    let has_super_user = settings.text("DigestAuthenticationProvider.superDigest").is_some()
        || (requires_certificate && settings.text("X509AuthenticationProvider.superUser").is_some());
    if requires_login && users.is_empty() && !has_super_user {
        settings.warn(
            "corral.adminLoginRequired",
            "nobody can log in from another host: name a super user, or one in `corral.adminUser.NAME`",
        );
    }

    Ok(AdminSecurity { tls: tls.transpose()?, requires_tls, requires_certificate, requires_login, users })
}

/// Reads the keys `corral.adminUser.NAME`. Each has one user, because subjects contain commas.
fn users(settings: &Settings) -> Result<BTreeSet<String>, ConfigError> {
    let read = |name: &str, user: &str| match user.split_once(':') {
        Some(("digest", id)) if id.contains(':') => Ok(user.to_owned()),
        Some(("x509", subject)) if subject.contains('=') => Ok(user.to_owned()),
        // The message omits the value, which may be a password.
        _ => Err(ConfigError::at(
            settings.location(&format!("corral.adminUser.{name}")),
            format!("`corral.adminUser.{name}` must be `digest:USER:HASH` or `x509:SUBJECT`"),
        )),
    };

    let set = settings.with_prefix("corral.adminUser.").filter(|(_, property)| !property.value.is_empty());
    let set = set.filter(|(name, property)| {
        let is_address = property.value.starts_with("ip:");
        if is_address {
            let advice =
                "ignored, because an address proves nothing: use `digest:USER:HASH` or `x509:SUBJECT`";
            settings.warn(&format!("corral.adminUser.{name}"), advice);
        }
        !is_address
    });
    set.map(|(name, property)| read(name, &property.value)).collect()
}
