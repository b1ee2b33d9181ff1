//! Reads the deletions that a client has missed from the logs of its watches.

use proto::{EventKind, SessionId, ZnodePath, Zxid};

use super::recipient::FoundEvent;
use super::watched_paths::WatchedPaths;
use crate::Machine;
use crate::command::WatchKind;
use crate::deletion_log::{DeletionLog, DeletionScope};
use crate::event_id::EventId;

/// A watch has missed a deletion that is no longer known, so its client cannot get a correct view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeletionForgotten;

/// A cursor over the deletions in a range of zxids. It reads one log after the other.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct LoggedDeletions {
    session: SessionId,
    /// The logs that are left, each with the place of its next deletion. The last is being read.
    logs: Vec<(DeletionScope, EventId)>,
    /// The last transaction of the range.
    until: Zxid,
    /// The buffer in which a path is unpacked.
    path: String,
}

impl LoggedDeletions {
    pub(super) fn new(
        machine: &Machine,
        session: SessionId,
        watches: &WatchedPaths,
        (since, until): (Zxid, Zxid),
    ) -> Self {
        let kinds =
            [(WatchKind::Persistent, &watches.persistent), (WatchKind::Recursive, &watches.recursive)];
        let watched = kinds.into_iter().flat_map(|(kind, paths)| {
            paths.iter().map(move |(path, watched_since)| {
                (DeletionScope::Watched(path.clone(), kind), since.max(*watched_since))
            })
        });

        let scopes = watched.chain([(DeletionScope::Imported, since)]);
        let existing =
            scopes.filter(|(scope, since)| *since < until && machine.watches.deletions.log(scope).is_some());
        let mut logs: Vec<_> = existing.map(|(scope, since)| (scope, EventId::first_after(since))).collect();

        // The imported log is the oldest, so it is read first.
        logs.sort_unstable_by(|one, other| other.cmp(one));
        Self { session, logs, until, path: String::new() }
    }

    pub(super) const fn is_finished(&self) -> bool {
        self.logs.is_empty()
    }

    /// Reads one deletion, and returns it with its zxid if the client is to receive it.
    pub(super) fn step(
        &mut self,
        machine: &Machine,
        watches: &WatchedPaths,
    ) -> Result<Option<(Zxid, FoundEvent)>, DeletionForgotten> {
        let Some((scope, next)) = self.logs.last_mut() else { return Ok(None) };
        let log = machine.watches.deletions.log(scope);
        if let Some(forgotten) = log.map(DeletionLog::forgotten_to)
            && forgotten >= *next
            && was_watching(machine, self.session, scope, forgotten.zxid)
        {
            return Err(DeletionForgotten);
        }

        let deletion = log.and_then(|log| log.first_from(*next, &mut self.path));
        let Some(deletion) = deletion.filter(|deletion| deletion.id.zxid <= self.until) else {
            self.logs.pop();
            return Ok(None);
        };
        *next = deletion.id.successor();

        // If several watches cover a deletion, it is taken from the log of the outermost one.
        let zxid = deletion.id.zxid;
        let is_covered = |path| watches.covers_recursively(zxid, path);
        let is_due = match scope {
            DeletionScope::Imported => watches.covers(zxid, EventKind::Deleted, deletion.path),
            DeletionScope::Watched(root, WatchKind::Recursive) => !root.parent().is_some_and(is_covered),
            DeletionScope::Watched(path, _) => !is_covered(path),
        };

        let path = ZnodePath::parse(deletion.path).ok().filter(|_| is_due);
        let event =
            |path| FoundEvent { id: None, kind: EventKind::Deleted, path, acl: deletion.acl.cloned() };
        Ok(path.map(|path| (zxid, event(path))))
    }
}

/// Whether the session had the watch of this log before `zxid`. Only that proves a loss. A session
/// that comes from ZooKeeper lists watches with older zxids, but they are new here.
fn was_watching(machine: &Machine, session: SessionId, scope: &DeletionScope, zxid: Zxid) -> bool {
    let DeletionScope::Watched(path, kind) = scope else { return false };
    machine.watches.armed(session, path, *kind).is_some_and(|watch| watch.set_at < zxid)
}
