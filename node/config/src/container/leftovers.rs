//! Finds the mounts and variables of other images that would silently lose their effect.

use std::path::Path;

use super::variables::ContainerVariables;
use crate::{Config, ConfigError, HostEnvironment, Note, NoteKind};

/// The variables in which other images expect the member id.
const ID_VARIABLES: [&str; 5] = ["MY_ID", "MYID", "SERVER_ID", "ZK_ID", "ZOOKEEPER_ID"];

/// Returns a warning for each ineffective mount or variable. The official image ignores them too,
/// so they do not prevent a start.
///
/// # Errors
/// The member would start with an empty tree, although a mount has ZooKeeper's data.
pub(super) fn review(
    variables: &ContainerVariables,
    config: &Config,
    host: &dyn HostEnvironment,
) -> Result<Vec<Note>, ConfigError> {
    let advice = "this variable is not used, so this member runs as a standalone server: set ZOO_MY_ID and ZOO_SERVERS";
    let ids = ID_VARIABLES.into_iter().filter(|name| config.standalone && variables.get(name).is_some());
    let mut notes = Vec::from_iter(ids.map(|name| Note::new(NoteKind::Warning, name, advice)));
    if variables.get("ZOO_DATA_DIR").is_some() {
        return Ok(notes);
    }

    let own = [&config.consensus.data_dir, &config.consensus.log_dir];
    let has_data = ["state", "version-2"].iter().any(|name| host.has_directory(&own[0].join(name)));
    let mounts = host.read(Path::new("/proc/self/mountinfo")).unwrap_or_default();
    let points = mounts.lines().filter_map(|mount| mount.split(' ').nth(4));

    for point in points.filter(|point| !own.iter().any(|dir| dir.starts_with(point))) {
        let directories = [Path::new(point).to_owned(), Path::new(point).join("data")];
        let old_data = directories.iter().find(|directory| host.has_directory(&directory.join("version-2")));

        if let Some(directory) = old_data.filter(|_| !has_data) {
            return Err(ConfigError::general(format!(
                "{} contains ZooKeeper data, but this member would begin empty in {}: set ZOO_DATA_DIR and \
                 ZOO_DATA_LOG_DIR to the directories of ZooKeeper's snapshots and logs, or remove that \
                 mount",
                directory.display(),
                own[0].display()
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
