//! Defines the record of a session's watches at one path, as it is stored on disk.
//!
//! Members report new and removed watches in numbered *updates*. A removal leaves a *tombstone*, so
//! that an older update that arrives late does not restore the watch. An *attachment* is a number
//! that increases each time the session gets a new connection.

use proto::{Attachment, SessionId, ZnodePath};
use smallvec::SmallVec;

use crate::armed_watch::ArmedWatch;
use crate::command::WatchKind;

/// The watches and tombstones of a session at one path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchRecord {
    /// The session.
    pub session: SessionId,
    /// The path.
    pub path: ZnodePath,
    /// Its watches, ordered by kind: at most one of each, where data and exist count as one.
    pub watches: SmallVec<[ArmedWatch; 1]>,
    /// Tombstones of removed watches that may still be reported late, in the same order.
    pub tombstones: Vec<WatchTombstone>,
}

/// Identifies a watch update. Updates are ordered as the client received the answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct UpdateId {
    /// The attachment that the update is about.
    pub attachment: Attachment,
    /// The number of the update within that attachment.
    pub number: u64,
}

/// The tombstone of a removed watch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WatchTombstone {
    /// The kind of the watch: [`WatchKind::Data`] also stands for [`WatchKind::Exist`].
    pub kind: WatchKind,
    /// The last update that removed it.
    pub by: UpdateId,
}
