//! Creates the members of a new ensemble from a backup.
//!
//! Each member is restored separately, while it is stopped. Restoring a running ensemble would mean
//! either putting the whole backup in its log, or a period in which its members have different
//! states. The new state has no member list, so that clients are not sent to the members of the old
//! ensemble.
//!
//! A backup file consists of a head, the records of the state in *pieces*, and a tail with the
//! checksums (`snapshot/backup.rs`).

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufReader, Read};
use std::path::{Path, PathBuf};

use bytes::{Bytes, BytesMut};
use machine::{Digest, FeatureLevel, Machine, Record, RestoreError};
use openraft::BasicNode;
use prost::Message;
use proto::limits::PEER_MESSAGE_BYTES_MAX;
use proto::state::backup_part::Part;
use proto::state::{BackupHead, BackupPart};
use proto::{ClusterId, MemberId, Zxid};
use runtime::{Config, Fault};

use super::data_dirs::DataDirs;
use super::force_new_ensemble::replace_data;
use super::inspect::LogPosition;
use crate::raft::types::{LogId, Membership};
use crate::snapshot::Checksum;
use crate::snapshot::backup::{FORMATS, MAGIC, records_of};

/// The verified contents of a backup.
#[derive(Clone, Debug)]
pub struct BackupDescription {
    /// Cluster id of its ensemble.
    pub cluster: Option<ClusterId>,
    /// Id of the member that wrote it.
    pub member: MemberId,
    /// Time of the backup, in milliseconds since the epoch.
    pub time: i64,
    /// The last applied entry.
    pub position: LogPosition,
    /// The last zxid.
    pub zxid: Zxid,
    /// The digest of the state.
    pub digest: u64,
    /// Number of znodes.
    pub znodes: u64,
    /// There was no leader to confirm the commit index, so acknowledged writes may be missing.
    pub stale: bool,
}

/// The result of a restore.
#[derive(Clone, Debug)]
pub struct Restored {
    /// The backup.
    pub backup: BackupDescription,
    /// The new cluster id, equal on all members that were restored from this backup.
    pub cluster: ClusterId,
    /// The digest of the new state, read back from disk.
    pub digest: u64,
    /// Number of znodes.
    pub znodes: usize,
    /// Number of sessions that ended.
    pub sessions: usize,
    /// The new paths of the old directories.
    pub old_dirs: Vec<PathBuf>,
}

/// Reads a whole backup and verifies it.
///
/// # Errors
/// A [`Fault`] that describes the damage.
pub fn check_backup(path: &Path) -> Result<BackupDescription, Fault> {
    read_backup(path, |_| {})
}

/// Returns the ensemble that the header of a backup names. The rest of the file is not verified.
///
/// # Errors
/// A [`Fault`] if the file has no readable header.
pub fn ensemble_of_backup(path: &Path) -> Result<Option<ClusterId>, Fault> {
    Ok(ClusterId::new(open(path)?.0.cluster))
}

/// Creates the data of this member in a new ensemble with the configured members. The state is that
/// of the backup, without its sessions. Changes nothing before the backup is verified.
/// With `replaces`, existing data is moved aside.
///
/// # Errors
/// A [`Fault`] if the backup is damaged, the member is running, or it has data that may not be
/// replaced.
pub fn restore(path: &Path, config: &Config, replaces: bool) -> Result<Restored, Fault> {
    let dirs = DataDirs::of(config);
    let _locks = dirs.lock()?;
    let has_data = dirs.log.exists() || dirs.state.exists();
    if has_data && !replaces {
        return Err(Fault::Other(format!(
            "member {} has data in {}: to move it aside and continue, add --replace",
            dirs.member,
            dirs.state.parent().unwrap_or(&dirs.state).display()
        )));
    }

    let mut records = Vec::new();
    let backup = read_backup(path, |record| records.push(record))?;
    let mut machine = Machine::restore(records).map_err(|error| invalid_state(path, &error))?;
    let sessions = machine.stats().sessions;

    // All members that restore the same backup to the same level get the same cluster id. So they
    // reject a member that was restored from another backup, or by another release.
    let id = backup.digest.wrapping_add(FeatureLevel::NEWEST.number().into()).max(1);
    let cluster = ClusterId::new(id).ok_or_else(|| Fault::Other("invalid cluster id".to_owned()))?;
    machine.start_new_cluster(cluster);

    let membership = membership(config)?;
    let last = LogId::new_term_index(1, backup.position.index);

    // On empty disks, the member may have started while the backup was read.
    let (staging_lock, _later_locks) = if has_data {
        let (staging_lock, locks) = dirs.claim_for_replacement()?;
        (staging_lock, Some(locks))
    } else {
        (dirs.claim_for_staging()?, None)
    };
    let old_dirs = replace_data(&dirs, staging_lock, membership, &machine, (last, 1), cluster)?;

    Ok(Restored {
        backup,
        cluster,
        digest: machine.digest(),
        znodes: machine.stats().znodes,
        sessions,
        old_dirs,
    })
}

/// Every member writes the same membership. The addresses may differ, because each member uses its
/// own configuration.
pub(super) fn membership(config: &Config) -> Result<Membership, Fault> {
    let voters = config.voters();
    let node = |id: &MemberId| (*id, BasicNode::new(config.servers.listed_address(*id).unwrap_or_default()));
    let nodes: BTreeMap<MemberId, BasicNode> = config.servers.0.keys().chain(&voters).map(node).collect();
    Membership::new(vec![voters], nodes).map_err(|error| Fault::Other(format!("invalid membership: {error}")))
}

/// Reads the whole backup and passes each record to `each`. The records can be trusted only once
/// this function has succeeded.
///
/// # Errors
/// A [`Fault`] that describes the damage.
pub fn read_backup(path: &Path, mut each: impl FnMut(Record)) -> Result<BackupDescription, Fault> {
    let (head, mut file) = open(path)?;
    if !FORMATS.contains(&head.format) {
        return Err(Fault::Other(format!(
            "{} is a backup of format {}, but this version reads formats {} to {}",
            path.display(),
            head.format,
            FORMATS.start(),
            FORMATS.end()
        )));
    }
    if FeatureLevel::from_number(head.feature_level).is_none() {
        return Err(Fault::Other(format!(
            "{} is a backup of feature level {}, but this version supports levels up to {}: use a newer version",
            path.display(),
            head.feature_level,
            FeatureLevel::NEWEST
        )));
    }

    let mut checksum = Checksum::default();
    let mut digest = Digest::default();
    let mut records = 0;
    let mut unknown_content = None;

    let tail = loop {
        match file.next()? {
            Part::Piece(piece) => {
                checksum.add(&piece);
                match records_of(piece) {
                    Ok(found) => found.into_iter().for_each(|record| {
                        digest.add(&record);
                        records += 1;
                        each(record);
                    }),
                    // The checksum at the end tells whether this is damage.
                    Err(fault) => drop(unknown_content.get_or_insert(fault)),
                }
            }
            Part::Tail(tail) => break tail,
            Part::Head(_) => return Err(file.damaged("it has two headers")),
        }
    };

    let is_intact = checksum.get() == (tail.bytes, tail.crc);
    if let Some(fault) = unknown_content.filter(|_| is_intact) {
        return Err(Fault::Other(format!("{}: {fault}", path.display())));
    }
    if !is_intact || records != head.records {
        return Err(file.damaged("its checksum does not match"));
    }
    if digest.get() != tail.digest {
        return Err(file.damaged("its digest does not match"));
    }
    if file.file.read(&mut [0]).is_ok_and(|read| read > 0) {
        return Err(file.damaged("there is data after its end"));
    }
    Ok(describe(&head, tail.digest))
}

/// Opens a backup, and reads it up to the end of its header.
fn open(path: &Path) -> Result<(BackupHead, PartReader<'_>), Fault> {
    let file = File::open(path).map_err(|error| Fault::disk(format!("open {}", path.display()), error))?;
    let mut file = PartReader { path, file: BufReader::with_capacity(1 << 20, file) };

    let mut magic = [0; MAGIC.len()];
    let is_backup = file.file.read_exact(&mut magic).is_ok() && magic == *MAGIC;
    if !is_backup {
        return Err(Fault::Other(format!("{} is not a Corral backup", path.display())));
    }

    let Part::Head(head) = file.next()? else { return Err(file.damaged("it has no header")) };
    Ok((head, file))
}

fn describe(head: &BackupHead, digest: u64) -> BackupDescription {
    let at = head.at.unwrap_or_default();
    BackupDescription {
        cluster: ClusterId::new(head.cluster),
        member: MemberId::new(head.member),
        time: head.time_ms,
        position: LogPosition { term: at.term, index: at.index },
        zxid: Zxid::new(head.zxid),
        digest,
        znodes: head.znodes,
        stale: head.stale,
    }
}

/// Reads the parts of a backup.
struct PartReader<'a> {
    path: &'a Path,
    file: BufReader<File>,
}

impl PartReader<'_> {
    fn next(&mut self) -> Result<Part, Fault> {
        let length = self.length()?;
        if length > PEER_MESSAGE_BYTES_MAX {
            return Err(self.damaged("a part has an invalid length"));
        }

        let mut bytes = BytesMut::zeroed(length);
        self.file.read_exact(&mut bytes).map_err(|error| self.read_error(&error))?;
        let part = BackupPart::decode(Bytes::from(bytes)).ok().and_then(|part| part.part);
        part.ok_or_else(|| self.damaged("a part cannot be decoded"))
    }

    /// Reads a length as a protobuf varint: up to ten bytes with seven bits each, the lowest first.
    /// The high bit is set in all bytes but the last.
    fn length(&mut self) -> Result<usize, Fault> {
        let mut bytes = Vec::new();
        loop {
            let mut byte = [0];
            self.file.read_exact(&mut byte).map_err(|error| self.read_error(&error))?;
            bytes.push(byte[0]);
            if byte[0] < 0x80 || bytes.len() > 10 {
                break;
            }
        }

        prost::decode_length_delimiter(&*bytes).map_err(|_| self.damaged("a part has an invalid length"))
    }

    fn read_error(&self, error: &std::io::Error) -> Fault {
        if error.kind() == std::io::ErrorKind::UnexpectedEof {
            return self.damaged("it is truncated");
        }
        Fault::Other(format!("read {}: {error}", self.path.display()))
    }

    fn damaged(&self, reason: &str) -> Fault {
        Fault::Damaged(format!("the backup {} is damaged: {reason}", self.path.display()))
    }
}

fn invalid_state(path: &Path, error: &RestoreError) -> Fault {
    Fault::Damaged(format!("the backup {} contains no valid state: {error}", path.display()))
}
