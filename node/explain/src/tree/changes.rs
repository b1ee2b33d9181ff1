//! Lists the changes of znodes, together with who made them.
//!
//! Recent changes come from the *history*, the replicated list of changes. It has no authors, so
//! [`KnownAuthors`] collects them from the recorders of all members. Older deletions and ACL
//! changes, the *rare changes*, come from the members' archives.
use std::collections::BTreeMap;

use machine::{ChangeKind, FoundChange};
use node_telemetry::recorder::authors::{Author, Transaction};
use proto::limits::PAGE_ROWS_MAX;
use proto::{ZnodePath, Zxid};

use crate::access::require_readable;
use crate::answer::{Answer, Cell, Conclusion, Link};
use crate::history::{KnownAuthors, is_below, search_history};
use crate::inquiry::Inquiry;
use crate::parameters::{Parameters, Rejection};

/// One row of a list of changes.
struct ChangeRow {
    zxid: Zxid,
    path: ZnodePath,
    kind: &'static str,
    transaction: Option<Transaction>,
}

/// Adds the changes of a path, or with the parameter `recursive` those of its subtree.
pub(super) fn add_changes(
    inquiry: &mut Inquiry<'_>,
    answer: &mut Answer,
    path: &ZnodePath,
    parameters: &Parameters,
) -> Result<(), Rejection> {
    let is_recursive = parameters.flag("recursive")?;
    if is_recursive {
        require_readable(inquiry, path)?;
        if !inquiry.viewer.is_operator {
            return Err(Rejection::login_needed(
                403,
                "Only an administrator may list the changes below a znode.",
            ));
        }
    }
    let rows = find_changes(inquiry, answer, path, parameters, is_recursive)?;
    add_table(answer, rows, is_recursive);
    Ok(())
}

/// Shows the changes of one transaction.
pub(crate) fn transaction(inquiry: &mut Inquiry<'_>, zxid: Zxid) -> Answer {
    let known = KnownAuthors::gather(inquiry, vec![zxid], None);
    let mut rows = Vec::new();
    search_history(inquiry, "/", Some(zxid), |change| {
        if change.zxid == zxid {
            rows.push(ChangeRow::new(&change, &known));
        }
        change.zxid == zxid && rows.len() < PAGE_ROWS_MAX
    });
    inquiry.is_partial |= rows.len() == PAGE_ROWS_MAX;

    let mut answer = Answer::new(format!("Transaction {zxid}"), &[]);
    let reason = "this transaction changed no znode, or it is older than the history";
    answer.conclusion = rows.is_empty().then(|| Conclusion::unknown(reason));
    add_table(&mut answer, rows, true);
    answer
}

/// One page of changes, newest first. Sets the link to the next page.
fn find_changes(
    inquiry: &mut Inquiry<'_>,
    answer: &mut Answer,
    path: &ZnodePath,
    parameters: &Parameters,
    is_recursive: bool,
) -> Result<Vec<ChangeRow>, Rejection> {
    let limit = if parameters.get("limit").is_some() { parameters.limit()? } else { 20 };
    let until = parameters.zxid("after")?.map(|after| Zxid::new(after.get().saturating_sub(1)));

    let mut found = Vec::new();
    search_history(inquiry, path, until, |change| {
        if is_recursive || change.path == *path {
            found.push(change);
        }
        found.len() <= limit
    });

    let known =
        KnownAuthors::gather(inquiry, found.iter().map(|change| change.zxid).collect(), Some(path.clone()));
    let mut rows: Vec<ChangeRow> = found.iter().map(|change| ChangeRow::new(change, &known)).collect();

    // Add the archived deletions and ACL changes that the history does not have.
    for row in archived_rows(&known, path, is_recursive) {
        let is_on_page = until.is_none_or(|until| row.zxid <= until);
        let is_listed = found.iter().any(|change| change.zxid == row.zxid && change.path == row.path);
        if is_on_page && !is_listed {
            rows.push(row);
        }
    }

    rows.retain(|row| row.zxid > inquiry.hidden_until);
    rows.sort_by_key(|row| std::cmp::Reverse(row.zxid));
    if rows.len() > limit {
        let last = rows[limit - 1].zxid;
        // The next page starts with an earlier transaction, so the rest of this one is left out.
        inquiry.is_partial |= rows[limit].zxid == last;
        rows.truncate(limit);
        answer.next = Some(
            Link::to("changes").with("path", path).keeping(parameters, &["recursive"]).with("after", last),
        );
    }
    Ok(rows)
}

/// The archived deletions and ACL changes of a path, or of its subtree, oldest first.
fn archived_rows(known: &KnownAuthors, path: &ZnodePath, is_recursive: bool) -> Vec<ChangeRow> {
    // Several members may have archived the same change.
    let mut rows = BTreeMap::new();
    let mut add = |path: &ZnodePath, transaction: Transaction, is_deletion: bool| {
        let zxid = transaction.at.zxid;
        let kind = if is_deletion { "deleted" } else { "acl-changed" };
        let row = ChangeRow { zxid, path: path.clone(), kind, transaction: Some(transaction) };
        rows.insert((zxid, path.clone()), row);
    };

    for (transaction, is_deletion) in &known.rare_changes {
        add(path, transaction.clone(), *is_deletion);
    }
    if is_recursive {
        for change in known.around.iter().filter(|change| is_below(&change.path, path)) {
            let transaction = Transaction { at: change.at, author: Some(change.author.clone()) };
            add(&change.path, transaction, change.is_deletion);
        }
    }
    rows.into_values().collect()
}

/// Adds the table of changes. It has a column of paths only if `has_paths` is set.
fn add_table(answer: &mut Answer, rows: Vec<ChangeRow>, has_paths: bool) {
    let rows = rows.into_iter().map(|ChangeRow { zxid, path, kind, transaction }| {
        let time = transaction.as_ref().map(|transaction| Cell::Time(transaction.at.time)).into();
        let (session, address, by) = match transaction.and_then(|transaction| transaction.author) {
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
