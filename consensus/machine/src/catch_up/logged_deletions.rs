//! Reads the deletions that a client has missed from the logs of its watches.
//!
//! A catch-up repeats every event that is not confirmed, so it may reach for deletions that a full
//! log has forgotten although the client has them. Only a proven loss may expire its session.
//!
//! The session records how far it was [sent](crate::Session::sent_until) deletions, but that is not
//! exact. The last ones before that position may have been lost with the connection, and a member
//! that was killed may have sent some more than it has reported. So a loss counts as proven if the
//! client was not sent the newer half of the log either. Neither error can then decide wrongly,
//! unless it is as large as half of the log.

use proto::{EventKind, SessionId, ZnodePath, Zxid};

use super::recipient::FoundEvent;
use super::watched_paths::WatchedPaths;
use crate::Machine;
use crate::command::WatchKind;
use crate::deletion_log::{DeletionLog, DeletionScope};
use crate::event_id::{ChangeId, EventId};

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
    /// Whether a log has forgotten deletions that the client was sent, but has not confirmed.
    pub(super) has_skipped_unconfirmed: bool,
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
        Self { session, logs, until, path: String::new(), has_skipped_unconfirmed: false }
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
        if let Some(log) = log
            && log.forgotten_to() >= *next
            && was_watching(machine, self.session, scope, log.forgotten_to().zxid)
        {
            if is_loss_proven(machine, self.session, log) {
                return Err(DeletionForgotten);
            }
            self.has_skipped_unconfirmed = true;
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

/// Whether a log that has forgotten some of the session's events proves that the client lacks them.
fn is_loss_proven(machine: &Machine, session: SessionId, log: &DeletionLog) -> bool {
    machine.session(session).is_none_or(|session| {
        session.confirmed() < log.forgotten_to().zxid
            && session.sent_until <= ChangeId::first_from(log.middle())
    })
}

/// Whether the session had the watch of this log before `zxid`. Only that proves a loss. A session
/// that comes from ZooKeeper lists watches with older zxids, but they are new here.
fn was_watching(machine: &Machine, session: SessionId, scope: &DeletionScope, zxid: Zxid) -> bool {
    let DeletionScope::Watched(path, kind) = scope else { return false };
    machine.watches.armed(session, path, *kind).is_some_and(|watch| watch.set_at < zxid)
}
