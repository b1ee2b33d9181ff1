//! Loads the configuration of a member from a file or from the container environment.
//!
//! The first of these sources is used:
//!
//! 1. the `zoo.cfg` on the command line;
//! 2. the variables and files of ZooKeeper's container image;
//! 3. the *installed* file, which belongs to the host's package.
use std::fs;
use std::path::Path;

use node_config::container::ZOOKEEPER_LINK;
use node_config::{ConfigError, LoadedConfig, LocalHost};

use super::container::user::data_directories;
use super::data_dir::check_writable;

/// Like [`load_config`], but writes and logs nothing.
///
/// # Errors
/// Names the file and line of an invalid or unreadable setting.
pub(super) fn read_config(zoo_cfg: Option<&Path>) -> Result<LoadedConfig, ConfigError> {
    match zoo_cfg.or_else(|| node_config::container::installed_file(&LocalHost)) {
        Some(file) => node_config::load(file, &LocalHost),
        None => node_config::container::load(&LocalHost),
    }
}

/// Loads `zoo_cfg`, or else the configuration of the package or the container. In a container, a
/// missing `myid` is written first, so that later starts keep the member id even if the environment
/// changes.
///
/// # Errors
/// Names the file and line of an invalid or unreadable setting.
pub(super) fn load_config(zoo_cfg: Option<&Path>) -> Result<LoadedConfig, ConfigError> {
    if let Some(file) = zoo_cfg {
        return node_config::load(file, &LocalHost);
    }

    if let Some(file) = node_config::container::installed_file(&LocalHost) {
        tracing::info!(file = %file.display(), "reading the installed configuration");
        return node_config::load(file, &LocalHost).map_err(|error| with_package_advice(error, file));
    }

    load_in_container()
}

/// Adds advice to the error if the installed file leads into ZooKeeper's package, and is missing.
fn with_package_advice(error: ConfigError, file: &Path) -> ConfigError {
    let is_package_removed = file.starts_with(ZOOKEEPER_LINK) && !file.exists();
    if !is_package_removed {
        return error;
    }

    ConfigError::general(format!(
        "{error}. This member uses the files of ZooKeeper's package. Install that package again without \
         starting it, and run `corral migrate --finish` before you remove it"
    ))
}

/// Loads the configuration of a container, and writes `myid` if it is missing.
fn load_in_container() -> Result<LoadedConfig, ConfigError> {
    let (myid, number) = node_config::container::myid(&LocalHost);
    if myid.exists() {
        return node_config::container::load(&LocalHost);
    }

    let directory = myid.parent().unwrap_or(&myid);
    // Load before creating the directory, so that `datadir.autocreate=false` sees that it is
    // missing.
    match node_config::container::load(&LocalHost) {
        Err(error) if !error.is_about(&myid) => return Err(error),
        // A configuration file names another directory. A stray `myid` here would make this host
        // look like a container.
        Ok(loaded) if loaded.config.consensus.data_dir != directory => return Ok(loaded),
        _ => {}
    }

    let log_dir = data_directories(None).map_or_else(|| directory.to_owned(), |[_, log_dir]| log_dir);
    check_writable(&[directory, &log_dir]).map_err(ConfigError::general)?;
    fs::create_dir_all(directory)
        .and_then(|()| fs::write(&myid, number))
        .map_err(|error| ConfigError::general(format!("cannot write {}: {error}", myid.display())))?;

    // Remove the new `myid` on failure, or a wrong id would persist after its variable is
    // corrected.
    node_config::container::load(&LocalHost).inspect_err(|_| drop(fs::remove_file(&myid)))
}
