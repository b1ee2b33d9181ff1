//! Records what only a connection's own member knows: its events, its traffic and how it ended.
//!
//! Each open connection holds its own [`ConnectionRecord`]. When it ends, the record moves into a
//! ring buffer of [`ConnectionRecords`]. The constructors take a *share*, the unit in which the
//! [`Recorder`](super::Recorder) divides its memory.
use std::collections::VecDeque;
use std::net::{IpAddr, SocketAddr};
use std::ops::AddAssign;
use std::sync::atomic::AtomicUsize;

use machine::{Millis, WatchKind};
use proto::{Attachment, EventKind, SessionId, ZnodePath, Zxid};
use serde::{Deserialize, Serialize};

use super::ring::{ALLOCATION_BYTES, HeapSize, Ring};

/// The record of a connection grows by this many events at a time.
pub(super) const EVENTS_PER_PERMIT: usize = 4;

/// A connection with a session, while it is open or after its end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConnectionRecord {
    /// The session of the connection.
    pub session: SessionId,
    /// Which of the session's connections this is.
    pub attachment: Attachment,
    /// The client's address and port.
    pub peer: SocketAddr,
    /// The names under which the client has logged in.
    pub users: String,
    /// This member's last zxid when the session was attached.
    pub attached_at: Zxid,
    /// When the session was attached. An archived record may lack it.
    pub began: Option<Millis>,
    /// When the last packet from the client arrived.
    pub last_packet: Millis,
    /// Whether the events that the client missed before this connection have been encoded for
    /// sending.
    pub is_caught_up: bool,
    /// What the client has said about the watches of its earlier connections.
    #[serde(default)]
    pub listing: WatchListing,
    /// The last events, oldest first.
    pub events: VecDeque<SentEvent>,
    /// How many of the newest events the socket has not accepted.
    pub unsent_events: usize,
    /// The highest zxid among the events that were dropped from `events`.
    pub dropped_until: Zxid,
    /// How the connection has ended; `None` while it is open.
    pub end: Option<Disconnect>,
}

/// How a client's list of watches (`setWatches`) compared with the watches of its session.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum WatchListing {
    /// The client has listed all of them, or there were none.
    #[default]
    Complete,
    /// The list lacked some, and the member removed them at this zxid.
    Shortened(Zxid),
    /// The client has sent no list. The member keeps the watches, but the client may not.
    Missing,
}

/// An event sent to a client. The path is left out to keep the size fixed; the history has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SentEvent {
    /// When the event was sent.
    pub time: Millis,
    /// Zero for an event that was derived from stats.
    pub zxid: Zxid,
    /// The result of [`path_hash`].
    pub path_hash: u32,
    /// The type of the event.
    pub kind: EventKind,
    /// Whether the client had missed it, and got it in a catch-up.
    pub is_missed: bool,
    /// Whether its watch is from an earlier connection, and the client has neither listed it nor
    /// set it again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unlisted: bool,
}

/// The end of a connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Disconnect {
    /// When the connection ended.
    pub time: Millis,
    /// The cause, for the rules of explanations.
    pub cause: DisconnectCause,
    /// The cause, in words for the operator.
    pub reason: String,
    /// Whether the socket still held bytes from the client that the member had not read.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_unread_bytes: bool,
    /// Whether all members knew all watches of the connection by then.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_replicated_watches: bool,
}

/// Who ended a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DisconnectCause {
    /// The client or the network closed the connection.
    Client,
    /// The client sent nothing for its session timeout.
    Silence,
    /// The session ended, or moved to another connection.
    Session,
    /// The member closed the connection for another reason.
    Member,
}

/// Something that this member did to a session, and that left no trace in the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notice {
    /// When it happened.
    pub time: Millis,
    /// The session that it concerns.
    pub session: SessionId,
    /// What has happened.
    pub kind: NoticeKind,
}

/// The kinds of [`Notice`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NoticeKind {
    /// An event was not sent, because the client may not read the znode.
    Withheld {
        /// The transaction that has caused the event.
        zxid: Zxid,
        /// A hash of the event's path.
        path_hash: u32,
    },
    /// A catch-up had only the last event of each znode in a range that the history lacked.
    IncompleteCatchUp {
        /// The start of the range of transactions.
        since: Zxid,
        /// The end of that range.
        until: Zxid,
    },
    /// The session had missed a deletion that was no longer known, so this member expired it.
    DeletionForgotten,
    /// An operator asked this member, as the leader, to end the session.
    EndedByOperator {
        /// The operator who issued the admin command.
        operator: String,
    },
}

/// A connection that was refused a session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusedConnection {
    /// When the connection was refused.
    pub time: Millis,
    /// The client's address.
    pub address: IpAddr,
    /// The cause, in words for the operator.
    pub reason: String,
}

impl RefusedConnection {
    /// The reason for which a member without a leader refuses all clients.
    pub const NO_SERVICE: &str = "the member does not serve clients";
}

/// A read that asked for a watch, but failed and so set none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedWatch {
    /// When the read was answered.
    pub time: Millis,
    /// The session that sent it.
    pub session: SessionId,
    /// The path that it named.
    pub path: ZnodePath,
    /// The kind of watch that it asked for.
    pub kind: WatchKind,
    /// Whether the error was `NoAuth`. Otherwise it was `NoNode`.
    pub is_denied: bool,
}

/// Counts of requests other than pings, and of what they caused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Load {
    /// The number of reads.
    pub reads: u64,
    /// The number of writes.
    pub writes: u64,
    /// The number of requests that have failed.
    pub errors: u64,
    /// The number of watch events.
    pub events: u64,
    /// The bytes sent and received.
    pub bytes: u64,
}

/// The load of one session during an interval of at most a second that ends at `time`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct SessionLoad {
    /// When the requests were counted.
    pub time: Millis,
    /// The session that it concerns.
    pub session: SessionId,
    /// The client's address.
    pub address: IpAddr,
    /// The counts.
    pub load: Load,
}

/// A sampled read, which represents [`proto::limits::READS_PER_SAMPLE`] reads.
#[derive(Debug, Serialize, Deserialize)]
pub struct SampledRead {
    /// When the znode was read.
    pub time: Millis,
    /// The path that was read.
    pub path: Box<str>,
}

/// The records of this member's connections, apart from those that open connections hold.
#[derive(Debug)]
pub struct ConnectionRecords {
    /// The earlier runs of this member that have left all their records here, by their boot ids.
    pub(super) earlier_boots: Vec<u64>,
    /// Connections that ended with their session, or because it moved.
    pub(crate) finished: Ring<ConnectionRecord>,
    /// All other ended connections. They may explain a later expiry, so they have their own ring,
    /// in which short-lived sessions cannot evict them.
    pub(crate) broken: Ring<ConnectionRecord>,
    /// Rare incidents of single sessions.
    pub notices: Ring<Notice>,
    /// The connections that this member has refused.
    pub refused: Ring<RefusedConnection>,
    /// The reads that failed to set their watch.
    pub failed_watches: Ring<FailedWatch>,
    /// The requests of each session over time.
    pub loads: Ring<SessionLoad>,
    /// A sample of the reads.
    pub reads: Ring<SampledRead>,
}

impl ConnectionRecord {
    /// Drops all but the last `count` events.
    pub fn keep_last_events(&mut self, count: usize) {
        let dropped = self.events.drain(..self.events.len().saturating_sub(count));
        self.dropped_until = dropped.fold(self.dropped_until, |until, event| until.max(event.zxid));
    }
}

impl ConnectionRecords {
    pub(super) fn new(share: usize) -> Self {
        Self {
            earlier_boots: Vec::new(),
            finished: Ring::new(3 * share / 2),
            broken: Ring::new(3 * share / 2),
            notices: Ring::new(share / 2),
            refused: Ring::new(share / 2),
            loads: Ring::new(2 * share),
            reads: Ring::new(share / 2),
            failed_watches: Ring::new(share / 2),
        }
    }
}

/// Limits the events that all open connections keep together.
#[derive(Debug)]
pub(super) struct EventRingPermits(pub(super) AtomicUsize);

impl EventRingPermits {
    pub(super) const fn new(share: usize) -> Self {
        Self(AtomicUsize::new(3 * share / (EVENTS_PER_PERMIT * size_of::<SentEvent>())))
    }
}

/// Represents a path in fixed-size records. The hash is the same on all members.
pub fn path_hash(path: &str) -> u32 {
    crc32fast::hash(path.as_bytes())
}

impl Load {
    /// Whether there was a request or an event.
    pub const fn is_active(&self) -> bool {
        self.reads + self.writes + self.events > 0
    }
}

impl AddAssign for Load {
    fn add_assign(&mut self, other: Self) {
        self.reads += other.reads;
        self.writes += other.writes;
        self.errors += other.errors;
        self.events += other.events;
        self.bytes += other.bytes;
    }
}

impl HeapSize for ConnectionRecord {
    fn heap_bytes(&self) -> usize {
        let text = self.users.capacity() + self.end.as_ref().map_or(0, |end| end.reason.capacity());
        3 * ALLOCATION_BYTES + text + self.events.capacity() * size_of::<SentEvent>()
    }
}

impl HeapSize for Notice {
    fn heap_bytes(&self) -> usize {
        match &self.kind {
            NoticeKind::EndedByOperator { operator } => ALLOCATION_BYTES + operator.len(),
            NoticeKind::Withheld { .. }
            | NoticeKind::IncompleteCatchUp { .. }
            | NoticeKind::DeletionForgotten => 0,
        }
    }
}

impl HeapSize for RefusedConnection {
    fn heap_bytes(&self) -> usize {
        ALLOCATION_BYTES + self.reason.capacity()
    }
}

impl HeapSize for FailedWatch {
    fn heap_bytes(&self) -> usize {
        ALLOCATION_BYTES + self.path.len()
    }
}

impl HeapSize for SessionLoad {
    const HAS_HEAP: bool = false;

    fn heap_bytes(&self) -> usize {
        0
    }
}

impl HeapSize for SampledRead {
    fn heap_bytes(&self) -> usize {
        ALLOCATION_BYTES + self.path.len()
    }
}
