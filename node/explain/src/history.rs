//! Searches the recent changes, and finds out who made them.
//!
//! The *history* is the replicated list of changes. It has no authors, so [`KnownAuthors`] collects
//! them from the recorders of all members, together with older deletions and ACL changes.
use machine::{FoundChange, HistoryCursor};
use node_telemetry::recorder::Recorder;
use node_telemetry::recorder::archive::{RareChange, Record};
use node_telemetry::recorder::authors::{Author, Transaction};
use proto::limits::{ITEMS_PER_LOCK_MAX, PAGE_ROWS};
use proto::{SessionId, ZnodePath, Zxid};
use serde::{Deserialize, Serialize};

use crate::inquiry::{Inquiry, Replica};
use crate::question::Question;

/// What the members have recorded about some transactions and a path. Any of it may be missing.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct KnownAuthors {
    /// The time and the author of each transaction that was asked for.
    transactions: Vec<Transaction>,
    /// The deletions (`true`) and ACL changes of the path.
    pub(crate) rare_changes: Vec<(Transaction, bool)>,
    /// The deletions and ACL changes of its descendants, and the deletions of its ancestors.
    pub(crate) around: Vec<RareChange>,
}

impl KnownAuthors {
    /// Looks up transactions, and the newest deletions and ACL changes at and around a path.
    pub(crate) fn of(recorder: &Recorder, zxids: &[Zxid], path: Option<&ZnodePath>) -> Self {
        let records = recorder.applied_records();
        let transactions = zxids.iter().filter_map(|zxid| records.authors.get(*zxid)).collect();
        drop(records);

        let Some(path) = path else { return Self { transactions, ..Self::default() } };
        let search = |is_wanted: &dyn Fn(&RareChange) -> bool| {
            recorder.archive.search(PAGE_ROWS, |record| match record {
                Record::Change(change) if is_wanted(change) => Some(change.clone()),
                _ => None,
            })
        };

        let own = search(&|change| change.path == *path).into_iter();
        let own = own
            .map(|change| (Transaction { at: change.at, author: Some(change.author) }, change.is_deletion));
        let around = [
            search(&|change| is_below(&change.path, path)),
            search(&|change| change.is_deletion && is_below(path, &change.path)),
        ];
        Self { transactions, rare_changes: own.collect(), around: around.concat() }
    }

    /// Asks all members, because this one may have lost its records in a restart.
    pub(crate) fn gather(inquiry: &mut Inquiry<'_>, zxids: Vec<Zxid>, path: Option<ZnodePath>) -> Self {
        Self::join(inquiry.gather(&Question::Authors { zxids, path }).into_values())
    }

    /// Merges what several members know.
    pub(crate) fn join(members: impl IntoIterator<Item = Self>) -> Self {
        let mut all = Self::default();
        for known in members {
            let archived = known
                .around
                .iter()
                .map(|change| Transaction { at: change.at, author: Some(change.author.clone()) });
            all.transactions.extend(known.transactions.into_iter().chain(archived));
            all.rare_changes.extend(known.rare_changes);
            all.around.extend(known.around);
        }
        all
    }

    /// The record of a transaction, preferring one that has the author.
    pub(crate) fn get(&self, zxid: Zxid) -> Option<&Transaction> {
        let all =
            self.transactions.iter().chain(self.rare_changes.iter().map(|(transaction, _)| transaction));
        all.filter(|transaction| transaction.at.zxid == zxid)
            .max_by_key(|transaction| transaction.author.is_some())
    }

    /// The last known deletion of the path.
    pub(crate) fn last_deletion(&self) -> Option<node_telemetry::recorder::Moment> {
        self.rare_changes
            .iter()
            .filter(|(_, is_deletion)| *is_deletion)
            .map(|(transaction, _)| transaction.at)
            .max()
    }
}

/// Whether `path` is a descendant of `root`.
pub(crate) fn is_below(path: &str, root: &str) -> bool {
    path != root && proto::path::is_within(path, root)
}

/// Visits the changes of `root` and its descendants up to a zxid, newest first, until `visit`
/// returns false. The history holds at most `HISTORY_CHANGES_MAX` changes, which bounds the search.
pub(crate) fn search_history(
    replica: &impl Replica,
    root: &str,
    until: Option<Zxid>,
    mut visit: impl FnMut(FoundChange) -> bool,
) {
    let mut cursor = Some(HistoryCursor::until(until.unwrap_or(Zxid::new(u64::MAX))));
    while let Some(from) = cursor {
        let (found, next) =
            replica.with_state(|machine| machine.search_history(root, from, ITEMS_PER_LOCK_MAX));
        let wants_more = found.into_iter().all(&mut visit);
        cursor = if wants_more { next } else { None };
    }
}

/// Returns the phrase that completes a sentence such as "/a was deleted …", and the session that it
/// mentions.
pub(crate) fn describe_author(author: &Author) -> (String, Option<SessionId>) {
    match author {
        Author::Client { session, address, users } => {
            let users = if users.is_empty() { String::new() } else { format!(" ({users})") };
            (format!("by session {session} from {address}{users}"), Some(*session))
        }
        Author::SessionEnd { session, address, is_expiry } => {
            let end = if *is_expiry { "expired" } else { "was closed" };
            (format!("because session {session} from {address} {end}"), Some(*session))
        }
        Author::Cleanup => ("by the leader, as an empty container or after its TTL".to_owned(), None),
        Author::Reconfiguration => ("by a reconfiguration".to_owned(), None),
    }
}
