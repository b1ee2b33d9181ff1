//! Defines the history: the recorded requests and replies that the checks work on.
//!
//! A history covers one [round](super::round), in which several sessions send random requests while
//! faults are injected.

use proto::Stat;
use serde::{Deserialize, Serialize};

use super::log_transaction::Transaction;
use super::stat_serde;

/// Microseconds since the round began.
pub type Micros = u64;

/// Lifetime of a znode.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Lifetime {
    /// Until it is deleted.
    Persistent,
    /// Until its session ends.
    Ephemeral,
    /// Until some time after its last child is deleted.
    Container,
}

/// A client request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Creates a znode: `createContainer` for a container, otherwise `create` or `create2`.
    Create {
        /// Path, or its prefix if the znode is sequential.
        path: String,
        /// Data of the znode. It is unique in the round.
        data: String,
        /// Lifetime of the znode.
        #[serde(rename = "stay")]
        lifetime: Lifetime,
        /// Whether the server appends a sequence number to the name.
        sequential: bool,
        /// Whether the reply contains the Stat.
        with_stat: bool,
    },
    /// Writes data.
    SetData {
        /// Path of the znode.
        path: String,
        /// The new data. It is unique in the round, except for other parts of the same multi.
        data: String,
        /// Expected version; -1 for any.
        version: i32,
    },
    /// Deletes a znode.
    Delete {
        /// Path of the znode.
        path: String,
        /// Expected version; -1 for any.
        version: i32,
    },
    /// Checks a version. Only valid in a multi.
    Check {
        /// Path of the znode.
        path: String,
        /// Expected version; -1 for any.
        version: i32,
    },
    /// Executes all parts or none.
    Multi(Vec<Request>),
    /// `getData`.
    GetData(String),
    /// `exists`.
    Exists(String),
    /// `getChildren2`.
    Children(String),
    /// `sync`.
    Sync(String),
    /// Closes the session.
    Close,
}

impl Request {
    /// Whether the request is a log entry with its own zxid, even if it fails.
    pub fn is_write(&self) -> bool {
        !matches!(self, Self::GetData(_) | Self::Exists(_) | Self::Children(_) | Self::Sync(_))
    }

    /// Path of the request. A multi and a session close have none.
    pub fn path(&self) -> Option<&str> {
        match self {
            Self::Create { path, .. }
            | Self::SetData { path, .. }
            | Self::Delete { path, .. }
            | Self::Check { path, .. }
            | Self::GetData(path)
            | Self::Exists(path)
            | Self::Children(path)
            | Self::Sync(path) => Some(path),
            Self::Multi(_) | Self::Close => None,
        }
    }

    /// Data that the request writes.
    pub fn data(&self) -> Option<&str> {
        match self {
            Self::Create { data, .. } | Self::SetData { data, .. } => Some(data),
            _ => None,
        }
    }

    /// The parts of a multi, or the request itself.
    pub fn parts(&self) -> &[Self] {
        match self {
            Self::Multi(parts) => parts,
            _ => std::slice::from_ref(self),
        }
    }
}

/// A successful reply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// Reply to delete, check, sync and a session close.
    Done,
    /// Reply to create and createContainer, with the Stat if the client requested it.
    Created(String, #[serde(with = "stat_serde::optional")] Option<Stat>),
    /// Reply to setData and exists.
    Stat(#[serde(with = "stat_serde")] Stat),
    /// Reply to getData.
    Data(String, #[serde(with = "stat_serde")] Stat),
    /// Reply to getChildren2, with sorted names.
    Children(Vec<String>, #[serde(with = "stat_serde")] Stat),
    /// Reply to a multi that was executed.
    Multi(Vec<Answer>),
    /// Reply to a multi that failed: one error code for each part.
    MultiFailed(Vec<i32>),
}

/// A successful reply or an error code.
pub type OperationResult = Result<Answer, i32>;

/// A reply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reply {
    /// When it was received.
    pub at: Micros,
    /// Its position among the replies on the connection, from 1.
    pub place: u32,
    /// Zxid in its header.
    pub zxid: i64,
    /// The decoded record or the error code.
    #[serde(rename = "told")]
    pub result: OperationResult,
}

/// A request and its reply.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Operation {
    /// Number of the connection within the session, from 1.
    pub connection: u32,
    /// Member id of the connection, from 1.
    pub member: usize,
    /// When the request was sent.
    pub invoked: Micros,
    /// The request.
    pub request: Request,
    /// The reply. `None` if the connection broke first; the request may have been executed.
    pub reply: Option<Reply>,
    /// Whether this is one of the final reads, after all writes. A write that they do not show is
    /// lost.
    #[serde(rename = "is_last_look")]
    pub is_final_read: bool,
}

impl Operation {
    /// Zxid of the reply.
    pub fn zxid(&self) -> Option<i64> {
        self.reply.as_ref().map(|reply| reply.zxid)
    }
}

/// How a session ended, as far as its client knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SessionEnd {
    /// The session is alive, or its last request was to close it.
    #[default]
    Open,
    /// The client disconnected without closing the session and never returned.
    Abandoned,
    /// A member reported at this time that the session does not exist.
    Expired(Micros),
}

/// A session.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Session {
    /// Session id.
    pub id: i64,
    /// Negotiated timeout in microseconds.
    pub timeout: Micros,
    /// Zxid of the transaction that opened the session, or 0 if the log is missing.
    #[serde(default)]
    pub open_zxid: i64,
    /// For each accepted connection: when the connect request was sent and when the answer came.
    pub connections: Vec<(Micros, Micros)>,
    /// Operations in the order in which they were sent.
    pub ops: Vec<Operation>,
    /// How the session ended.
    pub end: SessionEnd,
    /// Descriptions of unexpected messages.
    #[serde(rename = "astray")]
    pub unexpected_messages: Vec<String>,
}

impl Session {
    /// When the client sent the last request that was answered.
    pub fn last_active(&self) -> Micros {
        let connected = self.connections.iter().map(|(sent_at, _)| *sent_at);
        let requested = self.ops.iter().filter(|op| op.reply.is_some()).map(|op| op.invoked);
        connected.chain(requested).max().unwrap_or_default()
    }
}

/// The history of one round.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct History {
    /// All sessions.
    pub sessions: Vec<Session>,
    /// When all [abandoned](SessionEnd::Abandoned) sessions must have expired, because no fault was
    /// active for longer than their timeout. `None` if the round did not wait for it.
    #[serde(rename = "settled")]
    pub abandoned_expired_by: Option<Micros>,
    /// All transactions in order, from the log of a member that kept it from the beginning.
    /// `None` if there is no such log.
    pub log: Option<Vec<Transaction>>,
    /// Whether each read must be as fresh as one after a sync.
    #[serde(default)]
    pub has_linearizable_reads: bool,
}

/// Position of an operation in the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OperationId {
    /// Index of the session.
    pub session: usize,
    /// Index of the operation in the session.
    pub op: usize,
}

impl History {
    /// All operations.
    pub fn ops(&self) -> impl Iterator<Item = (OperationId, &Operation)> {
        self.sessions.iter().enumerate().flat_map(|(session, log)| {
            log.ops.iter().enumerate().map(move |(op, operation)| (OperationId { session, op }, operation))
        })
    }

    /// One operation.
    pub fn op(&self, id: OperationId) -> &Operation {
        &self.sessions[id.session].ops[id.op]
    }

    /// One operation, mutable.
    pub fn op_mut(&mut self, id: OperationId) -> &mut Operation {
        &mut self.sessions[id.session].ops[id.op]
    }

    /// Describes an operation in one line, for reports of violations.
    pub fn describe(&self, id: OperationId) -> String {
        let session = &self.sessions[id.session];
        let op = self.op(id);
        let reply = match &op.reply {
            None => "no reply".to_owned(),
            Some(Reply { at, zxid, result: Ok(Answer::Children(names, stat)), .. }) if names.len() > 12 => {
                format!("{} names, {stat:?} at zxid {zxid:#x}, {at} µs", names.len())
            }
            Some(reply) => format!("{:?} at zxid {:#x}, {} µs", reply.result, reply.zxid, reply.at),
        };

        format!(
            "session {:#x}, connection {} with member {}, request {} at {} µs: {:?} → {reply}",
            session.id, op.connection, op.member, id.op, op.invoked, op.request
        )
    }
}

/// Parent of a path.
pub(super) fn parent(path: &str) -> &str {
    match path.rfind('/') {
        None | Some(0) => "/",
        Some(slash) => &path[..slash],
    }
}

/// Last component of a path.
pub(super) fn name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}
