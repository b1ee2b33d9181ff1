//! Reads and validates the configuration of a member.
//!
//! Each key is parsed once into a type with a unit. The rest of the server sees only a valid
//! [`Config`]. Existing ZooKeeper files must keep working, so a key that is unknown or has no
//! effect only produces a [`Note`] for the log. A [`ConfigError`] prevents the start.
//!
//! # From `zoo.cfg` to [`Config`]
//!
//! 1. [`load`] reads the file. [`container`] can build the same text from the variables of an
//!    image.
//! 2. `properties` parses the text, and remembers the line of each key for messages. `java_flags`
//!    adds the `-D` flags of the environment and of scripts such as `java.env` (`shell_file`). The
//!    file takes precedence over the flags (`sources`).
//! 3. `settings` looks each key up in the table of `keys`, which says whether it is supported,
//!    ignored or rejected. It keeps the supported keys, and gives typed access to their values.
//! 4. `validate` builds the [`Config`]. It delegates each larger topic to a module, such as
//!    `members`, `auth`, `security`, `throttle` and `memory`.
//!
//! Files and variables are read through a [`HostEnvironment`], which tests replace. A new key needs
//! a row in `keys`, from which `make bless` writes `docs/reference/keys.md`, and a field in
//! [`Config`] that `validate` fills.

mod auth;
mod auth_to_local;
mod config;
pub mod container;
mod drift;
mod dynamic;
mod error;
mod host;
mod jaas;
mod java_flags;
mod java_monitoring;
mod kerberos;
mod keys;
mod listen_address;
mod members;
mod memory;
mod properties;
mod published;
pub mod rewrite;
mod secret;
mod security;
mod settings;
mod shell_file;
mod sources;
mod spelling;
mod throttle;
mod validate;
pub mod version;
mod whitelist;
mod zookeeper;

use std::path::Path;

pub use auth::{AuthConfig, DigestAlgorithm, SaslConfig};
pub use auth_to_local::{AuthToLocal, Principal};
pub use config::{AdminConfig, ClientLimits, Config, ConsoleAccess, EnsembleConfig, SessionConfig};
pub use drift::unapplied_edits;
use error::read_error;
pub use error::{ConfigError, SettingLocation};
pub use host::{HostEnvironment, LocalHost, decode_text};
use java_flags::JavaFlags;
pub use kerberos::KerberosConfig;
pub use listen_address::ListenAddress;
pub use memory::default_memory_limit;
pub use proto::server_line::{ClientAddress, PeerAddress, ServerLine, with_brackets};
pub use secret::Secret;
pub use security::admin::AdminSecurity;
pub use security::audit::AuditConfig;
pub use security::clients::ClientTlsConfig;
pub use security::peers::{PeerSecurity, RolloutStage};
pub use security::tls::{ClientAuth, KeyStoreConfig, TlsConfig};
pub use settings::{Note, NoteKind};
pub use spelling::{LenientSetting, is_true_for_zookeeper};
pub use throttle::{ConnectionThrottleConfig, LargeRequestLimit, RequestThrottleConfig, ThrottleConfig};
pub use whitelist::Whitelist;
pub use zookeeper::{ClientLogin, ZooKeeperConfig};

/// A valid configuration, with notes for the operator.
#[derive(Clone, Debug)]
pub struct LoadedConfig {
    /// The configuration.
    pub config: Config,
    /// Keys without effect or with an unexpected one, each with the reason.
    pub notes: Vec<Note>,
}

/// Reads a `zoo.cfg`, the files that it names, and the Java flags in the environment and in
/// scripts such as `java.env`. Keys in the file take precedence over the flags.
///
/// # Errors
/// Names the file and line of an invalid or unreadable setting.
pub fn load(file: &Path, host: &dyn HostEnvironment) -> Result<LoadedConfig, ConfigError> {
    let text = host.read(file).map_err(|error| read_error(file, &error))?;
    load_text(&text, file, JavaFlags::read(file, host)?, host)
}

/// Reads the text of a `zoo.cfg`. `file` is the name used in errors. `flags` apply to keys that the
/// text does not set.
fn load_text(
    text: &str,
    file: &Path,
    mut flags: JavaFlags,
    host: &dyn HostEnvironment,
) -> Result<LoadedConfig, ConfigError> {
    let mut notes = std::mem::take(&mut flags.notes);
    let mut settings = sources::merge(properties::parse(text, file)?, &mut flags, &mut notes)?;
    let mut config = validate::validate(&mut settings, &flags, host)?;

    config.text = properties::redact_passwords(text);
    config.file = Some(file.to_owned());
    config.lenient = settings.lenient.take();
    notes.extend(settings.into_notes());
    Ok(LoadedConfig { config, notes })
}

#[cfg(test)]
mod tests;
