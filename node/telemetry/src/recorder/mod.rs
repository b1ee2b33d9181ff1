//! Remembers what this member has recently seen, so that `node_explain` can answer from it.
//!
//! Every member applies every command with its time, its session and its identities, and the state
//! keeps few of these facts. The recorder keeps them on this member only. It is not part of the
//! replicated state, so it changes no digest, snapshot or backup.
//!
//! Each kind of record has a [`ring`] of its own in memory, which knows since when it is complete.
//! A restart empties the rings, and load displaces their content within hours. So the rare records
//! also enter the [`archive`], which keeps them for a week and on disk. All grow as they fill, and
//! share `corral.recorderMiB`. No record has data of a znode or a password.
//!
//! | records | filled by | known to |
//! |---|---|---|
//! | [`authors`] of transactions | apply | all members |
//! | [`sessions`]: opened, moved and ended, and their watches | apply | all members |
//! | [`leadership`]: why a session was expired | apply | the leader |
//! | [`connections`]: their events, their traffic and their end | the connection | its member |
//! | [`series`]: one row of figures a second, and events of the member | a timer | this member |
//! | [`pauses`] of the process | a thread | this member |
//!
//! A [`session_report`] is what all of them have about one session. [`Recorder::applied`] runs
//! under the replica's write lock, so it only appends.

pub mod archive;
pub mod authors;
pub mod connections;
pub(crate) mod leadership;
mod pauses;
mod ring;
pub mod series;
pub mod session_report;
pub mod sessions;

use archive::Archive;
use authors::Authors;
use connections::{ConnectionRecords, EventRingPermits};
use leadership::Leadership;
use machine::{Applied, Command, Machine, Millis};
use parking_lot::{Mutex, MutexGuard};
use pauses::PauseDetector;
use proto::Zxid;
use serde::{Deserialize, Serialize};
use series::{MemberEvent, MemberEventKind, Series, StageTimes};
use sessions::SessionRecords;

/// The parts into which the memory is divided. The rings name their shares where they are created.
const SHARES: usize = 60;

/// All records of this member. The default records nothing.
#[derive(Debug)]
pub struct Recorder {
    is_on: bool,
    /// When this run began, by the member's clock.
    started: Millis,
    applied: Mutex<AppliedRecords>,
    connections: Mutex<ConnectionRecords>,
    event_rings: EventRingPermits,
    series: Mutex<Series>,
    /// `None` while this member does not lead.
    leadership: Mutex<Option<Leadership>>,
    /// The rare records, which outlive a restart.
    pub archive: Archive,
    /// Durations of the stages of writes in the present second.
    pub stages: StageTimes,
    /// Keeps pauses of the process out of the durations of syncs and applies.
    pub pauses: PauseDetector,
}

/// The records that apply fills.
#[derive(Debug)]
pub struct AppliedRecords {
    /// Where this member began to see every command; `None` before the first one.
    start: Option<Moment>,
    /// Who has written each transaction.
    pub authors: Authors,
    /// What has happened to sessions and their watches.
    pub sessions: SessionRecords,
}

/// A position in the log: the last zxid, and the leader's time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Moment {
    /// The position among the transactions.
    pub zxid: Zxid,
    /// The wall time at that position.
    pub time: Millis,
}

impl Moment {
    /// The position of a state.
    pub fn of(machine: &Machine) -> Self {
        Self { zxid: machine.last_zxid(), time: machine.clock() }
    }
}

impl Default for Recorder {
    fn default() -> Self {
        Self::new(0, 0)
    }
}

impl Recorder {
    /// Creates a recorder that takes at most this many bytes. With 0 it records nothing.
    pub fn new(bytes: usize, started: Millis) -> Self {
        let share = bytes / SHARES;
        let authors = Authors::new(share);
        let sessions = SessionRecords::new(share);

        Self {
            is_on: bytes > 0,
            started,
            applied: Mutex::new(AppliedRecords { start: None, authors, sessions }),
            connections: Mutex::new(ConnectionRecords::new(share)),
            event_rings: EventRingPermits::new(share),
            series: Mutex::new(Series::new(share)),
            leadership: Mutex::default(),
            archive: Archive::new(share),
            stages: StageTimes::default(),
            pauses: PauseDetector::default(),
        }
    }

    /// Whether it records anything.
    pub const fn is_on(&self) -> bool {
        self.is_on
    }

    /// Records an applied command. `machine` is the state after it.
    pub fn applied(&self, machine: &Machine, command: &Command, applied: &Applied) {
        if !self.is_on {
            return;
        }

        let at = Moment::of(machine);
        let records = &mut *self.applied.lock();
        records.start.get_or_insert(at);
        records.authors.applied(machine, at, command, applied, &self.archive);

        let decide = |session, member| self.decision(session, member, at.time);
        let Some(event) = records.sessions.applied(at, command, applied, decide) else { return };
        self.archive.inbox().add_session_event(&event);
        records.sessions.events.push(event);
    }

    /// Records that a snapshot has skipped commands.
    pub fn replaced(&self, new: &Machine) {
        let mut records = self.applied.lock();
        records.start = self.is_on.then(|| Moment::of(new));
        records.authors.forget_sessions();
        drop(records);
        self.member_event(MemberEventKind::SnapshotInstalled);
    }

    /// Records an event of this member at the present time.
    pub fn member_event(&self, kind: MemberEventKind) {
        self.add_member_event(MemberEvent { time: consensus::wall(), kind });
    }

    /// Records an event of this member.
    pub fn add_member_event(&self, event: MemberEvent) {
        self.series.lock().events.push(event);
        self.archive.inbox().add_member_event(event);
    }

    /// The records that apply fills. Apply waits while they are locked, so do not lock the replica
    /// meanwhile.
    pub fn applied_records(&self) -> MutexGuard<'_, AppliedRecords> {
        self.applied.lock()
    }

    /// The records of this member's connections.
    pub fn connections(&self) -> MutexGuard<'_, ConnectionRecords> {
        self.connections.lock()
    }

    /// The figures and events of this member.
    pub fn series(&self) -> MutexGuard<'_, Series> {
        self.series.lock()
    }
}

impl AppliedRecords {
    /// The moment after which no command is missing in a ring whose oldest record is `oldest`, or
    /// which has dropped nothing. `None` if nothing was recorded.
    pub fn complete_after(&self, oldest: Option<Moment>) -> Option<Moment> {
        self.start.map(|start| start.max(oldest.unwrap_or_default()))
    }
}
