//! Describes why a configuration is invalid, and where.
use std::io;
use std::path::{Path, PathBuf};

/// An invalid setting, with its location.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{location}{message}")]
pub struct ConfigError {
    location: SettingLocation,
    message: String,
}

impl ConfigError {
    /// An error in a single setting.
    pub fn at(location: &SettingLocation, message: impl Into<String>) -> Self {
        Self { location: location.clone(), message: message.into() }
    }

    /// Whether the error concerns this file as a whole.
    pub fn is_about(&self, file: &Path) -> bool {
        matches!(&self.location, SettingLocation::File(own) if own == file)
    }

    /// An error in the configuration as a whole, such as a missing key.
    pub fn general(message: impl Into<String>) -> Self {
        Self { location: SettingLocation::Unspecified, message: message.into() }
    }
}

/// The place where a key was set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SettingLocation {
    /// This line of a file, counted from 1.
    Line(PathBuf, usize),
    /// This file as a whole.
    File(PathBuf),
    /// A `-Dkey=value` in this environment variable.
    Variable(&'static str),
    /// No single place: the key is missing, or several settings contradict each other.
    Unspecified,
}

impl std::fmt::Display for SettingLocation {
    /// Writes `zoo.cfg:3: `, the prefix of an error message.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Line(file, line) => write!(f, "{}:{line}: ", file.display()),
            Self::File(file) => write!(f, "{}: ", file.display()),
            Self::Variable(name) => write!(f, "{name}: "),
            Self::Unspecified => Ok(()),
        }
    }
}

pub(super) fn read_error(file: &Path, error: &io::Error) -> ConfigError {
    ConfigError::at(&SettingLocation::File(file.to_owned()), format!("cannot read the file ({error})"))
}
