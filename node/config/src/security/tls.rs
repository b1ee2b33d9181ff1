//! Reads the TLS keys, which have the prefix `ssl` for clients and `ssl.quorum` for members.
use std::path::{Path, PathBuf};

use crate::settings::Settings;
use crate::{ConfigError, HostEnvironment, Secret};

/// Certificates and algorithms of one port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsConfig {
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
    /// Files with revocation lists; empty if revocation is not checked.
    pub revocation_lists: Vec<PathBuf>,
}

/// A key store or trust store file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyStoreConfig {
    /// Path of the file. Its first bytes determine the format, regardless of its name and
    /// configured type.
    pub file: PathBuf,
    /// Its password.
    pub password: Secret,
    /// A file with the password, which takes precedence. It may be renewed with the store.
    pub password_file: Option<PathBuf>,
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

/// Reads the keys below `prefix`.
pub(crate) fn validate(
    settings: &Settings,
    host: &dyn HostEnvironment,
    prefix: &str,
    client_auth: ClientAuth,
) -> Result<TlsConfig, ConfigError> {
    let key_store = store(settings, host, &format!("{prefix}.keyStore"))?.ok_or_else(|| {
        ConfigError::general(format!(
            "TLS needs `{prefix}.keyStore.location`, the file with this member's key and certificates"
        ))
    })?;
    let trust_store = store(settings, host, &format!("{prefix}.trustStore"))?;
    if trust_store.is_none() && client_auth != ClientAuth::None {
        let hint = if prefix == "ssl" { "; `ssl.clientAuth=none` disables client certificates" } else { "" };
        return Err(ConfigError::general(format!(
            "TLS needs `{prefix}.trustStore.location` to verify client certificates{hint}"
        )));
    }

    let (tls12, tls13) = protocols(settings, prefix)?;
    let cipher_suites = split_list(settings.text(&format!("{prefix}.ciphersuites")));
    let revocation_lists = revocation_lists(settings, &format!("{prefix}.crl"))?;
    Ok(TlsConfig { key_store, trust_store, client_auth, tls12, tls13, cipher_suites, revocation_lists })
}

/// Whether there is a key store below `prefix`.
pub(super) fn has_key_store(settings: &Settings, prefix: &str) -> bool {
    settings.text(&format!("{prefix}.keyStore.location")).is_some()
}

fn store(
    settings: &Settings,
    host: &dyn HostEnvironment,
    prefix: &str,
) -> Result<Option<KeyStoreConfig>, ConfigError> {
    let key = |part: &str| format!("{prefix}.{part}");
    let Some(file) = settings.text(&key("location")).map(PathBuf::from) else { return Ok(None) };

    let password_file = settings.text(&key("passwordPath")).map(Path::new);
    if let Some(Err(error)) = password_file.map(|file| host.read(file)) {
        return Err(settings.invalid(&key("passwordPath"), &format!("cannot be read ({error})")));
    }

    let password = Secret(settings.text(&key("password")).unwrap_or_default().to_owned());
    Ok(Some(KeyStoreConfig { file, password, password_file: password_file.map(Path::to_owned) }))
}

/// Returns the configured revocation lists, unless the key `switch` is set to false.
fn revocation_lists(settings: &Settings, switch: &str) -> Result<Vec<PathBuf>, ConfigError> {
    let files = split_list(settings.text("corral.crlFiles"));
    match settings.flag(switch)? {
        Some(true) if files.is_empty() => {
            Err(settings.invalid(switch, "needs `corral.crlFiles`: Corral downloads no revocation lists"))
        }
        Some(false) => Ok(Vec::new()),
        _ => Ok(files.into_iter().map(PathBuf::from).collect()),
    }
}

/// Whether TLS 1.2 and TLS 1.3 are enabled. The default is both. Older versions are not supported.
fn protocols(settings: &Settings, prefix: &str) -> Result<(bool, bool), ConfigError> {
    let enabled = format!("{prefix}.enabledProtocols");
    let protocol = format!("{prefix}.protocol");
    let names = split_list(settings.text(&enabled));
    if names.is_empty() {
        return match settings.text(&protocol) {
            // As in Java, naming TLS 1.3 does not disable TLS 1.2.
            None | Some("TLS" | "TLSv1.3") => Ok((true, true)),
            Some("TLSv1.2") => Ok((true, false)),
            Some(_) => Err(settings.invalid(&protocol, "must be `TLS`, `TLSv1.2` or `TLSv1.3`")),
        };
    }

    let has = |name: &str| names.iter().any(|given| given == name);
    let tls12 = has("TLSv1.2");
    let tls13 = has("TLSv1.3");
    if tls12 || tls13 {
        Ok((tls12, tls13))
    } else {
        Err(settings.invalid(&enabled, "must contain TLSv1.2 or TLSv1.3"))
    }
}

fn split_list(text: Option<&str>) -> Vec<String> {
    text.into_iter()
        .flat_map(|text| text.split(','))
        .map(|name| name.trim().to_owned())
        .filter(|name| !name.is_empty())
        .collect()
}
