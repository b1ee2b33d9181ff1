//! Finds the deletion of a watched znode at the feature levels that have no deletion logs.
//!
//! A missing znode may never have existed, so a deletion needs a witness. At level 3, that is the
//! replicated watch. Lower levels have none, and prefer a spurious event to a lost one.

use proto::path::ancestors;
use proto::{SessionId, ZnodePath, Zxid};

use crate::Machine;
use crate::command::WatchKind;
use crate::level::OldDeletions;

/// What is known about the deletions of a znode that the history lacks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NotedDeletion {
    /// The znode counts as deleted at this zxid.
    At(Zxid),
    /// The znode was certainly not deleted.
    None,
    /// Nothing proves a deletion, and nothing rules it out.
    Unknown,
}

/// Looks for evidence that `path` was deleted in the gap after `since`, or that it was not.
pub(super) fn noted_deletion(
    machine: &Machine,
    session: SessionId,
    path: &ZnodePath,
    (since, until): (Zxid, Zxid),
) -> NotedDeletion {
    let kinds = [WatchKind::Persistent, WatchKind::Recursive].into_iter();
    let mut watches = kinds.filter_map(|kind| machine.watches.armed(session, path, kind));
    if let Some(last) = watches.clone().filter_map(|watch| watch.missed_deletion).max()
        && last > since
    {
        return NotedDeletion::At(last);
    }

    // Each of these two witnesses would have shown a deletion.
    let has_notes = machine.features().old_deletions == OldDeletions::NotedAtWatches;
    let was_watched = has_notes && watches.any(|watch| watch.set_at <= since);
    let ancestor = ancestors(path).find_map(|ancestor| machine.tree.get(ancestor));
    if was_watched || ancestor.is_some_and(|ancestor| ancestor.pzxid() <= since) {
        return NotedDeletion::None;
    }

    // All clients of a migrated ensemble come from an earlier epoch, and have missed little.
    let is_presumed = !has_notes
        && since.epoch() == until.epoch()
        && machine.history.was_missing_at(&machine.tree, path, until);
    if is_presumed { NotedDeletion::At(until) } else { NotedDeletion::Unknown }
}
