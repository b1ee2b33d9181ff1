//! Fires the watches of this member's clients, and replicates them to all members.
//!
//! ZooKeeper keeps a watch only on the server that the client is connected to, and can lose events
//! when the client reconnects. Corral keeps each watch in two tables:
//!
//! * The *local table* is here. It fires the watches of the connected clients at each apply. It is
//!   in memory only, and its entries disappear with their connection.
//! * The *replicated table* is part of the state in `machine`, equal on all members. It sends
//!   nothing. From it, any member can compute the events that a reconnecting client has missed.
//!
//! [`table`] is the local table, indexed by path and by connection. [`WatchManager`] owns it behind
//! one lock, keeps it within its [`memory`], and turns changes into events. Each connection has a
//! [`Watcher`], its handle for that table, and a [`WatchReplicator`], which collects what the
//! replicated table must learn.
//!
//! # One watch
//!
//! 1. A client calls `getData("/a", watch)`. Under one read lock on the replica, the connection
//!    reads the znode, registers the watch ([`Watcher::register`]) and queues the reply. So no
//!    change can come between the read and the watch.
//! 2. The connection records the watch with the zxid of the reply ([`WatchReplicator::record`]),
//!    and proposes it in a [`WatchUpdate`], at its [`pace`]. The reply does not wait for the
//!    update, but the reply to the client's next write does.
//! 3. Another client sets the data of `/a`. While the replica is still locked for that write,
//!    [`crate::apply_listener`] calls [`WatchManager::trigger`].
//! 4. The event is encoded once. The table drops the one-shot watches of `/a`, and the event enters
//!    the mailboxes of their connections. For persistent watches of `/a`, and recursive ones above
//!    it, the event enters their [queues](crate::events). Each connection sends it if its client
//!    may read the znode.
//! 5. If the connection breaks before the event arrives, the replicated table still has the watch.
//!    The member to which the client reconnects sends the event (`client/catch_up`).
//!
//! # Other cases
//!
//! * The reply to `addWatch` waits for its update, because some libraries never list a persistent
//!   watch again.
//! * `removeWatches` has the opposite order: the update is applied first, and then the local table
//!   changes and the client gets its reply. So a removed watch cannot return after a reconnect.
//! * A snapshot replaces the state without applying its changes one by one.
//!   [`WatchManager::snapshot_installed`] computes their events as for a reconnect.
//! * A watch may be replicated only after its client has moved. [`sent_events`] keeps such a late
//!   watch from repeating the events of the new connection.
//! * [`idle_watchers`] keeps clients without events within the history.
//! * [`sent_deletions`] keeps a busy watcher from expiring for deletions that it has received.
//! * A read-only session exists on this member only, so its watches are not replicated.

mod idle_watchers;
mod kinds;
mod manager;
mod memory;
mod pace;
mod replicate;
mod sent_deletions;
mod sent_events;
mod table;

pub(crate) use idle_watchers::IdleWatchers;
pub(crate) use kinds::{kinds_of, requested_watch, watch_of};
pub(crate) use manager::{WatchManager, Watcher};
pub(crate) use memory::WatchMemory;
pub(crate) use pace::UpdatePace;
pub(crate) use replicate::{WATCHES_LEFT_OUT, WatchReplicator, WatchUpdate};
pub(crate) use sent_deletions::SentDeletions;
