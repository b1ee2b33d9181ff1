//! Records the lifecycle of sessions, and the watches that they set and remove.
//!
//! Every member derives these records from the commands that it applies. A session *attaches* to a
//! connection when it is opened, and at each reconnect. Its *attachment* numbers these connections,
//! from 1.
use machine::{Action, Applied, Command, ConnectionId, EndedSession, Millis, Outcome, WatchKind};
use proto::limits::ENDED_SESSION_PATHS_MAX;
use proto::{Attachment, MemberId, SessionId, ZnodePath, Zxid};
use serde::{Deserialize, Serialize};

use super::moment::Moment;
use super::ring::{ALLOCATION_BYTES, HeapSize, Ring};

/// One step in the life of a session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionEvent {
    /// The zxid and the time of the transaction.
    pub at: Moment,
    /// The session that it concerns.
    pub session: SessionId,
    /// What has happened.
    pub kind: SessionEventKind,
}

/// What happened to a session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SessionEventKind {
    /// The session was opened, or attached to another connection.
    Attached(Attach),
    /// A client tried to resume the session after it had ended, or with a wrong password.
    AttachRejected {
        /// The member to which the client has connected.
        member: MemberId,
        /// The client's address.
        address: String,
    },
    /// Some of the session's watches were not replicated, because a limit was reached.
    WatchesRejected {
        /// How many there were.
        count: usize,
    },
    /// The session was closed, or has expired.
    Ended(Box<SessionEnd>),
}

/// The beginning of one connection of a session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attach {
    /// 1 for a new session.
    pub attachment: Attachment,
    /// The member to which the client has connected.
    pub member: MemberId,
    /// Identifies the run of that member's process.
    pub boot: u64,
    /// The client's address.
    pub address: String,
    /// The last zxid that the client had seen.
    pub seen: Zxid,
}

/// A session as it was at its end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionEnd {
    /// Whether the session has expired. Otherwise its client has closed it.
    pub is_expiry: bool,
    /// The session's last connection.
    pub attachment: Attachment,
    /// The member of that connection.
    pub member: MemberId,
    /// The client's address.
    pub address: String,
    /// The session's timeout.
    pub timeout_ms: u32,
    /// The client had received all events up to this zxid.
    pub received: Zxid,
    /// The number of its watches.
    pub watches: usize,
    /// The first few of those watches.
    pub first_watches: Vec<KnownWatch>,
    /// The number of its ephemeral znodes.
    pub ephemerals: usize,
    /// The first few of their paths.
    pub first_ephemerals: Vec<ZnodePath>,
    /// The run of `member` that had the last connection. An archived record may lack it.
    pub boot: Option<u64>,
    /// The circumstances of an expiry. Only the member that led at the time records them.
    pub decision: Option<ExpiryDecision>,
}

/// A watch in the replicated table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownWatch {
    /// The watched path.
    pub path: ZnodePath,
    /// The kind of the watch.
    pub kind: WatchKind,
    /// The last zxid when the watch was set.
    pub set_at: Zxid,
    /// The transaction that fired the watch, if it is a one-shot watch.
    pub fired: Option<Zxid>,
}

/// The position of a watch request among those of its session: the attachment, the number of the
/// watch update on that connection, and the index within that update.
pub type RequestOrder = (u32, u32, u16);

/// A watch that was set or removed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchRequest {
    /// When it was replicated.
    pub at: Moment,
    /// The session that made the request.
    pub session: SessionId,
    /// The position among the session's requests.
    pub order: RequestOrder,
    /// The last zxid that the reply showed.
    pub zxid: Zxid,
    /// The watched path.
    pub path: ZnodePath,
    /// The kind of the watch.
    pub kind: WatchKind,
    /// Whether the watch was set. Otherwise it was removed.
    pub is_set: bool,
    /// Whether the session had already left the connection of this request.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_late: bool,
}

/// The latest events and watch requests of all sessions, in the order of the log.
#[derive(Debug)]
pub struct SessionRecords {
    /// The openings, reconnects and ends of sessions.
    pub events: Ring<SessionEvent>,
    /// The watches that were set and removed.
    pub watch_requests: Ring<WatchRequest>,
}

impl SessionRecords {
    pub(super) fn new(share: usize) -> Self {
        Self { events: Ring::new(5 * share), watch_requests: Ring::new(8 * share) }
    }

    /// Records the watch requests of a command, and returns its event for the caller to record.
    /// `decide` returns what the leader knows about an expiry.
    pub(super) fn applied(
        &mut self,
        at: Moment,
        command: &Command,
        applied: &Applied,
        decide: impl FnOnce(SessionId, MemberId) -> Option<ExpiryDecision>,
    ) -> Option<SessionEvent> {
        let (session, kind) = match (&command.action, &applied.outcome) {
            (Action::Open { address, .. }, Outcome::Opened { session, connection, .. }) => {
                (*session, attached(Attachment::new(1), connection, address, Zxid::ZERO))
            }
            (
                Action::Attach { address, seen, .. },
                Outcome::Attached { session, attachment, connection, .. },
            ) => (*session, attached(*attachment, connection, address, *seen)),
            (Action::Attach { address, .. }, Outcome::AttachRejected { session, connection }) => {
                let address = address.to_string();
                (*session, SessionEventKind::AttachRejected { member: connection.member, address })
            }
            (_, Outcome::Closed { session, attachment, connection, seq, ended }) => {
                let EndedSession { address, timeout_ms, received, watches, first_watches } = &**ended;
                let ephemerals = applied.changes.iter().map(|change| change.path.clone());

                // Only a client's own close request has a sequence number.
                let is_expiry = seq.is_none();
                let decision = if is_expiry { decide(*session, connection.member) } else { None };

                let end = SessionEnd {
                    is_expiry,
                    attachment: *attachment,
                    member: connection.member,
                    address: address.to_string(),
                    timeout_ms: *timeout_ms,
                    received: *received,
                    watches: *watches,
                    first_watches: first_watches
                        .iter()
                        .map(|(path, watch)| KnownWatch::new(path, *watch))
                        .collect(),
                    ephemerals: applied.changes.len(),
                    first_ephemerals: ephemerals.take(ENDED_SESSION_PATHS_MAX).collect(),
                    boot: Some(connection.boot),
                    decision,
                };
                (*session, SessionEventKind::Ended(Box::new(end)))
            }
            (
                Action::UpdateWatches { changes, .. },
                &Outcome::WatchesUpdated { session, attachment, number, current, rejected, .. },
            ) => {
                // As in the state machine, a removal over an earlier attachment has no effect.
                let changes = (0..).zip(changes).filter(|(_, change)| change.is_set || attachment == current);
                for (place, change) in changes {
                    self.watch_requests.push(WatchRequest {
                        at,
                        session,
                        order: (attachment.get() as u32, number as u32, place),
                        zxid: change.zxid,
                        path: change.path.clone(),
                        kind: change.kind,
                        is_set: change.is_set,
                        is_late: attachment != current,
                    });
                }

                if rejected == 0 {
                    return None;
                }
                (session, SessionEventKind::WatchesRejected { count: rejected })
            }
            _ => return None,
        };
        Some(SessionEvent { at, session, kind })
    }
}

fn attached(
    attachment: Attachment,
    connection: &ConnectionId,
    address: &str,
    seen: Zxid,
) -> SessionEventKind {
    SessionEventKind::Attached(Attach {
        attachment,
        member: connection.member,
        boot: connection.boot,
        address: address.to_owned(),
        seen,
    })
}

impl SessionEvent {
    /// The sort key of a session's events. Attaches consume no zxid, so several events can have the
    /// same moment.
    pub fn order(&self) -> (Moment, u64) {
        let place = match &self.kind {
            SessionEventKind::Attached(attach) => attach.attachment.get(),
            SessionEventKind::WatchesRejected { .. } => u64::MAX - 2,
            SessionEventKind::Ended(_) => u64::MAX - 1,
            SessionEventKind::AttachRejected { .. } => u64::MAX,
        };
        (self.at, place)
    }

    /// Whether a client tried to resume the session, and was rejected.
    pub const fn is_rejected_attach(&self) -> bool {
        matches!(self.kind, SessionEventKind::AttachRejected { .. })
    }

    /// The attach, if the event is one.
    pub fn attach(&self) -> Option<&Attach> {
        if let SessionEventKind::Attached(attach) = &self.kind { Some(attach) } else { None }
    }

    /// The end of the session, if the event is one.
    pub fn end(&self) -> Option<&SessionEnd> {
        if let SessionEventKind::Ended(end) = &self.kind { Some(end) } else { None }
    }
}

impl KnownWatch {
    /// Describes a watch of the replicated table.
    pub fn new(path: &ZnodePath, watch: machine::ArmedWatch) -> Self {
        let fired = watch.fired.map(|event| event.zxid);
        Self { path: path.clone(), kind: watch.kind, set_at: watch.set_at, fired }
    }
}

impl HeapSize for SessionEvent {
    fn heap_bytes(&self) -> usize {
        // Enough for the text of any IP address.
        let address = 2 * ALLOCATION_BYTES;
        let Some(end) = self.end() else { return address };
        let paths = end.first_watches.iter().map(|watch| &watch.path).chain(&end.first_ephemerals);
        let paths = paths.map(|path| size_of::<KnownWatch>() + ALLOCATION_BYTES + path.len());
        address + size_of::<SessionEnd>() + paths.sum::<usize>()
    }
}

impl HeapSize for WatchRequest {
    fn heap_bytes(&self) -> usize {
        ALLOCATION_BYTES + self.path.len()
    }
}

/// The circumstances of an expiry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpiryDecision {
    /// The operator who asked for the expiry; `None` if the session timed out.
    pub operator: Option<String>,
    /// How many milliseconds the session's member had been unresponsive.
    pub member_silent_for: Millis,
}
