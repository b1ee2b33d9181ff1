//! Restores the replicated state from records, and rejects records that are not a complete state.
//!
//! [`restore`] works in four steps:
//!
//! 1. It reads the global values, the sessions and the znodes.
//! 2. It links the remaining children to their parents, and checks the tree.
//! 3. It reads the *transactions*, which are the records of the history, in the order of zxids.
//! 4. It builds the watch table and its deletion logs, whose records may have come at any point.

use std::vec;

use foldhash::fast::RandomState;
use hashbrown::HashMap;
use proto::{Text, ZnodePath, Zxid};

use super::{GlobalsRecord, Record, RecordKey, RestoreError, ZnodeRecord};
use crate::config_znode::{PendingReconfig, Reconfiguration};
use crate::deletion_log::DeletionsRecord;
use crate::history::{History, HistoryLimits, HistoryRecord};
use crate::session::{Session, Sessions};
use crate::tree::{PREFETCH_BATCH, RESERVED, Tree};
use crate::watch::{ArmedWatch, WatchRecord, WatchTombstone, Watches};
use crate::znode::{Znode, as_int};

/// Largest number of znodes for which memory is reserved in advance. A larger announced number is
/// not trusted, and memory grows with the records.
const RESERVE_MAX: usize = 1 << 24;

/// Sorts transactions by zxid and moves them after all other records.
pub(crate) fn transactions_last(records: impl IntoIterator<Item = Record>) -> Vec<Record> {
    let mut records: Vec<_> = records.into_iter().collect();
    records.sort_by_key(|record| match record {
        Record::History(transaction) => Some(transaction.zxid),
        _ => None,
    });
    records
}

/// Builds a state from records that arrive in batches. `znodes` is the expected number of znodes.
/// Transactions must be ordered by zxid and come after the znodes.
pub(crate) fn restore(
    batches: impl IntoIterator<Item = Vec<Record>>,
    znodes: usize,
) -> Result<(GlobalsRecord, Tree, Sessions, History, Watches, PendingReconfig), RestoreError> {
    let mut globals = None;
    let mut tree = Tree::empty();
    let mut sessions = Sessions::default();
    let mut unordered = UnorderedRecords::default();
    let mut pending_children = PendingChildren::default();
    tree.reserve(znodes.min(RESERVE_MAX));
    let mut newest_in_tree = Zxid::ZERO;
    let mut reader = RecordReader::new(batches.into_iter());
    let mut first_transaction = None;

    // Everything up to the first transaction: the history needs the complete tree.
    while let Some(record) = reader.next(&tree) {
        match record {
            Record::History(first) => {
                first_transaction = Some(first);
                break;
            }
            Record::Globals(record) => match globals.replace(record) {
                None => {}
                Some(_) => return Err(RestoreError::Duplicate(RecordKey::Globals)),
            },
            Record::Session(session) => {
                let id = session.id;
                if sessions.get(id).is_some() {
                    return Err(RestoreError::Duplicate(RecordKey::Session(id)));
                }
                let session = Session { address: Text::from(&*session.address), ..session };
                if !sessions.insert(session) {
                    return Err(RestoreError::SharedConnection(id));
                }
            }
            Record::Znode(record) => {
                let path = record.path.clone();
                let znode = from_record(&mut tree, record);
                newest_in_tree = newest_in_tree.max(znode.newest_zxid());
                if !tree.insert_unlinked(Box::new(znode)) {
                    return Err(RestoreError::Duplicate(RecordKey::Znode(path)));
                }
                pending_children.add(&mut tree, path);
            }
            other => unordered.keep(other)?,
        }
    }

    tree.shrink_to_fit();
    let globals = globals.ok_or(RestoreError::Missing(RecordKey::Globals))?;
    if let Some(orphan) = pending_children.finish(&mut tree) {
        return Err(RestoreError::MissingParent(orphan));
    }
    check_invariants(globals, newest_in_tree, &tree, &sessions)?;
    sessions.take_changed();

    // The transactions, and the records that may follow them.
    let mut history = History::new(HistoryLimits::default(), globals.pruned_to);
    if let Some(first) = first_transaction {
        restore_transaction(globals, &mut tree, &mut history, first)?;
    }
    while let Some(record) = reader.next(&tree) {
        match record {
            Record::History(record) => restore_transaction(globals, &mut tree, &mut history, record)?,
            other => unordered.keep(other)?,
        }
    }

    let UnorderedRecords { watches, mut deletions, reconfiguration } = unordered;
    let mut watches = restore_watches(globals, &tree, &sessions, watches)?;
    deletions.sort_by_key(|record| record.number);
    deletions.iter().try_for_each(|record| restore_deletions(&mut watches, record))?;
    Ok((globals, tree, sessions, history, watches, PendingReconfig::from_record(reconfiguration)))
}

/// The records that are still to be read.
struct RecordReader<P> {
    batches: P,
    batch: vec::IntoIter<Record>,
    /// The number of upcoming records whose znodes were prefetched.
    prefetched: usize,
}

impl<P: Iterator<Item = Vec<Record>>> RecordReader<P> {
    fn new(batches: P) -> Self {
        Self { batches, batch: Vec::new().into_iter(), prefetched: 0 }
    }

    fn next(&mut self, tree: &Tree) -> Option<Record> {
        while self.batch.len() == 0 {
            self.batch = self.batches.next()?.into_iter();
        }

        if self.prefetched == 0 {
            let next = self.batch.as_slice().iter().take(PREFETCH_BATCH);
            self.prefetched = next.len();
            tree.prefetch(next.filter_map(|record| match record {
                Record::Znode(record) => Some(&record.path),
                Record::History(record) => record.changes.first().map(|change| &change.path),
                _ => None,
            }));
        }

        self.prefetched -= 1;
        self.batch.next()
    }
}

/// The records that may come before or after the transactions.
#[derive(Default)]
struct UnorderedRecords {
    watches: Vec<WatchRecord>,
    deletions: Vec<DeletionsRecord>,
    reconfiguration: Option<Reconfiguration>,
}

impl UnorderedRecords {
    fn keep(&mut self, record: Record) -> Result<(), RestoreError> {
        match record {
            Record::Watch(record) => self.watches.push(record),
            Record::Deletions(record) => self.deletions.push(record),
            Record::Reconfiguration(record) => {
                if self.reconfiguration.replace(record).is_some() {
                    return Err(RestoreError::Duplicate(RecordKey::Reconfiguration));
                }
            }
            late => return Err(RestoreError::OutOfOrder(late.key())),
        }
        Ok(())
    }
}

/// Children that are still to be added to their parents.
#[derive(Default)]
struct PendingChildren {
    /// The current *run*: a parent, and its children that have come one after another. If records
    /// are ordered by path, most children arrive in long runs, which are added to the parent at
    /// once.
    run: Option<(ZnodePath, Vec<ZnodePath>)>,
    /// Children whose parent was not there yet, by parent.
    by_missing_parent: HashMap<String, Vec<ZnodePath>, RandomState>,
    /// The parent and the length of each added run. The descendant counts of its ancestors are
    /// updated at the end, because these may come later.
    added_runs: Vec<(ZnodePath, usize)>,
}

impl PendingChildren {
    fn add(&mut self, tree: &mut Tree, child: ZnodePath) {
        let Some(parent) = child.parent() else { return };
        match &mut self.run {
            Some((run_parent, run)) if *run_parent.as_str() == *parent => return run.push(child),
            _ => self.add_run(tree),
        }

        match tree.find(parent) {
            Some((parent, _)) => self.run = Some((parent.clone(), vec![child])),
            None => self.by_missing_parent.entry_ref(parent).or_default().push(child),
        }
    }

    fn add_run(&mut self, tree: &mut Tree) {
        if let Some((parent, children)) = self.run.take() {
            self.added_runs.push((parent.clone(), children.len()));
            tree.add_children(&parent, children);
        }
    }

    /// Adds the remaining children after the last record. Returns the first child, by path, whose
    /// parent is missing.
    fn finish(mut self, tree: &mut Tree) -> Option<ZnodePath> {
        self.add_run(tree);
        for (parent, children) in self.added_runs {
            tree.count_in_ancestors(&parent, as_int(children));
        }

        let mut orphan: Option<ZnodePath> = None;
        for (parent, children) in self.by_missing_parent {
            if tree.get(&parent).is_none() {
                orphan = orphan.into_iter().chain(children).min();
                continue;
            }
            tree.count_in_ancestors(&parent, as_int(children.len()));
            tree.add_children(&parent, children);
        }
        orphan
    }
}

/// Builds the watch table. It shares the texts of its paths with the tree.
fn restore_watches(
    globals: GlobalsRecord,
    tree: &Tree,
    sessions: &Sessions,
    records: Vec<WatchRecord>,
) -> Result<Watches, RestoreError> {
    let mut watches = Watches::default();
    for record in records {
        let is_valid = |watch: &ArmedWatch| {
            watch.set_at <= globals.last_zxid
                && watch
                    .fired
                    .is_none_or(|fired| watch.set_at < fired.zxid && fired.zxid <= globals.last_zxid)
        };
        let session = sessions.get(record.session);
        let is_past = |tombstone: &WatchTombstone| {
            session.is_some_and(|session| tombstone.by.attachment <= session.attachment)
        };

        let is_empty = record.watches.is_empty() && record.tombstones.is_empty();
        let is_consistent = record.watches.iter().all(is_valid) && record.tombstones.iter().all(is_past);
        if session.is_none() || is_empty || !is_consistent {
            return Err(RestoreError::InvalidWatch(record.session, record.path));
        }

        let path = tree.find(&record.path).map_or(&record.path, |(path, _)| path);
        if !watches.restore(&record, path) {
            return Err(RestoreError::Duplicate(record_key(record)));
        }
    }
    Ok(watches)
}

fn record_key(record: WatchRecord) -> RecordKey {
    RecordKey::Watch(record.session, record.path)
}

/// Adds the next chunk to its deletion log.
pub(crate) fn restore_deletions(watches: &mut Watches, record: &DeletionsRecord) -> Result<(), RestoreError> {
    if !watches.deletions.restore(record) {
        return Err(RestoreError::InvalidDeletions(record.scope.clone(), record.number));
    }
    Ok(())
}

/// Adds the next transaction to the history. It shares the texts of paths and ACLs with the tree.
pub(crate) fn restore_transaction(
    globals: GlobalsRecord,
    tree: &mut Tree,
    history: &mut History,
    mut record: HistoryRecord,
) -> Result<(), RestoreError> {
    let zxid = record.zxid;
    if history.newest() == Some(zxid) {
        return Err(RestoreError::Duplicate(RecordKey::History(zxid)));
    }
    if zxid <= history.newest().unwrap_or(globals.pruned_to)
        || zxid > globals.last_zxid
        || record.changes.is_empty()
    {
        return Err(RestoreError::InvalidHistory(zxid));
    }

    for change in &mut record.changes {
        change.path = tree.share_path(&change.path);
        if let Some(acls) = &mut change.acls {
            acls.own = tree.intern_acl(&acls.own);
            acls.parent = tree.intern_acl(&acls.parent);
        }
    }

    history.restore(tree, record);
    Ok(())
}

/// Checks invariants that incomplete or mixed records may violate. `newest` is the newest
/// transaction that a znode refers to.
fn check_invariants(
    globals: GlobalsRecord,
    newest: Zxid,
    tree: &Tree,
    sessions: &Sessions,
) -> Result<(), RestoreError> {
    for path in RESERVED {
        if tree.get(path).is_none() {
            let path = ZnodePath::parse(path).unwrap_or_else(|_| ZnodePath::root());
            return Err(RestoreError::Missing(RecordKey::Znode(path)));
        }
    }

    if newest > globals.last_zxid {
        let newer_znodes =
            tree.iter().filter(|(_, znode)| znode.newest_zxid() > globals.last_zxid).map(|(path, _)| path);
        return Err(RestoreError::NewerThanState(
            newer_znodes.min().cloned().unwrap_or_else(ZnodePath::root),
        ));
    }

    for owner in tree.ephemeral_owners() {
        for path in tree.ephemerals(owner) {
            if sessions.get(owner).is_none() {
                return Err(RestoreError::MissingOwner { path: path.clone(), owner });
            }
            if tree.get(path).is_some_and(|znode| !znode.is_leaf()) {
                return Err(RestoreError::EphemeralParent(path.clone()));
            }
        }
    }
    Ok(())
}

/// The znode of a record, without its children.
pub(crate) fn from_record(tree: &mut Tree, record: ZnodeRecord) -> Znode {
    let acl = tree.intern_acl(&record.acl);
    let mut znode = Znode::new(record.path, record.data, acl, record.kind, record.czxid, record.ctime);
    znode.mzxid = record.mzxid;
    znode.mtime = record.mtime;
    znode.version = record.version;
    znode.set_child_changes(record.pzxid, record.children_created);
    znode.set_aversion(record.aversion);
    znode
}
