//! Predicts whether commands take long to apply.
//!
//! A small command can have a large effect: the end of a session deletes all its ephemeral znodes.
//! So this counts the *items* that commands touch, that is znodes and watches. Commands with too
//! many items are *bulk* commands, and are applied on a separate thread. The prediction affects no
//! outcome, so it may differ between members, and it may overestimate.
//!
//! Handing every apply to a separate thread would need no prediction, but would cost two more
//! wake-ups for each write.

use proto::request::{KeeperWrite, Write};
use proto::{SessionId, limits, path};

use crate::quota::QUOTAS;
use crate::{Action, Command, Machine};

/// The smallest count that exceeds the limit.
const BULK: usize = limits::APPLY_BULK_ITEMS + 1;

impl Machine {
    /// Tells whether applying `commands` may touch more than [`limits::APPLY_BULK_ITEMS`] znodes
    /// and watches. Counting stops at that limit.
    pub fn is_bulk(&self, commands: &[Command]) -> bool {
        capped_sum(commands.iter().map(|command| self.items_of_action(&command.action))) == BULK
    }

    /// Counts the watches and ephemeral znodes of a session, up to [`limits::ENDING_ITEMS_MAX`].
    pub fn items_of_session(&self, session: SessionId) -> usize {
        (self.watches.count_of(session) + self.tree.ephemerals_count_of(session))
            .min(limits::ENDING_ITEMS_MAX)
    }

    fn items_of_action(&self, action: &Action) -> usize {
        match action {
            Action::Write { session, operation, .. } => {
                operation.write.as_ref().map_or(0, |write| self.items_of_write(*session, write))
            }
            Action::ExpireSession { session, .. } => self.items_of_session_end(*session),
            Action::ExpireZnode { path, .. } => self.items_of_change(path),
            Action::UpdateWatches { session, changes, .. } => {
                changes.len() + self.watches.fired_count_of(*session)
            }
            Action::ConfirmEvents { received, sent, .. } => received.len() + sent.len(),
            // A new level may go through all sessions and their watches.
            Action::RaiseFeatureLevel { .. } => BULK,
            Action::Open { .. }
            | Action::Attach { .. }
            | Action::FinishReconfig { .. }
            | Action::SetMemberList { .. }
            | Action::SetClusterId { .. } => 0,
        }
    }

    fn items_of_write(&self, session: SessionId, write: &Write) -> usize {
        match write {
            Write::Create(create) | Write::Keeper(KeeperWrite::CreateIfNotExists(create)) => {
                self.items_of_change(&create.path)
            }
            Write::Delete { path, .. } | Write::SetData { path, .. } => self.items_of_change(path),
            Write::Multi(writes) => {
                capped_sum(writes.iter().map(|write| self.items_of_write(session, write)))
            }
            Write::RaiseCounters(all) => all.len(),
            Write::CloseSession => self.items_of_session_end(session),
            // Only a walk through the subtree could count its watches.
            Write::Keeper(KeeperWrite::RemoveRecursive { path, .. }) => {
                if self.tree.descendants(path) > 0 {
                    BULK
                } else {
                    self.items_of_change(path)
                }
            }
            Write::SetAcl { .. } | Write::Check { .. } | Write::Reconfig(_) | Write::Keeper(_) => 1,
        }
    }

    fn items_of_session_end(&self, session: SessionId) -> usize {
        let ephemerals = self.tree.ephemerals(session).map(|path| self.items_of_change(path));
        self.watches.count_of(session) + capped_sum(ephemerals)
    }

    /// Counts the znode, its ancestors, and the one-shot watches that a change fires. `path` is not
    /// validated yet.
    fn items_of_change(&self, path: &str) -> usize {
        // A change of a quota counts the znodes below the path that it limits.
        if path.starts_with(QUOTAS) {
            return self.tree.len();
        }
        // Hashing every ancestor of a long path takes quadratic time.
        if path.len() > limits::APPLY_BULK_PATH_BYTES {
            return BULK;
        }
        if self.watches.is_empty() {
            return 1;
        }

        let parent = path::ancestors(path).next();
        1 + path::ancestors(path).count() + self.watches.waiting_for_change(path, parent)
    }
}

/// The sum of `items`, or [`BULK`] as soon as it reaches that.
fn capped_sum(mut items: impl Iterator<Item = usize>) -> usize {
    items.try_fold(0, |sum, item| Some(sum + item).filter(|sum| *sum < BULK)).unwrap_or(BULK)
}
