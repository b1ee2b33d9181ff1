//! Defines the commands that the replicated log carries to the state machine.
//!
//! A command is an [`Action`] with the leader's time and settings. Many actions name an
//! *attachment*: a number that increases each time a session gets a new connection, so that
//! commands from an earlier connection can be told apart.

use std::fmt;

use proto::request::{SetWatches, Write};
use proto::{
    Attachment, ClusterId, Code, EventKind, Id, MemberId, OpCode, Seq, SessionId, Text, ZnodePath, Zxid,
};

use crate::entry_flags::EntryFlags;
use crate::event_id::ChangeId;
use crate::level::FeatureLevel;

/// Milliseconds since the Unix epoch, from the clock of the leader.
pub type Millis = i64;

/// Smallest backward step of the leader's clock that the replicated clock follows.
pub const CLOCK_SET_BACK_MIN: Millis = 60 * 60 * 1_000;

/// Returns the replicated clock after a command that carries `leader_time`. It does not run
/// backwards when a new leader's clock is slightly behind. A clock that is hours ahead was wrong,
/// however, and is set back. Otherwise it would stand still until real time reaches it, possibly
/// for months, and no TTL or container znode would expire.
pub fn advance_clock(now: Millis, leader_time: Millis) -> Millis {
    if leader_time.saturating_add(CLOCK_SET_BACK_MIN) < now { leader_time } else { now.max(leader_time) }
}

/// Length of a session password in bytes.
pub const PASSWORD_BYTES: usize = 16;

/// One command of the replicated log.
#[derive(Clone, Debug, PartialEq)]
pub struct Command {
    /// The leader's clock when it appended the command. [`advance_clock`] derives the replicated
    /// clock from it.
    pub time: Millis,
    /// Settings of the leader's configuration that affect the outcome.
    pub flags: EntryFlags,
    /// The action.
    pub action: Action,
}

/// Identifies the client connection that a session is attached to. The id is unique for each
/// connection, so an open or attach that is applied twice is recognised by it as long as the
/// session lives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId {
    /// The member that holds the connection.
    pub member: MemberId,
    /// Identifies one run of that member's process: drawn at random at start.
    pub boot: u64,
    /// The number of the connection within that run, in the order of the connect requests.
    pub number: u64,
}

impl fmt::Display for ConnectionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{:x}/{}", self.member, self.boot, self.number)
    }
}

/// The action of a command.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Opens a session for a client that has none.
    Open {
        /// The client's connection.
        connection: ConnectionId,
        /// Drawn by the member that holds the connection.
        password: [u8; PASSWORD_BYTES],
        /// Negotiated session timeout in milliseconds.
        timeout_ms: u32,
        /// The client's IP address, which is its identity in the scheme `ip`.
        address: Text,
    },
    /// Attaches an existing session to a new connection, on any member.
    Attach {
        /// The client's connection.
        connection: ConnectionId,
        /// The session that the client names.
        session: SessionId,
        /// The password that the client sent, of any length.
        password: bytes::Bytes,
        /// Newly negotiated session timeout in milliseconds.
        timeout_ms: u32,
        /// The last zxid that the client has seen.
        seen: Zxid,
        /// The client's IP address, which is its identity in the scheme `ip`.
        address: Text,
    },
    /// Performs a write of a session.
    Write {
        /// The session.
        session: SessionId,
        /// The attachment that the request came over.
        attachment: Attachment,
        /// The number of the write within that attachment.
        seq: Seq,
        /// Authenticated identities of the connection, besides its address; usually empty.
        identities: Vec<Id>,
        /// The request.
        operation: Operation,
    },
    /// Updates the replicated watches of a session, as reported by the member that holds its
    /// connection. Takes no zxid. An update may arrive late or twice: information older than what
    /// is known changes nothing.
    UpdateWatches {
        /// The session.
        session: SessionId,
        /// The attachment over which the watches were set. It may be an older one: a client relies
        /// on a watch once the read that set it is answered, even if it has reconnected since.
        attachment: Attachment,
        /// The number of the update within that attachment. It lets the proposing member recognize
        /// the update when it is applied.
        number: u64,
        /// The changes, in order.
        changes: Vec<WatchChange>,
        /// The last zxid up to which the client has received all events. One-shot watches that
        /// fired until then are removed.
        seen: Zxid,
    },
    /// Records how far watchers have come with their events, before these leave the history. Takes
    /// no zxid.
    ConfirmEvents {
        /// Lets the proposing member recognize the command when it is applied.
        id: u64,
        /// Sessions, each with the zxid up to which its client has received all events.
        received: Vec<(SessionId, Zxid)>,
        /// Sessions, each with the change before which its client was sent all deletions.
        sent: Vec<(SessionId, ChangeId)>,
    },
    /// Publishes the member list, which clients read at `/zookeeper/config`. Takes a zxid, except
    /// for the first list, which is part of the initial state.
    SetMemberList {
        /// One line for each member, `server.1=…`, ordered by member id, without line ends.
        lines: Vec<Text>,
    },
    /// Sets the cluster id. The first leader proposes it. It is permanent: a state that has one
    /// keeps it.
    SetClusterId {
        /// Drawn at random by the leader.
        cluster: ClusterId,
    },
    /// Finishes a reconfiguration that a session requested: the leader has changed the membership,
    /// or has found that it cannot.
    FinishReconfig {
        /// The session that requested it.
        session: SessionId,
        /// The attachment that the request came over.
        attachment: Attachment,
        /// The number of the write within that attachment.
        seq: Seq,
        /// Why it failed; `None` on success.
        error: Option<Code>,
    },
    /// Expires a session: the leader has received no heartbeat for longer than its timeout, or its
    /// member cannot tell it of a deletion that it has missed.
    ExpireSession {
        /// The session.
        session: SessionId,
        /// The attachment at the time of that decision. If the session has been attached again
        /// since, it lives on.
        attachment: Attachment,
    },
    /// Deletes a container or TTL znode that the leader has found to be expired. The condition is
    /// checked again on apply, because the znode may have been written or may have gained children
    /// since.
    ExpireZnode {
        /// The znode.
        path: ZnodePath,
        /// Milliseconds after which a container that never had a child is deleted; 0 for never.
        never_used_ms: Millis,
    },
    /// Raises the feature level by one. Takes no zxid. The leader proposes it when all members
    /// support the level.
    RaiseFeatureLevel {
        /// The new level. If it does not follow the current one, nothing changes.
        to: FeatureLevel,
    },
}

/// One change of a session's watches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchChange {
    /// The watched path.
    pub path: ZnodePath,
    /// The kind of watch. Removing a [`WatchKind::Data`] or a [`WatchKind::Exist`] removes
    /// either.
    pub kind: WatchKind,
    /// The last zxid that the answer to the client reflected.
    pub zxid: Zxid,
    /// Whether the watch was set or removed.
    pub is_set: bool,
}

/// The kind of a watch. The numbers are on disk: never reuse or renumber them.
#[repr(u8)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
pub enum WatchKind {
    /// One-shot, set on an existing znode.
    Data = 1,
    /// One-shot, set on a path without a znode.
    Exist = 2,
    /// One-shot, for the children of a znode.
    Child = 3,
    /// Permanent, for all events of a znode and of its list of children.
    Persistent = 4,
    /// Permanent, for all events of a znode and its descendants, but not of their lists of
    /// children.
    Recursive = 5,
}

impl WatchKind {
    /// The list of a SetWatches request that has watches of this kind.
    pub fn list(self, watches: &mut SetWatches) -> &mut Vec<Text> {
        match self {
            Self::Data => &mut watches.data,
            Self::Exist => &mut watches.exist,
            Self::Child => &mut watches.child,
            Self::Persistent => &mut watches.persistent,
            Self::Recursive => &mut watches.recursive,
        }
    }

    /// The lists of a SetWatches request, each with its kind of watch.
    pub const fn lists(watches: &SetWatches) -> [(Self, &Vec<Text>); 5] {
        [
            (Self::Data, &watches.data),
            (Self::Exist, &watches.exist),
            (Self::Child, &watches.child),
            (Self::Persistent, &watches.persistent),
            (Self::Recursive, &watches.recursive),
        ]
    }

    /// Whether its first event ends the watch.
    pub const fn is_one_shot(self) -> bool {
        matches!(self, Self::Data | Self::Exist | Self::Child)
    }

    /// Whether an event of this kind fires the watch, given that the watch [covers](Self::covers)
    /// the event's path.
    pub const fn reports(self, event: EventKind) -> bool {
        match self {
            Self::Data | Self::Exist | Self::Recursive => !matches!(event, EventKind::ChildrenChanged),
            Self::Child => matches!(event, EventKind::ChildrenChanged | EventKind::Deleted),
            Self::Persistent => true,
        }
    }

    /// Whether such a watch at `watched` receives events that name `path`.
    pub fn covers(self, watched: &str, path: &str) -> bool {
        if self == Self::Recursive { proto::path::is_within(path, watched) } else { watched == path }
    }

    /// All kinds, ordered by number.
    pub const ALL: [Self; 5] = [Self::Data, Self::Exist, Self::Child, Self::Persistent, Self::Recursive];

    /// The kind with this number.
    pub fn from_number(number: u32) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| *kind as u32 == number)
    }
}

/// A client's write request.
#[derive(Clone, Debug, PartialEq)]
pub struct Operation {
    /// The opcode.
    pub op: OpCode,
    /// The parsed body; `None` if it is malformed, which is answered with an error like any
    /// other rejected write.
    pub write: Option<Write>,
}

/// The identities of a client, which ACLs are matched against.
#[derive(Clone, Copy, Debug)]
pub struct Identities<'a> {
    /// The client's IP address.
    pub address: &'a Text,
    /// Authenticated identities.
    pub authenticated: &'a [Id],
}
