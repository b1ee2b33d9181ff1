//! Joins the changes in the history and in the archive with their authors.
use std::collections::BTreeMap;

use machine::{ChangeKind, FoundChange, HistoryCursor};
use node_telemetry::recorder::Recorder;
use node_telemetry::recorder::archive::{RareChange, Record};
use node_telemetry::recorder::authors::{Author, Transaction};
use proto::limits::{ITEMS_PER_LOCK_MAX, PAGE_ROWS, PAGE_ROWS_MAX};
use proto::{SessionId, ZnodePath, Zxid};
use serde::{Deserialize, Serialize};

use crate::answer::{Answer, Cell, Conclusion, Link};
use crate::inquiry::Replica;
use crate::inspect::Question;
use crate::{Inquiry, Parameters, Rejection};

/// What members know about some transactions and a path. Any of it may be missing.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct KnownAuthors {
    transactions: Vec<Transaction>,
    /// The deletions (`true`) and ACL changes of the path.
    pub(super) rare_changes: Vec<(Transaction, bool)>,
    /// Those of its descendants, and the deletions of its ancestors.
    #[serde(default)]
    pub(super) around: Vec<RareChange>,
}

/// One row of a list of changes.
struct ChangeRow {
    zxid: Zxid,
    path: ZnodePath,
    kind: &'static str,
    transaction: Option<Transaction>,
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
        let own = search(&|it| it.path == *path).into_iter();
        let own = own.map(|it| (Transaction { at: it.at, author: Some(it.author) }, it.is_deletion));
        let around = [
            search(&|it| is_below(&it.path, path)),
            search(&|it| it.is_deletion && is_below(path, &it.path)),
        ];
        Self { transactions, rare_changes: own.collect(), around: around.concat() }
    }

    /// Asks all members, because this one may have restarted since.
    pub(crate) fn gather(ask: &mut Inquiry<'_>, zxids: Vec<Zxid>, path: Option<ZnodePath>) -> Self {
        Self::join(ask.gather(&Question::Authors { zxids, path }).into_values())
    }

    /// Joins what several members know.
    pub(crate) fn join(members: impl IntoIterator<Item = Self>) -> Self {
        let mut all = Self::default();
        for known in members {
            let archived =
                known.around.iter().map(|it| Transaction { at: it.at, author: Some(it.author.clone()) });
            all.transactions.extend(known.transactions.into_iter().chain(archived));
            all.rare_changes.extend(known.rare_changes);
            all.around.extend(known.around);
        }
        all
    }

    /// The best record of a transaction.
    pub(crate) fn get(&self, zxid: Zxid) -> Option<&Transaction> {
        let all = self.transactions.iter().chain(self.rare_changes.iter().map(|(it, _)| it));
        all.filter(|it| it.at.zxid == zxid).max_by_key(|it| it.author.is_some())
    }

    /// The last known deletion of the path.
    pub(crate) fn last_deletion(&self) -> Option<node_telemetry::recorder::Moment> {
        self.rare_changes.iter().filter(|(_, is_deletion)| *is_deletion).map(|(it, _)| it.at).max()
    }
}

/// Whether a path is that of a descendant of `root`.
pub(super) fn is_below(path: &str, root: &str) -> bool {
    path.strip_prefix(root.trim_end_matches('/')).is_some_and(|rest| rest.len() > 1 && rest.starts_with('/'))
}

/// Visits the changes of `root` and its descendants up to a zxid, newest first, until `visit`
/// returns false. The history has at most `HISTORY_CHANGES_MAX`, which bounds the search.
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
        cursor = found.into_iter().all(&mut visit).then_some(next).flatten();
    }
}

/// Adds the changes of a path, or with the parameter `recursive` those of its subtree.
pub(super) fn add_changes(
    ask: &mut Inquiry<'_>,
    answer: &mut Answer,
    path: &ZnodePath,
    given: &Parameters,
) -> Result<(), Rejection> {
    let is_recursive = given.flag("recursive")?;
    if is_recursive {
        super::require_readable(ask, path)?;
    }
    let rows = find_changes(ask, answer, path, given, is_recursive)?;
    add_table(answer, rows, is_recursive);
    Ok(())
}

/// Shows the changes of one transaction.
pub(crate) fn transaction(ask: &mut Inquiry<'_>, zxid: Zxid) -> Answer {
    let known = KnownAuthors::gather(ask, vec![zxid], None);
    let mut rows = Vec::new();
    search_history(ask, "/", Some(zxid), |change| {
        rows.extend((change.zxid == zxid).then(|| ChangeRow::new(&change, &known)));
        change.zxid == zxid && rows.len() < PAGE_ROWS_MAX
    });
    ask.is_partial |= rows.len() == PAGE_ROWS_MAX;
    let mut answer = Answer::new(format!("Transaction {zxid}"), &[]);
    let reason = "this transaction changed no znode, or it is older than the history";
    answer.conclusion = rows.is_empty().then(|| Conclusion::unknown(reason));
    add_table(&mut answer, rows, true);
    answer
}

/// The words that follow "was deleted", and the session that they name.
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

/// One page of changes, newest first. Sets the link to the next page.
fn find_changes(
    ask: &mut Inquiry<'_>,
    answer: &mut Answer,
    path: &ZnodePath,
    given: &Parameters,
    is_recursive: bool,
) -> Result<Vec<ChangeRow>, Rejection> {
    let limit = if given.get("limit").is_some() { given.limit()? } else { 20 };
    let until = given.zxid("after")?.map(|after| Zxid::new(after.get().saturating_sub(1)));
    let mut found = Vec::new();
    search_history(ask, path, until, |change| {
        found.extend(Some(change).filter(|change| is_recursive || change.path == *path));
        found.len() <= limit
    });
    let known = KnownAuthors::gather(ask, found.iter().map(|it| it.zxid).collect(), Some(path.clone()));
    let mut rows: Vec<ChangeRow> = found.iter().map(|change| ChangeRow::new(change, &known)).collect();
    let own = known.rare_changes.iter().map(|(it, is_deletion)| (path, it.clone(), *is_deletion));
    let below = known.around.iter().filter(|it| is_recursive && is_below(&it.path, path));
    let below = below
        .map(|it| (&it.path, Transaction { at: it.at, author: Some(it.author.clone()) }, it.is_deletion));
    let rare: BTreeMap<_, _> = own.chain(below).map(|rare| ((rare.1.at.zxid, rare.0), rare)).collect();
    for ((zxid, _), (path, transaction, is_deletion)) in rare {
        if until.is_none_or(|until| zxid <= until)
            && !found.iter().any(|it| it.zxid == zxid && it.path == *path)
        {
            let kind = if is_deletion { "deleted" } else { "acl-changed" };
            rows.push(ChangeRow { zxid, path: path.clone(), kind, transaction: Some(transaction) });
        }
    }
    rows.sort_by_key(|row| std::cmp::Reverse(row.zxid));
    if rows.len() > limit {
        let last = rows[limit - 1].zxid;
        // The next page begins with another transaction.
        ask.is_partial |= rows[limit].zxid == last;
        rows.truncate(limit);
        answer.next =
            Some(Link::to("changes").with("path", path).keeping(given, &["recursive"]).with("after", last));
    }
    Ok(rows)
}

fn add_table(answer: &mut Answer, rows: Vec<ChangeRow>, has_paths: bool) {
    let rows = rows.into_iter().map(|ChangeRow { zxid, path, kind, transaction }| {
        let time = transaction.as_ref().map(|it| Cell::Time(it.at.time)).into();
        let (session, address, by) = match transaction.and_then(|it| it.author) {
            Some(Author::Client { session, address, users }) => (Some(session), Some(address), users),
            Some(Author::SessionEnd { session, address, is_expiry }) => (
                Some(session),
                Some(address),
                if is_expiry { "(session expired)" } else { "(session closed)" }.to_owned(),
            ),
            Some(Author::Cleanup | Author::Reconfiguration) => (None, None, "(the leader)".to_owned()),
            None => (None, None, String::new()),
        };
        let question = Cell::Link(
            "explain".to_owned(),
            Link::to("explain/event").with("path", &path).with("zxid", zxid),
        );
        let mut row = vec![time, Cell::Zxid(zxid), Cell::text(kind)];
        row.extend(has_paths.then(|| Cell::Path(path.to_string())));
        row.extend([
            session.map(Cell::Session).into(),
            address.map(Cell::Address).into(),
            Cell::text(by),
            question,
        ]);
        row
    });
    let columns = ["time", "zxid", "kind", "path", "session", "address", "user", ""];
    let columns: Vec<_> = columns.into_iter().filter(|column| has_paths || *column != "path").collect();
    answer.add_table("changes", &columns, rows.collect());
}

impl ChangeRow {
    fn new(change: &FoundChange, known: &KnownAuthors) -> Self {
        let kind = match change.kind {
            ChangeKind::Created => "created",
            ChangeKind::Deleted => "deleted",
            ChangeKind::DataChanged => "data-changed",
        };
        Self {
            zxid: change.zxid,
            path: change.path.clone(),
            kind,
            transaction: known.get(change.zxid).cloned(),
        }
    }
}
