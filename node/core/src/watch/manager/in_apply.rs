//! Sets and removes the watches of interleaved requests, and tells their connection.
//!
//! A request is *interleaved* if it stands between two writes of its connection. Apply answers it
//! right after the first write, so the connection learns of its watches through its mailbox.

use machine::WatchKind;
use parking_lot::MutexGuard;
use proto::request::WatcherType;
use proto::{Text, Zxid};

use super::{State, WatchManager};
use crate::session::mailbox::{Mailbox, WaitingReads, WatchNotice};
use crate::watch::kinds_of;

/// A connection's watches, for a caller that holds the write lock on the replica.
pub(crate) struct WatcherInApply<'a> {
    manager: &'a WatchManager,
    /// The interleaved requests, with the connection's id in the watch table.
    waiting: &'a WaitingReads,
    /// The connection's mailbox, which is told of each watch that is set or removed.
    mailbox: &'a Mailbox,
    /// The transaction after which the requests are answered.
    zxid: Zxid,
}

impl WatchManager {
    /// Returns the watches of the connection whose requests are answered at `zxid`.
    pub(crate) const fn in_apply<'a>(
        &'a self,
        waiting: &'a WaitingReads,
        mailbox: &'a Mailbox,
        zxid: Zxid,
    ) -> WatcherInApply<'a> {
        WatcherInApply { manager: self, waiting, mailbox, zxid }
    }
}

impl WatcherInApply<'_> {
    /// Sets a watch.
    pub(crate) fn set(&self, path: &Text, kind: WatchKind) {
        let Some(mut state) = self.lock() else { return };
        self.manager.metrics.watches.armed_of(kind).inc();
        if self.manager.edit(&mut state, self.waiting.watcher, |watches| watches.add(path, kind)) {
            self.mailbox.notify(WatchNotice::Set(path.clone(), kind, self.zxid));
        }
    }

    /// Returns whether the connection has such a watch, and removes it if `remove` is set.
    pub(crate) fn find(&self, path: &Text, watcher_type: WatcherType, remove: bool) -> bool {
        let Some(mut state) = self.lock() else { return false };
        let id = self.waiting.watcher;
        let kinds = kinds_of(watcher_type);
        let is_found = kinds.iter().any(|kind| state.table.has(id, path, (*kind).into()));
        if remove {
            self.remove(&mut state, path, kinds);
        }
        is_found
    }

    /// Removes the connection's watches of these kinds, and tells the connection.
    fn remove(&self, state: &mut State, path: &Text, kinds: &[WatchKind]) {
        for &kind in kinds {
            let is_removed =
                self.manager.edit(state, self.waiting.watcher, |watches| watches.remove(path, kind));
            // After a reconnect, the earlier member may still replicate a watch that is not here.
            if is_removed || self.waiting.has_reconnected {
                self.mailbox.notify(WatchNotice::Removed(path.clone(), kind, self.zxid));
            }
            if is_removed && matches!(kind, WatchKind::Persistent | WatchKind::Recursive) {
                self.mailbox.notify(WatchNotice::PersistentEnded);
            }
        }
    }

    /// `None` if the connection has ended. Another one may have its id by now.
    fn lock(&self) -> Option<MutexGuard<'_, State>> {
        let state = self.manager.state.lock();
        let watcher = state.watchers[self.waiting.watcher as usize].as_ref()?;
        let is_same_connection = std::ptr::eq(&raw const *watcher.mailbox, self.mailbox);
        is_same_connection.then_some(state)
    }
}
