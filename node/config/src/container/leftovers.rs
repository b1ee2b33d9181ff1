//! Finds the mounts and variables of other images that would silently lose their effect.
//!
//! An operator who replaces a ZooKeeper image with Corral's keeps its settings. Two kinds of these
//! *leftovers* are dangerous: a member id in a variable that Corral does not read, and a data
//! volume at a path that Corral does not use.

use std::path::Path;

use super::variables::ContainerVariables;
use crate::config::Config;
use crate::{ConfigError, HostEnvironment, Note, NoteKind};

/// The variables in which other images expect the member id.
const ID_VARIABLES: [&str; 5] = ["MY_ID", "MYID", "SERVER_ID", "ZK_ID", "ZOOKEEPER_ID"];

/// Returns a warning for each ineffective mount or variable. The official image ignores them too,
/// so they do not prevent a start.
///
/// # Errors
/// The member would serve alone although it is meant for an ensemble, or start with an empty tree
/// although a mount has ZooKeeper's data.
pub(super) fn review(
    variables: &ContainerVariables,
    config: &Config,
    host: &dyn HostEnvironment,
) -> Result<Vec<Note>, ConfigError> {
    // Debezium's image forms an ensemble from SERVER_ID and SERVER_COUNT.
    let implies_ensemble = |name: &&str| variables.get(name).is_some_and(|value| value.trim() != "1");
    if config.standalone
        && let Some(name) = ID_VARIABLES.into_iter().chain(["SERVER_COUNT"]).find(implies_ensemble)
    {
        return Err(ConfigError::general(format!(
            "{name} is not supported, so each member would serve a separate tree: set ZOO_MY_ID and \
             ZOO_SERVERS, or remove {name} for a standalone server"
        )));
    }

    let advice = "this variable is not used, so this member runs as a standalone server: set ZOO_MY_ID \
                  and ZOO_SERVERS";
    let ids = ID_VARIABLES.into_iter().filter(|name| config.standalone && variables.get(name).is_some());
    let mut notes = Vec::from_iter(ids.map(|name| Note::new(NoteKind::Warning, name, advice)));

    // An operator who names the directory has chosen among the mounts.
    if variables.get("ZOO_DATA_DIR").is_some() {
        return Ok(notes);
    }

    // Corral's data is in `state`, and ZooKeeper's in `version-2`.
    let data_dir = &config.consensus.data_dir;
    let has_data = ["state", "version-2"].iter().any(|name| host.has_directory(&data_dir.join(name)));

    // The fifth field of each line is the mount point.
    let mounts = host.read(Path::new("/proc/self/mountinfo")).unwrap_or_default();
    let points = mounts.lines().filter_map(|mount| mount.split(' ').nth(4));
    let is_used = |point: &str| data_dir.starts_with(point) || config.consensus.log_dir.starts_with(point);

    for point in points.filter(|point| !is_used(point)) {
        let directories = [Path::new(point).to_owned(), Path::new(point).join("data")];
        let old_data = directories.iter().find(|directory| host.has_directory(&directory.join("version-2")));

        if !has_data && let Some(directory) = old_data {
            return Err(ConfigError::general(format!(
                "{} contains ZooKeeper data, but this member would begin empty in {}: set ZOO_DATA_DIR and \
                 ZOO_DATA_LOG_DIR to the directories of ZooKeeper's snapshots and logs, or remove that \
                 mount",
                directory.display(),
                data_dir.display()
            )));
        }

        let looks_like_data_volume =
            point.contains("zookeeper") && (point.ends_with("/data") || point.ends_with("/zookeeper"));
        if looks_like_data_volume {
            let advice =
                "the data is not on this mount: to keep it there, set ZOO_DATA_DIR and ZOO_DATA_LOG_DIR";
            notes.push(Note::new(NoteKind::Warning, point, advice));
        }
    }
    Ok(notes)
}

/// Rejects the official image's `server.N=…` syntax in Confluent's variable `ZOOKEEPER_SERVERS`.
pub(super) fn check_server_variable(variables: &ContainerVariables) -> Result<(), ConfigError> {
    if variables.get("ZOOKEEPER_SERVERS").is_some_and(|servers| servers.contains('=')) {
        return Err(ConfigError::general(
            "ZOOKEEPER_SERVERS has the form of ZOO_SERVERS: rename it, or remove it",
        ));
    }
    Ok(())
}
