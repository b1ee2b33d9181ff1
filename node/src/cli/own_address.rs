//! Finds the ports that `corral serve` opens on the same host or in the same container.
use node_config::{Config, ConfigError, ListenAddress, LocalHost, container, with_brackets};

use super::load_config::read_config;

/// A client address, as `host:port`.
pub(super) enum OwnAddress {
    Plain(String),
    /// The member accepts only TLS.
    Secure(String),
}

/// Fails if the environment names a configuration file that cannot be read. The default addresses
/// might then belong to a different server.
pub(super) fn check_own_file() -> anyhow::Result<()> {
    let advice = "correct ZOOCFGDIR and ZOOCFG, or name the server";
    container::check_named_file(&LocalHost).map_err(|error| anyhow::anyhow!("{error}: {advice}"))
}

/// The configured client address, or the default one.
pub(super) fn own_address() -> OwnAddress {
    match own_config().map(|own| (own.client_listen, own.tls.and_then(|tls| tls.listen))) {
        Some((Some(plain), _)) => OwnAddress::Plain(local_address(&plain)),
        Some((None, Some(secure))) => OwnAddress::Secure(local_address(&secure)),
        _ => OwnAddress::Plain("127.0.0.1:2181".to_owned()),
    }
}

/// The configured address of the AdminServer, or the default one.
pub(super) fn own_admin_address() -> String {
    let Some(Config { admin: Some(admin), admin_security, .. }) = own_config() else {
        return "127.0.0.1:8080".to_owned();
    };
    let needs_tls = admin_security.requires_tls || admin_security.requires_certificate;
    format!("{}{}", if needs_tls { "https://" } else { "" }, local_address(&admin.listen))
}

/// The configuration of the member on this host, if this user can read it.
pub(super) fn own_config() -> Option<Config> {
    Some(read_config(None).ok()?.config)
}

/// The error in the configuration of this host's member, if there is a configuration and it is
/// unusable.
pub(super) fn own_config_error() -> Option<ConfigError> {
    // On a host without any configuration, only the default `myid` is missing.
    read_config(None).err().filter(|error| !error.is_about(&container::myid(&LocalHost).0))
}

/// Whether this host has a member that was installed from a package.
pub(super) fn is_installed() -> bool {
    container::installed_file(&LocalHost).is_some()
}

/// The address at which this host reaches one of its own ports.
fn local_address(listen: &ListenAddress) -> String {
    match listen.host.as_str() {
        "0.0.0.0" => format!("127.0.0.1:{}", listen.port),
        "::" => format!("[::1]:{}", listen.port),
        host => format!("{}:{}", with_brackets(host), listen.port),
    }
}
