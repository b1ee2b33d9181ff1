//! Implements the flight recorder, which keeps this member's recent past for `node_explain`.
//!
//! Every member applies every command, with its time, session and identities, but the replicated
//! state keeps few of these facts. The recorder keeps them locally. It is not part of the
//! replicated state, so it affects no digest, snapshot or backup.
//!
//! Each kind of record has its own in-memory [`ring`] buffer, which knows from when on it is
//! complete. A member that stops writes its rings to a file ([`saved`]). But a crash loses their
//! newest content, and load evicts it within hours. Rare records therefore also go into the
//! [`archive`], which keeps them on disk for a week. The rings and the archive grow on demand, and
//! share the budget `corral.recorderMiB`. No record contains znode data or a password.
//!
//! | records | filled by | known to |
//! |---|---|---|
//! | [`authors`] of transactions | apply | all members |
//! | [`sessions`]: opened, moved and ended, and their watches | apply | all members |
//! | [`leadership`]: why a session was expired | apply | the leader |
//! | [`connections`]: their events, their traffic and their end | the connection | its member |
//! | [`series`]: one row of metrics per second, and events of the member | a timer | this member |
//! | [`pauses`] of the process | a thread | this member |
//!
//! [`session_search`] collects what all of these have about one session in a [`session_report`].
//! [`watchers`] and [`ended`] search them too. [`Recorder::applied`] runs under the replica's write
//! lock, so it only appends.

pub mod archive;
mod author;
pub mod authors;
pub mod connections;
pub mod ended;
pub(crate) mod leadership;
mod moment;
mod pauses;
mod ring;
pub mod saved;
pub mod series;
pub mod session_report;
mod session_search;
pub mod sessions;
pub mod watchers;

use std::net::IpAddr;
use std::sync::atomic::Ordering::Relaxed;

use archive::Archive;
use authors::Authors;
use connections::{
    ConnectionRecord, ConnectionRecords, DisconnectCause, EVENTS_PER_PERMIT, EventRingPermits, FailedWatch,
    Notice, NoticeKind, RefusedConnection, SentEvent,
};
use leadership::Leadership;
use machine::{Applied, Command, Machine, Millis, WatchKind};
pub use moment::Moment;
use parking_lot::{Mutex, MutexGuard};
use pauses::PauseDetector;
use proto::limits::{ITEMS_PER_LOCK_MAX, RECORDED_EVENTS_PER_CONNECTION_MAX};
use proto::{SessionId, ZnodePath};
use ring::{HeapSize, Ring};
use series::{MemberEvent, MemberEventKind, Series, StageTimes};
use sessions::SessionRecords;

/// The number of shares into which the memory budget is divided. Each ring's constructor says how
/// many it takes.
const SHARES: usize = 60;

/// All records of this member. The default records nothing.
#[derive(Debug)]
pub struct Recorder {
    is_on: bool,
    /// The memory budget.
    bytes_max: usize,
    /// When this run began, by the member's clock.
    pub started: Millis,
    applied: Mutex<AppliedRecords>,
    connections: Mutex<ConnectionRecords>,
    event_rings: EventRingPermits,
    series: Mutex<Series>,
    /// `None` while this member does not lead.
    leadership: Mutex<Option<Leadership>>,
    /// The rare records, which outlive a restart.
    pub archive: Archive,
    /// The durations of the write stages in the current second.
    pub stages: StageTimes,
    /// Excludes process pauses from the measured durations of fsyncs and applies.
    pub pauses: PauseDetector,
}

/// The records that apply fills.
#[derive(Debug)]
pub struct AppliedRecords {
    /// The position from which this member has seen every command; `None` before the first one.
    start: Option<Moment>,
    /// Who has written each transaction.
    pub authors: Authors,
    /// What has happened to sessions and their watches.
    pub sessions: SessionRecords,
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
            bytes_max: bytes,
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

    /// Visits the records of a ring that apply fills, newest first. Apply may run in between.
    pub fn scan<T: HeapSize>(&self, ring: fn(&AppliedRecords) -> &Ring<T>, mut visit: impl FnMut(&T)) {
        let mut records = self.applied.lock();
        for number in (0..ring(&records).added()).rev() {
            let Some(record) = ring(&records).get(number) else { return };
            visit(record);
            if number.is_multiple_of(ITEMS_PER_LOCK_MAX as u64) {
                MutexGuard::bump(&mut records);
            }
        }
    }

    /// Records that a snapshot has replaced the state, so that some commands were never seen.
    pub fn replaced(&self, new: &Machine) {
        let mut records = self.applied.lock();
        records.start = self.is_on.then(|| Moment::of(new));
        records.authors.forget_sessions();
        drop(records);
        self.member_event(MemberEventKind::SnapshotInstalled);
    }

    /// Records an event of this member at the current time.
    pub fn member_event(&self, kind: MemberEventKind) {
        self.add_member_event(MemberEvent { time: runtime::wall(), kind });
    }

    /// Records an event of this member.
    pub fn add_member_event(&self, event: MemberEvent) {
        self.series.lock().events.push(event);
        self.archive.inbox().add_member_event(event);
    }

    /// The records that apply fills. Apply blocks while they are locked, so do not lock the replica
    /// while holding the guard.
    pub fn applied_records(&self) -> MutexGuard<'_, AppliedRecords> {
        self.applied.lock()
    }

    /// The records of this member's connections.
    pub fn connections(&self) -> MutexGuard<'_, ConnectionRecords> {
        self.connections.lock()
    }

    /// The metrics and events of this member.
    pub fn series(&self) -> MutexGuard<'_, Series> {
        self.series.lock()
    }

    /// Adds an event to the record of an open connection.
    pub fn event_encoded(&self, connection: &mut ConnectionRecord, event: SentEvent) {
        let take_permit = || self.event_rings.0.fetch_update(Relaxed, Relaxed, |left| left.checked_sub(1));
        connection.unsent_events += 1;

        // A connection holds one permit for each started group of events. So if there are many
        // connections, each keeps a few events.
        let events = &mut connection.events;
        let needs_permit = events.len().is_multiple_of(EVENTS_PER_PERMIT);
        if needs_permit && events.len() < RECORDED_EVENTS_PER_CONNECTION_MAX && take_permit().is_ok() {
            events.reserve_exact(EVENTS_PER_PERMIT);
        } else if needs_permit {
            let oldest = events.pop_front();
            connection.dropped_until = connection.dropped_until.max(oldest.unwrap_or(event).zxid);
            if oldest.is_none() {
                return;
            }
        }
        events.push_back(event);
    }

    /// Keeps the record of a connection after its end.
    pub fn connection_ended(&self, connection: ConnectionRecord) {
        self.event_rings.0.fetch_add(connection.events.len().div_ceil(EVENTS_PER_PERMIT), Relaxed);

        let mut records = self.connections();
        match connection.end.as_ref().map(|end| end.cause) {
            Some(DisconnectCause::Session) => records.finished.push(connection),
            _ => records.broken.push(connection),
        }
    }

    /// Records a notice at the current time.
    pub fn notice(&self, session: SessionId, kind: NoticeKind) {
        self.connections().notices.push(Notice { time: runtime::wall(), session, kind });
    }

    /// Records a read that has set no watch, because its znode is missing or its ACL denies it.
    pub fn watch_failed(&self, session: SessionId, path: &str, kind: WatchKind, is_denied: bool) {
        if self.is_on
            && let Ok(path) = ZnodePath::parse(path)
        {
            let failed = FailedWatch { time: runtime::wall(), session, path, kind, is_denied };
            self.connections().failed_watches.push(failed);
        }
    }

    /// Records a connection that got no session.
    pub fn refused(&self, address: IpAddr, reason: String) {
        self.connections().refused.push(RefusedConnection { time: runtime::wall(), address, reason });
    }
}

impl AppliedRecords {
    /// The moment after which a ring is complete. `oldest` is its oldest record, or `None` if it
    /// has dropped nothing. Returns `None` if nothing was recorded.
    pub fn complete_after(&self, oldest: Option<Moment>) -> Option<Moment> {
        self.start.map(|start| start.max(oldest.unwrap_or_default()))
    }
}
