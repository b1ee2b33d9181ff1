//! Joins the replays of missed events with the table of live watches.
//!
//! A *replay* reads from the history the events that a client has missed. Here that happens after a
//! snapshot, which skips transactions while clients stay connected. For each connection:
//!
//! 1. List its watches as they were in the old state.
//! 2. Search the new state for their events.
//! 3. Keep only the watches that still wait.
//! 4. Put the replay into the *mailbox*, the connection's queue of replies.

use machine::{DeliveredEvents, EventSearch, Machine, Recipient, WatchKind};
use proto::Text;
use proto::request::SetWatches;

use super::{State, WatchManager, Watcher, WatcherState};
use crate::session::mailbox::{Delivery, WatcherId};
use crate::watch::table::{Kind, Table};
use node_telemetry::metrics::CatchUpCause;

impl WatchManager {
    /// Sends the events that a snapshot skipped, and keeps the watches that they did not trigger.
    /// The caller holds the write lock on the replica.
    pub(crate) fn snapshot_installed(&self, old: &Machine, new: &Machine) {
        let State { table, watchers, .. } = &mut *self.state.lock();
        for (id, watcher) in (0..).zip(watchers) {
            let Some(watcher) = watcher else { continue };

            // The connection is treated as a client that reconnects and lists its watches.
            let before = watches_of(table, id, old);
            let mut delivered = DeliveredEvents::default();
            let mut search = EventSearch::new(new, watcher.recipient(), &mut delivered);
            let waiting = search.add_listed(&before, old.last_zxid());

            for (kind, paths) in WatchKind::lists(&before) {
                for path in paths {
                    table.remove(id, path, kind.into());
                }
            }
            for (kind, paths) in WatchKind::lists(&waiting) {
                for path in paths {
                    table.add(id, path, kind.into());
                }
            }

            watcher.mailbox.push_all(Delivery::missed_events(search.finish(), CatchUpCause::Snapshot));
        }
    }
}

impl Watcher {
    /// Describes the client for a search of its missed events.
    pub(crate) fn recipient(&self) -> Recipient {
        self.manager.state.lock().watcher(self.id).recipient()
    }
}

impl WatcherState {
    fn recipient(&self) -> Recipient {
        Recipient {
            session: self.session,
            address: self.address.clone(),
            identities: self.identities.clone(),
            identities_before: None,
        }
    }
}

/// Lists the watches of one connection, as its client would list them after a reconnect.
fn watches_of(table: &Table, id: WatcherId, machine: &Machine) -> SetWatches {
    let mut watches = SetWatches { relative_zxid: machine.last_zxid(), ..SetWatches::default() };
    for (path, kind) in table.watches_of(id) {
        let list = match kind {
            // A data watch that has not been triggered waits for a change of the znode, or for its
            // creation.
            Kind::Data if machine.contains(path) => &mut watches.data,
            Kind::Data => &mut watches.exist,
            Kind::Child => &mut watches.child,
            Kind::Persistent => &mut watches.persistent,
            Kind::Recursive => &mut watches.recursive,
        };
        list.push(Text::from(path));
    }
    watches
}
