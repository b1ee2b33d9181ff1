//! Reads how members authenticate each other: by TLS or by a shared secret.
use std::path::Path;

use super::tls::{self, ClientAuth, TlsConfig};
use crate::settings::Settings;
use crate::{ConfigError, HostEnvironment, Secret};

/// Minimum length of a secret. A recorded handshake allows an offline brute-force attack.
const SECRET_BYTES_MIN: usize = 16;

/// The protection of connections between members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerSecurity {
    /// The rollout stage of TLS.
    pub tls_stage: RolloutStage,
    /// Certificates and algorithms, unless TLS is off.
    pub tls: Option<TlsConfig>,
    /// Whether the certificate of a member that this one connects to must name its host.
    pub checks_callees: bool,
    /// Whether the certificate of a member that connects to this one must name its host.
    pub checks_callers: bool,
    /// The rollout stage of the shared secret, which applies on connections without TLS.
    pub secret_stage: RolloutStage,
    /// The accepted secrets. This member authenticates with the first one.
    pub secrets: Vec<Secret>,
}

/// How far a security feature has been rolled out. Members at adjacent stages interoperate, so each
/// step takes one rolling restart.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum RolloutStage {
    /// The feature is not configured.
    #[default]
    Off,
    /// Incoming connections may use the feature.
    Accept,
    /// This member also uses it for its outgoing connections.
    Send,
    /// Incoming connections must use it.
    Require,
}

impl PeerSecurity {
    /// Whether unauthenticated peers are accepted.
    pub fn is_open(&self) -> bool {
        self.tls_stage.max(self.secret_stage) < RolloutStage::Require
    }
}

/// Reads the keys.
pub(crate) fn validate(settings: &Settings, host: &dyn HostEnvironment) -> Result<PeerSecurity, ConfigError> {
    let (secret_stage, secrets) = secrets(settings, host)?;
    let without_tls = PeerSecurity { secret_stage, secrets, ..PeerSecurity::default() };

    let tls_stage = match (settings.flag("sslQuorum")?, settings.flag("portUnification")?) {
        (Some(true), Some(true)) => RolloutStage::Send,
        (Some(true), _) => RolloutStage::Require,
        (_, Some(true)) if tls::has_key_store(settings, "ssl.quorum") => RolloutStage::Accept,
        (_, Some(true)) => {
            settings.warn("portUnification", "TLS stays off without `ssl.quorum.keyStore.location`");
            return Ok(without_tls);
        }
        _ => return Ok(without_tls),
    };

    let checks_callees = checks_names(settings, "ssl.quorum.hostnameVerification")?;
    let checks_callers = checks_callees && checks_names(settings, "ssl.quorum.clientHostnameVerification")?;
    let tls = Some(tls::validate(settings, host, "ssl.quorum", ClientAuth::Need)?);
    Ok(PeerSecurity { tls_stage, tls, checks_callees, checks_callers, ..without_tls })
}

fn checks_names(settings: &Settings, key: &str) -> Result<bool, ConfigError> {
    let is_on = settings.flag(key)?.unwrap_or(true);
    if !is_on {
        settings.warn(
            key,
            "names are not checked: every certificate that the trust store accepts can act as a member",
        );
    }
    Ok(is_on)
}

fn secrets(
    settings: &Settings,
    host: &dyn HostEnvironment,
) -> Result<(RolloutStage, Vec<Secret>), ConfigError> {
    let file_key = "corral.peerSecretFile";
    let mode_key = "corral.peerSecretMode";
    let (file, stage) = match (settings.text(file_key), settings.text(mode_key)) {
        (None, None) => return Ok((RolloutStage::Off, Vec::new())),
        (None, Some(_)) => return Err(settings.invalid(mode_key, &format!("needs `{file_key}`"))),
        (Some(file), Some("accept")) => (file, RolloutStage::Accept),
        (Some(file), Some("send")) => (file, RolloutStage::Send),
        (Some(file), Some("require") | None) => (file, RolloutStage::Require),
        (Some(_), Some(_)) => return Err(settings.invalid(mode_key, "must be `accept`, `send` or `require`")),
    };

    let text = host
        .read(Path::new(file))
        .map_err(|error| settings.invalid(file_key, &format!("cannot be read ({error})")))?;
    // A comment must not become a second secret, which others could guess.
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    let secrets: Vec<Secret> = lines.map(|line| Secret(line.to_owned())).collect();

    let is_weak = |Secret(line): &Secret| line.len() < SECRET_BYTES_MIN || line.starts_with("-----");
    if secrets.is_empty() || secrets.iter().any(is_weak) {
        let requirement = format!(
            "must have a secret of at least {SECRET_BYTES_MIN} characters in each line: use `openssl \
             rand -hex 32`"
        );
        return Err(settings.invalid(file_key, &requirement));
    }

    Ok((stage, secrets))
}
