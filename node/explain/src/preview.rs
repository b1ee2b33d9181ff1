//! Previews the effects of deleting a znode or ending a session, before an operator confirms.
use std::collections::BTreeSet;

use proto::limits::PAGE_ROWS;
use proto::{EventKind, Permissions, SessionId, ZnodePath};

use crate::answer::{Answer, Block, Cell, Conclusion, Form, Link, Tone, format};
use crate::event::current_watches;
use crate::inquiry::Inquiry;
use crate::parameters::Rejection;
use crate::tree;

/// Previews the deletion of a znode.
pub(super) fn deletion(inquiry: &mut Inquiry<'_>, path: &ZnodePath) -> Result<Answer, Rejection> {
    let stat = inquiry.read(|machine| machine.stat_at(path));
    let stat = stat.ok_or_else(|| Rejection::not_found(format!("{path} does not exist.")))?;
    let identities = inquiry.viewer.as_identities();
    let is_allowed =
        |parent| inquiry.read(|machine| machine.permits_all(parent, identities, Permissions::DELETE));
    if !path.parent().is_some_and(is_allowed) {
        return Err(Rejection::login_needed(
            403,
            format!("The ACL of its parent does not let you delete {path}."),
        ));
    }
    if stat.num_children > 0 {
        let text = format!("{path} has children, and the console deletes only a znode without any.");
        let conclusion =
            Conclusion::new("preview", Tone::Neutral, text).advise("`corral rm -r PATH` deletes a subtree.");
        return Ok(Answer { conclusion: Some(conclusion), ..Answer::about(path, &[]) });
    }

    let mut answer =
        preview(inquiry, &format!("Delete {path}"), std::slice::from_ref(path), tree::change_of(path, &stat));
    let [created, written] = [stat.ctime, stat.mtime].map(Cell::Time);
    answer.blocks.insert(
        0,
        Block::Fields {
            name: "znode",
            fields: vec![("ctime", created), ("mtime", written), ("version", Cell::count(stat.version))],
        },
    );
    Ok(answer)
}

/// Previews the end of a session.
pub(super) fn session_end(inquiry: &mut Inquiry<'_>, id: SessionId) -> Result<Answer, Rejection> {
    let paths = inquiry.read(|machine| {
        machine.session(id).map(|_| Vec::from_iter(machine.ephemerals_of(id).take(PAGE_ROWS).cloned()))
    });
    let paths = paths.ok_or_else(|| Rejection::not_found(format!("Session {id} has ended.")))?;
    inquiry.is_partial |= paths.len() == PAGE_ROWS;
    let mut answer =
        preview(inquiry, &format!("End session {id}"), &paths, Link::to(format!("sessions/{id}")));
    answer.add_table(
        "ephemerals",
        &["path"],
        paths.iter().map(|path| vec![Cell::Path(path.to_string())]).collect(),
    );
    Ok(answer)
}

/// Says whom the deletion of these znodes would notify, and who would get their locks. The button
/// that confirms it sends a request to `target`.
fn preview(inquiry: &mut Inquiry<'_>, title: &str, deleted: &[ZnodePath], target: Link) -> Answer {
    let mut answer = Answer::new(format!("{title}?"), &[]);

    let parents =
        BTreeSet::from_iter(deleted.iter().filter_map(|path| ZnodePath::parse(path.parent()?).ok()));
    // The lowest session id, so that no watcher is skipped.
    let first = SessionId::from_wire(i64::MIN);
    let fired_by = |event: EventKind, path| {
        current_watches(inquiry, path, first, PAGE_ROWS, |watch| {
            watch.fired.is_none() && watch.kind.reports(event)
        })
    };
    let own = deleted.iter().flat_map(|path| fired_by(EventKind::Deleted, path));
    let of_parents = parents.iter().flat_map(|path| fired_by(EventKind::ChildrenChanged, path));
    let watchers: Vec<_> = own.chain(of_parents).take(PAGE_ROWS).collect();
    inquiry.is_partial |= watchers.len() == PAGE_ROWS;

    let sessions = BTreeSet::from_iter(watchers.iter().map(|(id, _)| id)).len();
    let znodes = format::counted(deleted.len(), "znode");
    let sessions = format::counted(sessions, "session");
    let at_least = if inquiry.is_partial { "at least " } else { "" };
    let holders = parents
        .iter()
        .flat_map(|parent| tree::next_holders(inquiry, parent, |path, _| deleted.contains(path)));
    let text = format!("This deletes {at_least}{znodes}, and notifies {at_least}{sessions}.");
    answer.conclusion = Some(Conclusion::new("preview", Tone::Warning, text).because(holders));

    if let Some(path) = deleted.first() {
        tree::add_watcher_table(inquiry, &mut answer, path, &watchers);
    }

    let form = Form { method: "DELETE", target, fields: Vec::new(), button: title.to_owned() };
    answer.blocks.extend(inquiry.viewer.is_writer.then_some(Block::Form(form)));
    answer
}
