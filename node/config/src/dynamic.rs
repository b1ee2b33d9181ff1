//! Reads the member list that `dynamicConfigFile` names.
use std::path::Path;

use super::error::{ConfigError, SettingLocation};
use super::host::HostEnvironment;
use super::settings::Settings;
use super::{keys, properties};

/// Reads the file. `location` is where the key `dynamicConfigFile` was set.
///
/// # Errors
/// The file cannot be read, or contains keys that do not describe members.
pub(super) fn read(
    file: &Path,
    location: &SettingLocation,
    host: &dyn HostEnvironment,
) -> Result<Settings, ConfigError> {
    let text = host
        .read(file)
        .map_err(|error| ConfigError::at(location, format!("cannot read {} ({error})", file.display())))?;
    let lines = properties::parse(&text, file)?;

    for line in &lines {
        let key = keys::unprefixed(&line.key);
        let describes_members = ["server.", "group.", "weight."].iter().any(|stem| key.starts_with(stem));
        if !describes_members {
            let message = format!(
                "`{}` is not allowed in the dynamic configuration file, which contains only members",
                line.key
            );
            return Err(ConfigError::at(&line.location, message));
        }
    }

    Settings::from_properties(lines)
}
