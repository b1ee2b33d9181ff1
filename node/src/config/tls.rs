//! Reads the keys for TLS connections of clients.
use std::path::{Path, PathBuf};
use std::time::Duration;

use proto::limits::TLS_HANDSHAKES_MAX;

use super::auth::Secret;
use super::error::ConfigError;
use super::host::HostEnvironment;
use super::listen_address::listen_address;
use super::settings::Settings;
use super::{ClientAddress, ListenAddress};

/// TLS for client connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsConfig {
    /// The separate TLS port, if there is one.
    pub listen: Option<ListenAddress>,
    /// Whether the plain client port accepts TLS connections too.
    pub unified: bool,
    /// Private key and certificate chain of this member.
    pub key_store: KeyStoreConfig,
    /// Trusted certificates. Required if clients are asked for certificates.
    pub trust_store: Option<KeyStoreConfig>,
    /// Whether clients are asked for certificates.
    pub client_auth: ClientAuth,
    /// Whether TLS 1.2 is enabled.
    pub tls12: bool,
    /// Whether TLS 1.3 is enabled.
    pub tls13: bool,
    /// Allowed cipher suites by their Java names; empty for all secure ones.
    pub cipher_suites: Vec<String>,
    /// Longest wait for the first bytes of a connection, which tell TLS from plain text.
    pub detection: Duration,
    /// Largest number of handshakes that wait or are in progress. Further connections are closed.
    pub handshakes_max: usize,
}

/// A key store or trust store file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyStoreConfig {
    /// Path of the file. Its first bytes decide the format, whatever its name and type say.
    pub file: PathBuf,
    /// Its password.
    pub password: Secret,
}

/// Whether clients are asked for a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientAuth {
    /// Clients are not asked.
    None,
    /// A certificate is optional, and must be valid if there is one.
    Want,
    /// A valid certificate is required.
    Need,
}

/// Reads the keys. `line` is the TLS part of the member's own server line. `None` if TLS is
/// disabled.
pub(super) fn validate(
    settings: &Settings,
    host: &dyn HostEnvironment,
    line: Option<&ClientAddress>,
) -> Result<Option<TlsConfig>, ConfigError> {
    let listen = listen_address(settings, ["secureClientPort", "secureClientPortAddress"], line, host)?;
    let unified = settings.flag("client.portUnification")?.unwrap_or(false);
    if listen.is_none() && !unified {
        return Ok(None);
    }
    match settings.text("ssl.authProvider") {
        None | Some("x509") => {}
        Some(_) => return Err(settings.invalid("ssl.authProvider", "must be `x509`")),
    }
    let Some(key_store) = store(settings, host, "keyStore")? else {
        return Err(ConfigError::general(
            "TLS needs `ssl.keyStore.location`, the file with this member's key and certificates",
        ));
    };
    let client_auth = match settings.text("ssl.clientAuth").map(str::to_ascii_lowercase).as_deref() {
        None | Some("need") => ClientAuth::Need,
        Some("want") => ClientAuth::Want,
        Some("none") => ClientAuth::None,
        Some(_) => return Err(settings.invalid("ssl.clientAuth", "must be `none`, `want` or `need`")),
    };
    let trust_store = store(settings, host, "trustStore")?;
    if trust_store.is_none() && client_auth != ClientAuth::None {
        return Err(ConfigError::general(
            "TLS needs `ssl.trustStore.location` to verify client certificates; \
             `ssl.clientAuth=none` disables client certificates",
        ));
    }
    let (tls12, tls13) = protocols(settings)?;
    Ok(Some(TlsConfig {
        listen,
        unified,
        key_store,
        trust_store,
        client_auth,
        tls12,
        tls13,
        cipher_suites: split_list(settings.text("ssl.ciphersuites")),
        detection: Duration::from_millis(
            settings.number("ssl.handshakeDetectionTimeoutMillis", 1..=600_000)?.unwrap_or(5_000),
        ),
        handshakes_max: settings
            .number("netty.server.outstandingHandshake.limit", -1..=i64::from(i32::MAX))?
            .and_then(|limit| usize::try_from(limit).ok())
            .filter(|limit| *limit > 0)
            .unwrap_or(TLS_HANDSHAKES_MAX),
    }))
}

/// Reads the key store or the trust store. A password file takes precedence over a password in the
/// configuration.
fn store(
    settings: &Settings,
    host: &dyn HostEnvironment,
    kind: &str,
) -> Result<Option<KeyStoreConfig>, ConfigError> {
    let key = |part: &str| format!("ssl.{kind}.{part}");
    let location = key("location");
    let Some(file) = settings.text(&location).map(PathBuf::from) else { return Ok(None) };
    let password = match settings.text(&key("passwordPath")) {
        Some(path) => {
            host.read(Path::new(path)).map(|text| text.trim_end_matches(['\n', '\r']).to_owned()).map_err(
                |error| settings.invalid(&key("passwordPath"), &format!("cannot be read ({error})")),
            )?
        }
        None => settings.text(&key("password")).unwrap_or_default().to_owned(),
    };
    Ok(Some(KeyStoreConfig { file, password: Secret(password) }))
}

/// Whether TLS 1.2 and TLS 1.3 are enabled. The default is both. Older versions are not supported.
fn protocols(settings: &Settings) -> Result<(bool, bool), ConfigError> {
    let names = split_list(settings.text("ssl.enabledProtocols"));
    if names.is_empty() {
        return match settings.text("ssl.protocol") {
            // As in Java, naming TLS 1.3 does not disable TLS 1.2.
            None | Some("TLS" | "TLSv1.3") => Ok((true, true)),
            Some("TLSv1.2") => Ok((true, false)),
            Some(_) => Err(settings.invalid("ssl.protocol", "must be `TLS`, `TLSv1.2` or `TLSv1.3`")),
        };
    }
    let has = |name: &str| names.iter().any(|given| given == name);
    let (tls12, tls13) = (has("TLSv1.2"), has("TLSv1.3"));
    if tls12 || tls13 {
        Ok((tls12, tls13))
    } else {
        Err(settings.invalid("ssl.enabledProtocols", "must contain TLSv1.2 or TLSv1.3"))
    }
}

fn split_list(text: Option<&str>) -> Vec<String> {
    text.into_iter()
        .flat_map(|text| text.split(','))
        .map(|name| name.trim().to_owned())
        .filter(|name| !name.is_empty())
        .collect()
}
