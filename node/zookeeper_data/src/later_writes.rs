//! Searches a ZooKeeper server's files for client writes after a given zxid.
//!
//! After a migration, such a write shows that ZooKeeper has served again, and has data that Corral
//! lacks.
//!
//! New files alone do not prove that there were writes. A server takes a snapshot at each start,
//! and then expires the sessions whose clients have left. That deletes their ephemeral znodes, and
//! later the empty containers. None of this is data that anybody would miss.
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::BufReader;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use proto::{ZnodePath, Zxid};

use crate::directory::{DIRECTORY, list, read_epoch};
use crate::{log, snapshot};

/// A write by a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LaterWrite {
    /// The file in which it was found.
    pub file: PathBuf,
    /// The changed znode, or the parent of a deleted one.
    pub path: ZnodePath,
    /// The zxid of the write.
    pub zxid: Zxid,
}

/// The logs and snapshots of a server, each with the zxid in its name, oldest first.
#[derive(Debug)]
pub struct ServerFiles {
    data_directory: PathBuf,
    logs: Vec<(Zxid, PathBuf)>,
    snapshots: Vec<(Zxid, PathBuf)>,
}

impl ServerFiles {
    /// Lists the files. A directory that does not exist has none.
    ///
    /// # Errors
    /// A directory cannot be read.
    pub fn list(data_dir: &Path, log_dir: &Path) -> Result<Self> {
        // ZooKeeper may have had a different `dataLogDir` from this member.
        let directories = BTreeSet::from([data_dir.join(DIRECTORY), log_dir.join(DIRECTORY)]);
        let list_all = |prefix| {
            let mut files = Vec::new();
            for directory in directories.iter().filter(|directory| directory.is_dir()) {
                files.extend(list(directory, prefix)?);
            }
            files.sort();
            anyhow::Ok(files)
        };

        Ok(Self {
            data_directory: data_dir.join(DIRECTORY),
            logs: list_all("log.")?,
            snapshots: list_all("snapshot.")?,
        })
    }

    /// Returns a zxid that separates the transactions in these files from all later ones.
    ///
    /// # Errors
    /// A file cannot be read.
    pub fn last_zxid(&self) -> Result<Zxid> {
        // An ensemble begins a new epoch whenever it starts, so the end of its last epoch will do.
        let epoch = read_epoch(&self.data_directory.join("acceptedEpoch"))?;
        let newest_in_names =
            self.logs.iter().chain(&self.snapshots).map(|(zxid, _)| *zxid).max().unwrap_or(Zxid::ZERO);
        let has_files = !self.logs.is_empty() || !self.snapshots.is_empty();
        if epoch > 0 && newest_in_names <= end_of_epoch(epoch) && has_files {
            return Ok(end_of_epoch(epoch));
        }

        // Otherwise, as for a standalone server, find the last transaction itself.
        let mut last = self.snapshots.last().map_or(Zxid::ZERO, |(zxid, _)| *zxid);
        for (_, file) in self.logs_after(last) {
            read_log(file, |txn| last = last.max(txn.zxid))?;
        }
        Ok(last)
    }

    /// The files that may contain a write after `zxid`.
    pub fn after(&self, zxid: Zxid) -> impl Iterator<Item = &Path> {
        self.logs_after(zxid).iter().chain(self.snapshots_after(zxid)).map(|(_, file)| file.as_path())
    }

    /// Returns a write after `zxid`, if there is one.
    ///
    /// # Errors
    /// No such write was found, but a log is damaged or unreadable.
    pub fn find_write_after(&self, zxid: Zxid) -> Result<Option<LaterWrite>> {
        // The later transactions in the logs that are no client writes, and the first error.
        let mut logged = BTreeSet::new();
        let mut unreadable = Ok(());
        for (_, file) in self.logs_after(zxid) {
            let mut found = None;
            let read = read_log(file, |txn| {
                if txn.zxid > zxid && found.is_none() {
                    logged.insert(txn.zxid);
                    found = txn.written_path().map(|path| (path.clone(), txn.zxid));
                }
            });

            if let Some((path, zxid)) = found {
                return Ok(Some(LaterWrite { file: file.clone(), path, zxid }));
            }
            unreadable = unreadable.and(read);
        }

        // The logs lack writes that a leader sent as a snapshot, and those in logs that
        // `zkCleanup.sh` deleted, so search a snapshot too.
        let found = self.find_write_in_snapshot(zxid, &logged);
        if found.is_some() { Ok(found) } else { unreadable.map(|()| None) }
    }

    /// Searches the newest readable snapshot for a change after `zxid` that is not among the
    /// `logged` transactions. A damaged snapshot is normal after a crash.
    fn find_write_in_snapshot(&self, zxid: Zxid, logged: &BTreeSet<Zxid>) -> Option<LaterWrite> {
        let (tree, file) = self.snapshots_after(zxid).iter().rev().find_map(|(zxid_in_name, file)| {
            let (tree, _) = snapshot::read(BufReader::new(File::open(file).ok()?), *zxid_in_name).ok()?;
            Some((tree, file))
        })?;

        // Each server writes below `/zookeeper` locally.
        let mut znodes = tree.znodes.iter().filter(|(path, _)| !path.starts_with("/zookeeper/"));
        znodes.find_map(|(path, znode)| {
            let is_unexplained = |change: &Zxid| *change > zxid && !logged.contains(change);
            let change = [znode.mzxid, znode.pzxid].into_iter().find(is_unexplained)?;
            Some(LaterWrite { file: file.clone(), path: path.clone(), zxid: change })
        })
    }

    /// A log is named after its first zxid, so the last log that starts at or before `zxid` is
    /// included.
    fn logs_after(&self, zxid: Zxid) -> &[(Zxid, PathBuf)] {
        &self.logs[self.logs.iter().rposition(|(first, _)| *first <= zxid).unwrap_or(0)..]
    }

    fn snapshots_after(&self, zxid: Zxid) -> &[(Zxid, PathBuf)] {
        &self.snapshots[self.snapshots.partition_point(|(named, _)| *named <= zxid)..]
    }
}

/// The highest zxid of an epoch.
pub fn end_of_epoch(epoch: u64) -> Zxid {
    Zxid::new(epoch << 32 | u64::from(u32::MAX))
}

fn read_log(file: &Path, mut each: impl FnMut(crate::Txn)) -> Result<()> {
    let read = fs::read(file).map_err(Into::into).and_then(|bytes| {
        log::read(&bytes, |txn| {
            each(txn);
            Ok(())
        })
    });
    read.map(drop).with_context(|| format!("cannot read {}", file.display()))
}
