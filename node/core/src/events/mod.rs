//! Carries the events of persistent watches from apply to any number of connections.
//!
//! Apply holds the write lock on the replica. If it handed each event to each watcher, 10,000
//! watchers and a burst of writes would keep that lock for minutes. So apply stores an event
//! once, in the [queue](queues) of the watched path, and each connection reads the queues of its
//! watches at its own pace:
//!
//! ```text
//! apply ─▶ queue of /services ─┬─▶ reader ─▶ outbox of connection 1
//!            │ idle readers    └─▶ reader ─▶ outbox of connection 2
//!            ▼                       ▲
//!          dispatcher ── cursors ────┘
//! ```
//!
//! A [`reader`] has a *cursor* for each queue in which it has events to read. At the end of a queue
//! it gives up the cursor, and becomes *idle* there. The next event hands all idle readers to the
//! [`dispatcher`] in one step, which returns their cursors and wakes them a few at a time. So the
//! work of apply does not grow with the number of watchers, and the work of a connection does not
//! grow with its number of quiet watches.
//!
//! # Order
//!
//! Replies and the events of one-shot watches pass through the connection's mailbox. Each of them
//! has a place among the [`EventId`](machine::EventId)s, and the connection first sends the queued
//! events before that place. A new watch, a removed watch and a login pass through the mailbox too,
//! as a [`ReaderUpdate`]. So an event is checked against the watches, identities and ACL that
//! applied when it happened, however late it is sent.
//!
//! # Slow watchers
//!
//! Nothing waits for a reader. An event takes about 24 bytes, which are freed when its last reader
//! has passed it. All queues together have the [memory](crate::watch::WatchMemory) that the data
//! leaves free, and at that limit the largest queue drops its oldest events. A reader that still
//! needs those has its connection closed. Its client reconnects, and catches up like any other.

mod dispatcher;
mod event;
mod queues;
mod reader;
mod watcher_set;

pub(crate) use event::Event;
pub(crate) use queues::{EventQueues, Subscription, WatchedPath};
pub(crate) use reader::{EventReader, EventsDropped, ReaderUpdate};
pub(crate) use watcher_set::WatcherSet;

#[cfg(test)]
mod tests;
