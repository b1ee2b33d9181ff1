//! Loads the state of a stopped ZooKeeper server from its newest usable snapshot and its logs.
//!
//! The server's directory `version-2` has the files `snapshot.ZXID` and `log.ZXID`. A snapshot is
//! *fuzzy*: it contains parts of transactions after the zxid in its name. So the logs must be
//! replayed over it, into a [`Mirror`], and must reach every zxid that a snapshot has seen.
//!
//! Damage that is normal after a crash, such as an unfinished snapshot or last record, only gives a
//! note. Missing transactions are an error.
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{ErrorKind, Read};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use proto::Zxid;

use crate::log::LogEnd;
use crate::{Mirror, log, snapshot};

/// The name of ZooKeeper's directory in `dataDir` and `dataLogDir`.
pub const DIRECTORY: &str = "version-2";

/// The first zxids of a standalone server and of an ensemble.
const FIRST_ZXIDS: [Zxid; 2] = [Zxid::new(1), Zxid::new((1 << 32) + 1)];

/// The data of one server.
#[derive(Debug)]
pub struct ServerData {
    /// Its state after the last logged transaction.
    pub mirror: Mirror,
    /// The epoch of the last leader that it has followed.
    pub current_epoch: u64,
    /// The highest epoch that it knows.
    pub accepted_epoch: u64,
    /// Whether there is no log at all. The newest writes may then be in another directory.
    pub lacks_log: bool,
    /// The newest log, if it seems to be a partial copy.
    pub truncated_log: Option<PathBuf>,
    /// Descriptions of damage that lost no acknowledged write.
    pub notes: Vec<String>,
}

/// Loads the data. Each file is read through the reader that `wrap` returns, which may show the
/// progress.
///
/// # Errors
/// Names the file and the byte at which data is damaged or missing.
pub fn load<R: Read>(data_dir: &Path, log_dir: &Path, wrap: impl Fn(&Path, File) -> R) -> Result<ServerData> {
    let data_dir = data_dir.join(DIRECTORY);
    let log_dir = log_dir.join(DIRECTORY);
    let snapshots = list(&data_dir, "snapshot.")?;
    let logs = list(&log_dir, "log.")?;
    let open = |file: &Path| anyhow::Ok(wrap(file, File::open(file)?));

    let mut notes = Vec::new();
    let mut truncated_log = None;

    // ZooKeeper does not fsync snapshots, so a damaged newest one is normal after a crash.
    let newest = snapshots.iter().rev().find_map(|(zxid, file)| {
        let read = open(file).and_then(|source| snapshot::read(source, *zxid));
        read.map_err(|error| notes.push(format!("{} is unusable: {error:#}", file.display()))).ok()
    });

    // ZooKeeper 3.4 writes its first snapshot only after many transactions.
    let is_young = snapshots.is_empty() && logs.first().is_some_and(|(zxid, _)| FIRST_ZXIDS.contains(zxid));
    let start = newest.or_else(|| is_young.then(|| (Mirror::initial(), Zxid::ZERO)));

    let loaded = start.with_context(|| format!("{} has no usable snapshot", data_dir.display())).and_then(
        |(mut mirror, newest_in_snapshot)| {
            let mut unseen = required_zxids(&snapshots, newest_in_snapshot, mirror.last_zxid());
            truncated_log = replay(&mut mirror, &logs, open, &mut unseen, &mut notes)?;
            check_all_seen(&unseen, mirror.last_zxid(), &log_dir)?;
            Ok(mirror)
        },
    );
    // The notes may name the cause of an error, such as a damaged snapshot.
    let mirror = loaded.map_err(|error| notes.iter().cloned().fold(error, anyhow::Error::context))?;

    let current_epoch = read_epoch(&data_dir.join("currentEpoch"))?.max(mirror.last_zxid().epoch());
    let accepted_epoch = read_epoch(&data_dir.join("acceptedEpoch"))?.max(current_epoch);
    let lacks_log = logs.is_empty();
    Ok(ServerData { mirror, current_epoch, accepted_epoch, lacks_log, truncated_log, notes })
}

/// The zxids after `start` that a snapshot has reached, and that the logs must therefore contain.
///
/// A new epoch may follow any transaction, so a gap just before it shows only if the logs lack such
/// a zxid. A snapshot at the start of an epoch is exempt, because its zxid belongs to no
/// transaction.
fn required_zxids(snapshots: &[(Zxid, PathBuf)], newest_in_snapshot: Zxid, start: Zxid) -> BTreeSet<Zxid> {
    let begins_epoch = |zxid: Zxid| zxid.get() as u32 == 0;
    let reached = snapshots.iter().map(|(zxid, _)| *zxid).chain([newest_in_snapshot]);
    reached.filter(|zxid| *zxid > start && !begins_epoch(*zxid)).collect()
}

/// Fails if the logs, which end at `last`, have lacked a required zxid.
fn check_all_seen(unseen: &BTreeSet<Zxid>, last: Zxid, log_dir: &Path) -> Result<()> {
    let directory = log_dir.display();
    match unseen.last() {
        None => Ok(()),
        Some(needed) if *needed > last => {
            bail!("the logs in {directory} end at {last}, but a snapshot reaches {needed}")
        }
        Some(needed) => bail!("the logs in {directory} lack {needed}, which a snapshot has reached"),
    }
}

/// Applies the logs, and removes their zxids from `unseen`. Returns the newest log if it is
/// truncated. Records missing from an older log show up as a gap in the zxids or as a wrong digest.
fn replay<R: Read>(
    mirror: &mut Mirror,
    logs: &[(Zxid, PathBuf)],
    open: impl Fn(&Path) -> Result<R>,
    unseen: &mut BTreeSet<Zxid>,
    notes: &mut Vec<String>,
) -> Result<Option<PathBuf>> {
    // A log is named after its first zxid.
    let first = logs.iter().rposition(|(zxid, _)| *zxid <= mirror.last_zxid()).unwrap_or(0);
    for (_, file) in &logs[first..] {
        let replayed = open(file).and_then(|mut source| {
            let mut bytes = Vec::new();
            source.read_to_end(&mut bytes)?;
            log::read(&bytes, |txn| {
                unseen.remove(&txn.zxid);
                mirror.apply(&txn)
            })
        });

        let is_newest = logs.last().is_some_and(|(_, newest)| newest == file);
        match replayed.with_context(|| file.display().to_string())? {
            LogEnd::Complete => {}
            LogEnd::Truncated(_) if is_newest => return Ok(Some(file.clone())),
            LogEnd::Unfinished(position) | LogEnd::Truncated(position) => notes.push(format!(
                "{}: byte {position}: the last record is unfinished and left out",
                file.display()
            )),
        }
    }
    Ok(None)
}

/// The files with this prefix and a zxid in their name, oldest first.
pub(crate) fn list(directory: &Path, prefix: &str) -> Result<Vec<(Zxid, PathBuf)>> {
    let entries = fs::read_dir(directory).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let numbered = |file: PathBuf| {
        let digits = file
            .file_name()?
            .to_str()?
            .strip_prefix(prefix)?
            .trim_end_matches(".gz")
            .trim_end_matches(".snappy");
        Some((Zxid::from_wire(i64::from_str_radix(digits, 16).ok()?), file))
    };

    let entries = entries.with_context(|| format!("cannot list {}", directory.display()))?;
    let mut files: Vec<_> = entries.iter().filter_map(|entry| numbered(entry.path())).collect();
    files.sort();
    Ok(files)
}

/// Reads an epoch file. A standalone server has none, which means epoch 0.
pub(crate) fn read_epoch(file: &Path) -> Result<u64> {
    let epoch = match fs::read_to_string(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => Some(0),
        text => text.with_context(|| format!("cannot read {}", file.display()))?.trim().parse::<u32>().ok(),
    };
    epoch.map(u64::from).with_context(|| format!("{} contains no epoch", file.display()))
}
