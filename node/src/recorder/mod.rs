//! Remembers what this member has recently seen, so that [`crate::explain`] can answer from it.
//!
//! Every member applies every command with its time, its session and its identities, and the state
//! keeps few of these facts. The recorder keeps them in memory, on this member only. It is no part
//! of the replicated state, so it changes no digest, snapshot or backup, and a restart empties it.
//!
//! Each kind of record has a [`ring`] of its own, so that many writes do not push out rare events.
//! The rings grow as they fill, and share `corral.recorderMiB`. No record has data of a znode or a
//! password.
//!
//! | records | filled by | known to |
//! |---|---|---|
//! | [`authors`] of transactions, deletions and ACL changes | apply | all members |
//! | [`sessions`]: opened, moved and ended, and their watches | apply | all members |
//! | [`connections`]: their events, their traffic and their end | the connection | its member |
//! | [`series`]: one row of figures a second, and events of the member | a timer | this member |
//! | [`pauses`] of the process | a thread | this member |
//!
//! [`Recorder::applied`] runs under the replica's write lock, so it only appends.

pub(crate) mod authors;
pub(crate) mod connections;
mod pauses;
mod ring;
pub(crate) mod series;
pub(crate) mod sessions;

use machine::{Applied, Command, Machine, Millis};
use parking_lot::{Mutex, MutexGuard};
use proto::Zxid;
use serde::{Deserialize, Serialize};

use authors::Authors;
use connections::{ConnectionRecords, EventRingPermits};
use pauses::PauseDetector;
use series::{MemberEventKind, Series, StageTimes};
use sessions::SessionRecords;

/// The parts into which the memory is divided. The rings name their shares where they are created.
const SHARES: usize = 48;

/// All records of this member. The default records nothing.
#[derive(Debug)]
pub(crate) struct Recorder {
    is_on: bool,
    applied: Mutex<AppliedRecords>,
    connections: Mutex<ConnectionRecords>,
    event_rings: EventRingPermits,
    series: Mutex<Series>,
    /// Durations of the stages of writes in the present second.
    pub(crate) stages: StageTimes,
    /// Keeps pauses of the process out of the durations of syncs and applies.
    pub(crate) pauses: PauseDetector,
}

/// The records that apply fills.
#[derive(Debug)]
pub(crate) struct AppliedRecords {
    /// Where this member began to see every command; `None` before the first one.
    start: Option<Moment>,
    pub(crate) authors: Authors,
    pub(crate) sessions: SessionRecords,
}

/// A position in the log: the last zxid, and the leader's time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Moment {
    pub(crate) zxid: Zxid,
    pub(crate) time: Millis,
}

impl Default for Recorder {
    fn default() -> Self {
        Self::new(0)
    }
}

impl Recorder {
    /// Creates a recorder that takes at most this many bytes. With 0 it records nothing.
    pub(crate) fn new(bytes: usize) -> Self {
        let share = bytes / SHARES;
        let (authors, sessions) = (Authors::new(share), SessionRecords::new(share));
        Self {
            is_on: bytes > 0,
            applied: Mutex::new(AppliedRecords { start: None, authors, sessions }),
            connections: Mutex::new(ConnectionRecords::new(share)),
            event_rings: EventRingPermits::new(share),
            series: Mutex::new(Series::new(share)),
            stages: StageTimes::default(),
            pauses: PauseDetector::default(),
        }
    }

    /// Whether it records anything.
    pub(crate) const fn is_on(&self) -> bool {
        self.is_on
    }

    /// Records an applied command. `machine` is the state after it.
    pub(crate) fn applied(&self, machine: &Machine, command: &Command, applied: &Applied) {
        if !self.is_on {
            return;
        }
        let at = Moment { zxid: applied.zxid, time: machine.clock() };
        let records = &mut *self.applied.lock();
        records.start.get_or_insert(at);
        records.authors.applied(machine, at, command, applied);
        records.sessions.applied(at, command, applied);
    }

    /// Records that a snapshot has skipped commands.
    pub(crate) fn replaced(&self, new: &Machine) {
        let mut records = self.applied.lock();
        records.start = self.is_on.then(|| Moment { zxid: new.last_zxid(), time: new.clock() });
        records.authors.forget_sessions();
        drop(records);
        self.member_event(MemberEventKind::SnapshotInstalled);
    }

    /// Records an event of this member at the present time.
    pub(crate) fn member_event(&self, kind: MemberEventKind) {
        self.series.lock().add_event(consensus::wall(), kind);
    }

    /// The records that apply fills. Apply waits while they are locked, so do not lock the replica
    /// meanwhile.
    pub(crate) fn applied_records(&self) -> MutexGuard<'_, AppliedRecords> {
        self.applied.lock()
    }

    /// The records of this member's connections.
    pub(crate) fn connections(&self) -> MutexGuard<'_, ConnectionRecords> {
        self.connections.lock()
    }

    /// The figures and events of this member.
    pub(crate) fn series(&self) -> MutexGuard<'_, Series> {
        self.series.lock()
    }
}

impl AppliedRecords {
    /// The moment after which no command is missing in a ring whose oldest record is `oldest`, or
    /// which has dropped nothing. `None` if nothing was recorded.
    pub(crate) fn complete_after(&self, oldest: Option<Moment>) -> Option<Moment> {
        self.start.map(|start| start.max(oldest.unwrap_or_default()))
    }
}
