//! Keeps ZooKeeper's last deletions in a file, for the watchers that reconnect after a migration.

use std::io::{self, ErrorKind};
use std::path::Path;

use machine::ImportedDeletions;

/// The name of the file in `dataDir`.
const FILE: &str = "zookeeper-deletions.json";

/// Writes the file, before the state that it belongs to becomes valid.
///
/// # Errors
/// Those of the file system.
pub fn write(data_dir: &Path, deletions: &ImportedDeletions) -> io::Result<()> {
    consensus::durable::replace(&data_dir.join(FILE), &serde_json::to_vec(deletions)?)
}

/// Reads the file. Without it, no deletion is known.
pub(crate) fn read(data_dir: &Path) -> ImportedDeletions {
    let file = data_dir.join(FILE);
    let read = std::fs::read(&file).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
    read.unwrap_or_else(|error| {
        if error.kind() != ErrorKind::NotFound {
            tracing::warn!(
                file = %file.display(), %error,
                "cannot read ZooKeeper's last deletions: persistent watchers that reconnect from ZooKeeper will miss them"
            );
        }
        ImportedDeletions::default()
    })
}
