//! Reads the keys of the audit log.
use std::path::{Path, PathBuf};

use crate::java_flags::JavaFlags;
use crate::settings::Settings;
use crate::{ConfigError, HostEnvironment};

/// The audit log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditConfig {
    /// The file with the newest lines.
    pub file: PathBuf,
    /// The size at which the file is rotated.
    pub file_bytes_max: u64,
    /// The number of rotated files that are kept.
    pub files_kept: u32,
}

/// Reads the keys. `None` if the audit log is off.
pub(crate) fn validate(
    settings: &Settings,
    flags: &JavaFlags,
    host: &dyn HostEnvironment,
    data_dir: &Path,
) -> Result<Option<AuditConfig>, ConfigError> {
    if settings.flag("audit.enable")? != Some(true) {
        return Ok(None);
    }

    let class = settings.text("audit.impl.class");
    if class.is_some_and(|class| !class.starts_with("org.apache.zookeeper.audit.")) {
        settings.warn(
            "audit.impl.class",
            "Corral loads no Java classes: the events are written to the audit file",
        );
    }

    let default = || default_directory(settings, flags, host).unwrap_or(data_dir).join("zookeeper_audit.log");
    Ok(Some(AuditConfig {
        file: settings.text("corral.auditFile").map_or_else(default, PathBuf::from),
        file_bytes_max: settings.number("corral.auditFileMaxMiB", 1..=u64::MAX >> 20)?.unwrap_or(10) << 20,
        files_kept: settings.number("corral.auditFilesKept", 1..=10_000)?.unwrap_or(10),
    }))
}

/// Returns the log directory that ZooKeeper's scripts or systemd specify, if it is writable. The
/// scripts' directory may belong to ZooKeeper's user.
fn default_directory<'a>(
    settings: &Settings,
    flags: &'a JavaFlags,
    host: &dyn HostEnvironment,
) -> Option<&'a Path> {
    ["ZOO_LOG_DIR", "LOGS_DIRECTORY"].into_iter().find_map(|name| {
        let directory = flags.variable(name, settings)?;
        let is_usable = host.may_write_in(Path::new(directory));
        if !is_usable {
            let text = format!(
                "`{directory}` is missing or not writable: the audit log goes to `LOGS_DIRECTORY` \
                 or `dataDir`"
            );
            settings.warn(name, &text);
        }
        is_usable.then(|| Path::new(directory))
    })
}
