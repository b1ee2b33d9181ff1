//! Defines what a mailbox carries to its connection.
//!
//! The *mailbox* is the connection's queue of replies and events, in the order of the log. An
//! *interleaved* read stands between two writes of its client, and apply answers it right after the
//! first. A *list* of watches is a `setWatches` request of a client that has reconnected.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use machine::{EventId, Replay, WatchKind};
use proto::request::{Read, SetWatches, WatcherType};
use proto::{Attachment, Code, Reply, Seq, SessionId, Text, Xid, Zxid};

use super::{MissedEvents, ReplayProgress};
use crate::events::{Event, ReaderUpdate};
use crate::overload::budget::PinnedValue;
use node_telemetry::metrics::CatchUpCause;

/// The path of a created znode counts as short up to this length.
const SHORT_PATH_BYTES: usize = 256;

/// A message to the client, or a notice to the connection's own task.
#[derive(Debug, PartialEq)]
pub enum Delivery {
    /// The session was opened or attached.
    Connected(ConnectResponse),
    /// The connect request named a session that does not exist, or a wrong password.
    ConnectRejected,
    /// Events of one-shot watches; at least one.
    Events(VecDeque<Arc<Event>>),
    /// The events of persistent watches up to this zxid are due, and then these updates apply.
    ReaderUpdates(Zxid, Vec<ReaderUpdate>),
    /// The events that a client has missed.
    MissedEvents(Box<MissedEvents>),
    /// The reply to a list of watches.
    ListReply {
        /// The client's number of the request.
        xid: Xid,
        /// The zxid up to which the missed events before it reach.
        zxid: Zxid,
    },
    /// The reply to a request that this member answered without the log.
    Reply {
        /// The client's number of the request.
        xid: Xid,
        /// The last zxid of the state that the reply shows.
        zxid: Zxid,
        /// The result of the request.
        result: Result<Reply, Code>,
        /// Present if the result is a value that the tree holds too.
        pin: Option<Arc<PinnedValue>>,
    },
    /// The reply to a write. The request pipeline knows its xid.
    WriteReply {
        /// The sequence number of the write in its connection.
        seq: Seq,
        /// The last zxid after the write was applied.
        zxid: Zxid,
        /// The result of the write.
        result: Result<Reply, Code>,
    },
    /// The reply to the oldest interleaved read. The request pipeline knows its xid.
    InterleavedReply {
        /// The last zxid after the write before it.
        zxid: Zxid,
        /// The result of the read.
        result: Result<Reply, Code>,
    },
    /// The membership change that the client requested has passed its checks and is in progress.
    ReconfigStarted,
    /// Watches that the client set over an earlier connection, and that were replicated only now.
    LateWatches(Box<SetWatches>),
    /// A snapshot replaced the replicated state. Earlier writes are applied or rejected, and their
    /// outcome is unknown.
    SnapshotInstalled {
        /// The sequence number of the session's next write.
        next_seq: Seq,
    },
}

impl Delivery {
    /// Estimates the memory that the delivery takes in the pool for replies. The reply to a write
    /// still counts as its request.
    pub(crate) fn estimated_bytes(&self) -> usize {
        match self {
            Self::Reply { result: Ok(reply), .. } | Self::InterleavedReply { result: Ok(reply), .. } => {
                reply.estimated_bytes()
            }
            Self::Reply { .. } | Self::ListReply { .. } => size_of::<Self>(),
            Self::MissedEvents(events) => events.replay.bytes(),
            _ => 0,
        }
    }

    /// Whether it answers a request.
    pub(crate) const fn is_reply(&self) -> bool {
        matches!(
            self,
            Self::ListReply { .. }
                | Self::Reply { .. }
                | Self::WriteReply { .. }
                | Self::InterleavedReply { .. }
        )
    }

    /// Whether it answers a write with a few bytes, so that the write needs its memory no more.
    /// `None` unless it answers a request that is still in the pipeline.
    pub(crate) fn is_short_reply_from_apply(&self) -> Option<bool> {
        match self {
            Self::WriteReply { result: Ok(Reply::Path(path) | Reply::PathStat(path, _)), .. } => {
                Some(path.len() <= SHORT_PATH_BYTES)
            }
            Self::WriteReply { result, .. } => Some(!matches!(result, Ok(Reply::Multi(_) | Reply::Data(..)))),
            Self::InterleavedReply { .. } => Some(false),
            _ => None,
        }
    }

    /// Whether it refuses a request at a limit. `limit_error` is the code for Corral's own limits.
    pub(crate) fn is_refusal(&self, limit_error: Code) -> bool {
        let (Self::Reply { result, .. }
        | Self::WriteReply { result, .. }
        | Self::InterleavedReply { result, .. }) = self
        else {
            return false;
        };
        let (Err(code) | Ok(Reply::MultiFailed { code, .. })) = result else { return false };
        [limit_error, Code::ThrottledOp, Code::QuotaExceeded].contains(code)
    }

    /// Its place in the order of events. Earlier events of persistent watches must be sent first.
    pub(crate) fn place(&self) -> Option<EventId> {
        match self {
            Self::Events(events) => events.front().map(|event| event.id),
            Self::MissedEvents(missed) => Some(EventId::first_after(missed.replay.until())),
            Self::ReaderUpdates(zxid, _)
            | Self::ListReply { zxid, .. }
            | Self::Reply { zxid, .. }
            | Self::WriteReply { zxid, .. }
            | Self::InterleavedReply { zxid, .. } => Some(EventId::first_after(*zxid)),
            _ => None,
        }
    }

    /// Packs a replay. Returns `None` if it certainly has no events.
    pub(crate) fn missed_events(replay: Replay, cause: CatchUpCause) -> Option<Self> {
        (!replay.is_finished()).then(|| {
            Self::MissedEvents(Box::new(MissedEvents { replay, cause, progress: ReplayProgress::Waiting }))
        })
    }
}

/// A notice about the replication of a connection's watches. Replies may be waiting for it, so it
/// does not queue behind them.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum WatchNotice {
    /// An interleaved read has set a new watch, in the state at this zxid.
    Set(Text, WatchKind, Zxid),
    /// An interleaved request has removed a watch, in the state at this zxid.
    Removed(Text, WatchKind, Zxid),
    /// An interleaved request has removed a persistent watch that was delivering events on this
    /// connection.
    PersistentEnded,
    /// The watch update with this number was applied.
    UpdateApplied(u64),
}

/// Identifies a connection in the watch table. An id is reused when its connection is gone.
pub(crate) type WatcherId = u32;

/// A request that changes no znode and no identity, so that later writes need not wait for it.
#[derive(Clone, Debug)]
pub(crate) enum Interleaved {
    /// A read of znodes.
    Read(Read),
    /// Adds a persistent watch at this path.
    AddWatch(Text, WatchKind),
    /// Checks for a watch, or removes it.
    FindWatches { path: Text, kind: WatcherType, remove: bool },
    /// Its result is known, and it needs only its place among the replies.
    Known(Result<Reply, Code>),
}

/// Interleaved reads, which apply answers right after a write of their connection.
#[derive(Debug)]
pub(crate) struct WaitingReads {
    /// The write that they follow.
    pub(crate) after: Seq,
    pub(crate) reads: Vec<Interleaved>,
    /// The connection's place in the watch table.
    pub(crate) watcher: WatcherId,
    /// Whether an earlier connection may have set watches that are not in that table.
    pub(crate) has_reconnected: bool,
}

/// The session that a connect request opened or attached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectResponse {
    /// The id of the session.
    pub session: SessionId,
    /// The attachment of the session to this connection.
    pub attachment: Attachment,
    /// The password of the session.
    pub password: [u8; machine::command::PASSWORD_BYTES],
    /// The negotiated session timeout, in milliseconds.
    pub timeout_ms: u32,
    /// Whether the session exists on this member only, for reads in read-only mode.
    pub(crate) read_only: bool,
}

impl ConnectResponse {
    /// Returns the negotiated session timeout.
    pub fn timeout(&self) -> Duration {
        Duration::from_millis(self.timeout_ms.into())
    }

    /// Describes a replicated session that was just opened or attached.
    pub(crate) const fn for_session(session: &machine::Session) -> Self {
        Self {
            session: session.id,
            attachment: session.attachment,
            password: session.password,
            timeout_ms: session.timeout_ms,
            read_only: false,
        }
    }
}
