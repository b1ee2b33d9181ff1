//! Reads the keys that protect the AdminServer.
use super::tls::{self, ClientAuth, TlsConfig};
use crate::config::settings::Settings;
use crate::config::{ConfigError, HostEnvironment};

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
}

/// Reads the keys.
pub(in crate::config) fn validate(
    settings: &Settings,
    host: &dyn HostEnvironment,
) -> Result<AdminSecurity, ConfigError> {
    let is_on = |key| settings.flag(key).map(Option::unwrap_or_default);
    let (requires_tls, requires_certificate) = (is_on("admin.forceHttps")?, is_on("admin.needClientAuth")?);
    // ZooKeeper uses the stores of the members. A single server may have only those for clients.
    let prefix = ["ssl.quorum", "ssl"].into_iter().find(|prefix| tls::has_key_store(settings, prefix));
    let is_unified = is_on("admin.portUnification")?;
    if is_unified && prefix.is_none() {
        settings.warn("admin.portUnification", "HTTPS stays off without `ssl.quorum.keyStore.location`");
    }
    let has_tls = requires_tls || is_unified && prefix.is_some();
    if requires_certificate && !has_tls {
        return Err(settings.invalid("admin.needClientAuth", "needs HTTPS: set `admin.forceHttps=true`"));
    }
    // Not `Need`, which would end the handshakes of probes.
    let client_auth = if requires_certificate { ClientAuth::Want } else { ClientAuth::None };
    let tls = has_tls.then(|| tls::validate(settings, host, prefix.unwrap_or("ssl.quorum"), client_auth));
    let requires_login = is_on("corral.adminLoginRequired")?;
    Ok(AdminSecurity { tls: tls.transpose()?, requires_tls, requires_certificate, requires_login })
}
