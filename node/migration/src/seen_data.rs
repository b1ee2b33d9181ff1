//! Keeps a member from starting if ZooKeeper's files contain writes that it does not have.
//!
//! An operator may go back to ZooKeeper by starting it with its old files, and try Corral again
//! later. Corral would then serve the tree of the first attempt, without ZooKeeper's later writes.
//! So each member records the zxid up to which ZooKeeper's files are accounted for, and refuses to
//! start if they contain a later write.
//!
//! The record is stored in the state directory, so it moves with the state. A member without a
//! record accepts the files as it finds them at its first start.
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use node_config::Config;
use proto::Zxid;
use runtime::durable;
use serde::{Deserialize, Serialize};
use storage::offline::DataDirs;
use tracing::warn;
use zookeeper_data::directory::DIRECTORY;
use zookeeper_data::later_writes::{LaterWrite, ServerFiles};

use crate::export;

/// The name of the record in the directory of the state.
const FILE: &str = "ZOOKEEPER_SEEN";

/// The record. The names of its fields are permanent.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct SeenData {
    /// ZooKeeper's last transaction that is accounted for.
    zxid: u64,
    /// The files in which the last start found no later write. Each has its size, and its
    /// modification time in seconds and nanoseconds. They are read again only if these have
    /// changed.
    checked: BTreeMap<PathBuf, (u64, i64, i64)>,
}

impl SeenData {
    fn load(state_dir: &Path) -> Option<Self> {
        serde_json::from_slice(&fs::read(state_dir.join(FILE)).ok()?).ok()
    }

    fn save(&self, state_dir: &Path) -> Result<()> {
        let file = state_dir.join(FILE);
        let bytes = serde_json::to_vec(self)?;
        let saved = fs::create_dir_all(state_dir).and_then(|()| durable::replace(&file, &bytes));
        saved.with_context(|| format!("cannot write {}", file.display()))
    }
}

/// Records that the state in this directory accounts for ZooKeeper's transactions up to `zxid`.
pub(crate) fn record(state_dir: &Path, zxid: Zxid) -> Result<()> {
    SeenData { zxid: zxid.get(), ..SeenData::default() }.save(state_dir)
}

/// Creates the record for a started member that has none. Such a member may be new, or may have its
/// data from a backup or from other members.
pub fn record_present_files(config: &runtime::Config) {
    let state_dir = DataDirs::of(config).state;
    if SeenData::load(&state_dir).is_some() {
        return;
    }

    let last_zxid = ServerFiles::list(&config.data_dir, &config.log_dir).and_then(|files| files.last_zxid());
    if let Err(error) = last_zxid.and_then(|zxid| record(&state_dir, zxid)) {
        warn!(
            error = format!("{error:#}"),
            "later writes of ZooKeeper in this member's directories will go unnoticed"
        );
    }
}

/// Fails if the member's directories contain a ZooKeeper write that its state does not account for.
pub(crate) fn check(config: &Config) -> Result<()> {
    let dirs = DataDirs::of(&config.consensus);
    let Some(seen) = SeenData::load(&dirs.state).filter(|_| dirs.exist()) else { return Ok(()) };

    let write = find_unseen_write(&config.consensus, &seen, &dirs.state).unwrap_or_else(|error| {
        // Files that nobody uses any more must not stop a member.
        warn!(
            error = format!("{error:#}"),
            "cannot check whether ZooKeeper has taken writes since the migration"
        );
        None
    });
    let Some(LaterWrite { file, path, zxid }) = write else { return Ok(()) };

    let directories = [&config.consensus.data_dir, &config.consensus.log_dir].map(|dir| dir.join(DIRECTORY));
    let mut directories =
        Vec::from_iter(directories.iter().filter(|dir| dir.exists()).map(|dir| dir.display().to_string()));
    directories.dedup();
    bail!(
        "ZooKeeper has taken writes that member {} does not have: {} shows a change of {:?} at zxid {zxid}. \
         Make the same choice on all members. To continue with ZooKeeper's data, move {} and {} away, and \
         migrate again, for example with `corral import`. To continue with Corral's data, move {} away",
        config.member,
        file.display(),
        path.as_str(),
        dirs.state.display(),
        dirs.log.display(),
        directories.join(" and ")
    )
}

/// Searches ZooKeeper's files for a write after those in `seen`, unless they were searched before.
fn find_unseen_write(
    config: &runtime::Config,
    seen: &SeenData,
    state_dir: &Path,
) -> Result<Option<LaterWrite>> {
    // Data that Corral itself has exported there is not new, even if the operator did not go back
    // after all.
    let zxid = Zxid::new(seen.zxid).max(export::installed_zxid(&config.data_dir));
    let files = ServerFiles::list(&config.data_dir, &config.log_dir)?;

    let mut present = BTreeMap::new();
    for file in files.after(zxid) {
        let metadata = fs::metadata(file).with_context(|| format!("cannot read {}", file.display()))?;
        present.insert(file.to_owned(), (metadata.len(), metadata.mtime(), metadata.mtime_nsec()));
    }
    if present.iter().all(|(file, version)| seen.checked.get(file) == Some(version)) {
        return Ok(None);
    }

    let write = files.find_write_after(zxid)?;
    if write.is_none() {
        // Ignore a failure: without the list, the next start merely takes longer.
        let _ = SeenData { zxid: seen.zxid, checked: present }.save(state_dir);
    }
    Ok(write)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_of_the_first_format_is_read() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(FILE), r#"{"zxid":23,"checked":{"/data/version-2/log.16":[1024,7,8]}}"#)
            .unwrap();

        let checked = [("/data/version-2/log.16".into(), (1_024, 7, 8))].into();
        assert_eq!(SeenData::load(dir.path()), Some(SeenData { zxid: 23, checked }));
    }
}
