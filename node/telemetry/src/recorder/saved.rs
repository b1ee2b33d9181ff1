//! Carries the ring buffers from a clean stop to the next start.
//!
//! The file begins with the CRC-32 of the rest, in hexadecimal and followed by a space. Then comes
//! one line of JSON, and then the stamps of the transactions, which are too many for JSON: each is
//! two big-endian 64-bit numbers. Like the archive, the file is in the state directory, and has the
//! member's id in its name.
//!
//! The file stays until the next clean stop replaces it. After a crash in between, its records are
//! still true, but a gap follows them. So the rings count as complete only if the state is exactly
//! where it was when they were saved.
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use machine::Machine;
use proto::limits::SESSION_REPORT_RECORDS_MAX;
use proto::{ClusterId, MemberId, Zxid};
use serde::{Deserialize, Serialize};

use super::Recorder;
use super::author::Author;
use super::authors::Stamp;
use super::connections::{
    ConnectionRecord, FailedWatch, Notice, RefusedConnection, SampledRead, SessionLoad,
};
use super::moment::Moment;
use super::ring::SavedRing;
use super::series::{MemberEvent, Second};
use super::sessions::{SessionEvent, WatchRequest};

/// A record takes at most this many times as much space in the file as in memory.
const EXPANSION_MAX: u64 = 4;

/// The records of a member that has stopped. Later releases read this, so new fields need a
/// default.
#[derive(Debug, Serialize, Deserialize)]
pub struct SavedRecords {
    cluster: Option<u64>,
    /// The position of the state.
    applied: Moment,
    /// The position from which the member had seen every command.
    start: Option<Moment>,
    /// The runs whose connections are all recorded here, oldest first.
    boots: Vec<u64>,
    /// The number of stamps before those in the file.
    dropped_stamps: u64,
    #[serde(skip)]
    stamps: Vec<Stamp>,
    authors: SavedRing<Author>,
    session_events: SavedRing<SessionEvent>,
    watch_requests: SavedRing<WatchRequest>,
    finished: SavedRing<ConnectionRecord>,
    broken: SavedRing<ConnectionRecord>,
    notices: SavedRing<Notice>,
    refused: SavedRing<RefusedConnection>,
    failed_watches: SavedRing<FailedWatch>,
    loads: SavedRing<SessionLoad>,
    reads: SavedRing<SampledRead>,
    seconds: SavedRing<Second>,
    member_events: SavedRing<MemberEvent>,
    #[serde(default)]
    peer_seconds: Vec<(MemberId, SavedRing<Second>)>,
}

/// The file of a member's records.
pub fn file_of(state_dir: &Path, member: MemberId) -> PathBuf {
    state_dir.join(format!("records-of-member-{member}.v1"))
}

impl Recorder {
    /// Takes the records out, once the run `boot` has ended its connections and stopped applying.
    pub fn take_records(&self, machine: &Machine, boot: u64) -> SavedRecords {
        let applied = &mut *self.applied.lock();
        let connections = &mut *self.connections.lock();
        let series = &mut *self.series.lock();

        let earlier = &connections.earlier_boots;
        let kept = &earlier[earlier.len().saturating_sub(SESSION_REPORT_RECORDS_MAX)..];
        let stamps = applied.authors.stamps.take();
        SavedRecords {
            cluster: machine.cluster().map(ClusterId::get),
            applied: Moment::of(machine),
            start: applied.start,
            boots: [kept, &[boot]].concat(),
            dropped_stamps: stamps.dropped,
            stamps: stamps.records.into(),
            authors: applied.authors.authors.take().map(Arc::unwrap_or_clone),
            session_events: applied.sessions.events.take(),
            watch_requests: applied.sessions.watch_requests.take(),
            finished: connections.finished.take(),
            broken: connections.broken.take(),
            notices: connections.notices.take(),
            refused: connections.refused.take(),
            failed_watches: connections.failed_watches.take(),
            loads: connections.loads.take(),
            reads: connections.reads.take(),
            seconds: series.seconds.take(),
            member_events: series.events.take(),
            peer_seconds: series.peers.iter_mut().map(|(peer, ring)| (*peer, ring.take())).collect(),
        }
    }

    /// Begins to record after the loaded state `machine`, with the records in `file` if it has any.
    /// It blocks on disk I/O.
    pub fn resume_from(&self, file: &Path, machine: &Machine) {
        if !self.is_on {
            return;
        }
        self.applied.lock().start = Some(Moment::of(machine));

        match SavedRecords::read(file, self.bytes_max as u64 * EXPANSION_MAX) {
            Ok(saved) => self.restore(saved, machine),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => tracing::warn!(
                file = %file.display(), %error,
                "cannot read the records of the last run; explanations begin at this start"
            ),
        }
    }

    /// Fills the rings of a recorder that has recorded nothing yet.
    pub fn restore(&self, saved: SavedRecords, machine: &Machine) {
        // Records from beyond the state would be recorded again, and out of order.
        let now = Moment::of(machine);
        if !self.is_on || saved.cluster != machine.cluster().map(ClusterId::get) || saved.applied > now {
            return;
        }

        let applied = &mut *self.applied.lock();
        applied.start = saved.start.filter(|_| saved.applied == now).or(Some(now));
        applied
            .authors
            .stamps
            .restore(SavedRing { dropped: saved.dropped_stamps, records: saved.stamps.into() });
        applied.authors.authors.restore(saved.authors.map(Arc::new));
        applied.sessions.events.restore(saved.session_events);
        applied.sessions.watch_requests.restore(saved.watch_requests);

        let connections = &mut *self.connections.lock();
        connections.earlier_boots = saved.boots;
        connections.finished.restore(saved.finished);
        connections.broken.restore(saved.broken);
        connections.notices.restore(saved.notices);
        connections.refused.restore(saved.refused);
        connections.failed_watches.restore(saved.failed_watches);
        connections.loads.restore(saved.loads);
        connections.reads.restore(saved.reads);

        let series = &mut *self.series.lock();
        series.seconds.restore(saved.seconds);
        series.events.restore(saved.member_events);
        for (peer, seconds) in saved.peer_seconds {
            series.add_peer_seconds(peer, seconds.records.into());
        }
    }
}

impl SavedRecords {
    /// Replaces the file. There is no fsync, because the checksum reveals a torn write.
    ///
    /// # Errors
    /// Errors of the file system. The file is then removed, so that it holds no space.
    pub fn write(&self, file: &Path) -> io::Result<()> {
        let mut content = serde_json::to_vec(self)?;
        content.push(b'\n');
        for Stamp { zxid, time_and_author } in &self.stamps {
            content.extend_from_slice(&zxid.get().to_be_bytes());
            content.extend_from_slice(&time_and_author.to_be_bytes());
        }

        let written = File::create(file).and_then(|mut out| {
            out.write_all(checksum(&content).as_bytes())?;
            out.write_all(&content)
        });
        written.inspect_err(|_| drop(fs::remove_file(file)))
    }

    fn read(file: &Path, bytes_max: u64) -> io::Result<Self> {
        // Opening a pipe would block the start.
        let metadata = fs::metadata(file)?;
        if !metadata.is_file() || metadata.len() > bytes_max {
            return Err(io::Error::other("it is no regular file, or too large for `corral.recorderMiB`"));
        }

        let bytes = fs::read(file)?;
        let parts = bytes.split_at_checked(checksum(&[]).len());
        let content = parts.filter(|(stored, content)| *stored == checksum(content).as_bytes());
        let (_, content) = content.ok_or_else(|| io::Error::other("its checksum does not match"))?;

        let mut lines = content.splitn(2, |byte| *byte == b'\n');
        let saved: Self = serde_json::from_slice(lines.next().unwrap_or_default())?;
        let (numbers, _) = lines.next().unwrap_or_default().as_chunks();
        let stamps = numbers.as_chunks().0.iter().map(|&[zxid, rest]| Stamp {
            zxid: Zxid::new(u64::from_be_bytes(zxid)),
            time_and_author: u64::from_be_bytes(rest),
        });
        Ok(Self { stamps: stamps.collect(), ..saved })
    }
}

fn checksum(content: &[u8]) -> String {
    format!("{:08x} ", crc32fast::hash(content))
}
