//! Converts the replicated state to records.
//!
//! Records are what is written to disk and sent in snapshots: one for each znode, each session,
//! each transaction in the history, each path that a session watches and each chunk of older
//! deletions, one for the pending reconfiguration, and one for the remaining values. Here they are
//! Rust values. The crate that stores them defines their encoding.

use proto::{Acl, ArcSlice, ClusterId, SessionId, ZnodePath, Zxid};

use crate::command::Millis;
use crate::config_znode::{PendingReconfig, Reconfiguration};
use crate::deletion_log::{DeletionScope, DeletionsRecord};
use crate::history::{History, HistoryRecord};
use crate::level::FeatureLevel;
use crate::session::{Session, Sessions};
use crate::tree::Tree;
use crate::watch::{WatchRecord, Watches};
use crate::znode::{Znode, ZnodeKind};

mod restore;

pub(crate) use restore::{from_record, restore, restore_deletions, restore_transaction, transactions_last};

/// Identifies a record.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RecordKey {
    /// The values that have no record of their own.
    Globals,
    /// A session.
    Session(SessionId),
    /// A znode.
    Znode(ZnodePath),
    /// The changes of a transaction.
    History(Zxid),
    /// The watches of a session at a path.
    Watch(SessionId, ZnodePath),
    /// All watches of a session that has ended. This is not a record, but the removal of many.
    WatchesOf(SessionId),
    /// The pending reconfiguration.
    Reconfiguration,
    /// The chunk with this number in a deletion log.
    Deletions(DeletionScope, u64),
}

impl RecordKey {
    /// Whether the removal of this key removes the record of `other`.
    pub fn covers(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::WatchesOf(ended), Self::Watch(session, _)) => ended == session,
            _ => self == other,
        }
    }
}

/// One record of the replicated state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// The values that have no record of their own. Every state has exactly one.
    Globals(GlobalsRecord),
    /// A live session.
    Session(Session),
    /// A znode.
    Znode(ZnodeRecord),
    /// The changes of a transaction in the history.
    History(HistoryRecord),
    /// The watches of a session at a path.
    Watch(WatchRecord),
    /// The pending reconfiguration, if there is one.
    Reconfiguration(Reconfiguration),
    /// Deletions that have left the history.
    Deletions(DeletionsRecord),
}

impl Record {
    /// Whether all members that have applied the same commands have the same record.
    pub const fn is_in_digest(&self) -> bool {
        !matches!(self, Self::Deletions(_))
    }

    /// The key of the record.
    pub fn key(&self) -> RecordKey {
        match self {
            Self::Globals(_) => RecordKey::Globals,
            Self::Session(session) => RecordKey::Session(session.id),
            Self::Znode(znode) => RecordKey::Znode(znode.path.clone()),
            Self::History(history) => RecordKey::History(history.zxid),
            Self::Watch(record) => RecordKey::Watch(record.session, record.path.clone()),
            Self::Reconfiguration(_) => RecordKey::Reconfiguration,
            Self::Deletions(record) => RecordKey::Deletions(record.scope.clone(), record.number),
        }
    }
}

/// The values of the replicated state that have no record of their own.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GlobalsRecord {
    /// The last transaction that took a zxid.
    pub last_zxid: Zxid,
    /// The replicated clock, see [`advance_clock`](crate::advance_clock).
    pub now: Millis,
    /// The newest transaction that the history may lack.
    pub pruned_to: Zxid,
    /// The cluster id; `None` until the first leader has assigned it.
    pub cluster: Option<ClusterId>,
    /// The feature level.
    pub feature_level: FeatureLevel,
}

/// A complete znode, except for its children: their own records contain their paths.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "fields without a comment are those of the protocol's Stat")]
pub struct ZnodeRecord {
    pub path: ZnodePath,
    /// Its data. Null and empty are different.
    pub data: Option<ArcSlice<u8>>,
    pub acl: ArcSlice<Acl>,
    pub czxid: Zxid,
    pub mzxid: Zxid,
    pub pzxid: Zxid,
    pub ctime: Millis,
    pub mtime: Millis,
    pub version: i32,
    pub aversion: i32,
    /// The number of children that were ever created, which also numbers sequential children.
    /// `cversion` is derived from it.
    pub children_created: i32,
    /// Its lifetime.
    pub kind: ZnodeKind,
}

/// Why records could not be restored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    /// Two records have the same key.
    #[error("duplicate record {0:?}")]
    Duplicate(RecordKey),
    /// The records are incomplete, or not of a state at all.
    #[error("record {0:?} is missing")]
    Missing(RecordKey),
    /// The record comes after the transactions that refer to it.
    #[error("record {0:?} is out of order: it must come before the transactions")]
    OutOfOrder(RecordKey),
    /// A znode has no parent.
    #[error("the parent of znode {0} is missing")]
    MissingParent(ZnodePath),
    /// An ephemeral znode belongs to a missing session.
    #[error("ephemeral znode {path} belongs to session {owner}, which is missing")]
    MissingOwner {
        /// The path of the znode.
        path: ZnodePath,
        /// The missing session.
        owner: SessionId,
    },
    /// An ephemeral znode has children.
    #[error("ephemeral znode {0} has children")]
    EphemeralParent(ZnodePath),
    /// A znode is newer than the last transaction.
    #[error("znode {0} is newer than the last transaction")]
    NewerThanState(ZnodePath),
    /// A transaction in the history has no changes, or is outside the range that the history
    /// covers.
    #[error("transaction {0} is empty or outside the range of the history")]
    InvalidHistory(Zxid),
    /// A watch has no live session, is empty, fired before it was set, or was removed over a future
    /// attachment.
    #[error("the watch of session {0} at {1} is invalid")]
    InvalidWatch(SessionId, ZnodePath),
    /// A chunk of deletions does not continue its log, or the log has no watch.
    #[error("chunk {1} of the deletions of {0:?} is out of order, or has no watch")]
    InvalidDeletions(DeletionScope, u64),
    /// Two sessions are attached to the same connection.
    #[error("session {0} is attached to the connection of another session")]
    SharedConnection(SessionId),
}

/// All records of a state, in no particular order.
pub(crate) fn records(
    globals: GlobalsRecord,
    tree: &Tree,
    sessions: &Sessions,
    history: &History,
    watches: &Watches,
    reconfiguration: &PendingReconfig,
) -> impl Iterator<Item = Record> {
    std::iter::once(Record::Globals(globals))
        .chain(sessions.iter().map(|session| Record::Session(session.clone())))
        .chain(tree.iter().map(|(_, znode)| Record::Znode(to_record(znode))))
        .chain(history.records().map(Record::History))
        .chain(watches.records().map(Record::Watch))
        .chain(reconfiguration.get().cloned().map(Record::Reconfiguration))
        .chain(watches.deletions.records().map(Record::Deletions))
}

/// The records that have changed since the last call, ordered by key; `None` for removed ones.
pub(crate) fn take_changes(
    tree: &mut Tree,
    sessions: &mut Sessions,
    history: &mut History,
    watches: &mut Watches,
    reconfiguration: &mut PendingReconfig,
) -> Vec<(RecordKey, Option<Record>)> {
    let mut changed_sessions = sessions.take_changed();
    changed_sessions.sort_unstable();
    let mut changed_znodes = tree.take_changed();
    changed_znodes.sort_unstable();

    let sessions = changed_sessions
        .into_iter()
        .map(|id| (RecordKey::Session(id), sessions.get(id).map(|session| Record::Session(session.clone()))));
    let znodes = changed_znodes.into_iter().map(|path| {
        let record = tree.get(&path).map(|znode| Record::Znode(to_record(znode)));
        (RecordKey::Znode(path), record)
    });

    let history = history.take_changes().into_iter();
    let history = history.map(|(zxid, record)| (RecordKey::History(zxid), record.map(Record::History)));

    let mut changed_chunks = watches.deletions.take_changed();
    changed_chunks.sort_unstable();

    let mut ended = watches.take_ended();
    ended.sort_unstable();
    let ended = ended.into_iter().map(|session| (RecordKey::WatchesOf(session), None));
    let mut changed_watches = watches.take_changed();
    changed_watches.sort_unstable();
    let deletions = changed_chunks.into_iter().map(|(scope, number)| {
        let record = watches.deletions.log(&scope).and_then(|log| log.record(&scope, number));
        (RecordKey::Deletions(scope, number), record.map(Record::Deletions))
    });
    let watches = changed_watches.into_iter().map(|(session, path)| {
        let record = watches.get(session, &path).map(Record::Watch);
        (RecordKey::Watch(session, path), record)
    });

    let reconfiguration = reconfiguration
        .take_changed()
        .then(|| (RecordKey::Reconfiguration, reconfiguration.get().cloned().map(Record::Reconfiguration)));
    sessions
        .chain(znodes)
        .chain(history)
        .chain(watches)
        .chain(ended)
        .chain(reconfiguration)
        .chain(deletions)
        .collect()
}

fn to_record(znode: &Znode) -> ZnodeRecord {
    ZnodeRecord {
        path: znode.path.clone(),
        data: znode.data.clone(),
        acl: znode.acl.clone(),
        czxid: znode.czxid,
        mzxid: znode.mzxid,
        pzxid: znode.pzxid(),
        ctime: znode.ctime,
        mtime: znode.mtime,
        version: znode.version,
        aversion: znode.aversion(),
        children_created: znode.children_created(),
        kind: znode.kind(),
    }
}
