//! Merges the queues of one connection's persistent watches into one order, without duplicates.
//!
//! A *place* is a position in the order of all events, given as an [`EventId`]. The reader keeps
//! its own place, and a heap with a *cursor* for each queue that may have unread events. It takes
//! the earliest cursor, and reads that queue up to where the next cursor begins. At the end of a
//! queue it gives up the cursor and is *idle* there, until the dispatcher returns one for a new
//! event. [`crate::events`] has the overview.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::Range;
use std::sync::Arc;
use std::task::Waker;

use hashbrown::HashMap;
use machine::{EventId, WatchEvent};
use proto::{EventKind, Id, Zxid};
use runtime::random::Hashing;

use super::dispatcher::{Cursor, NewCursors, ReaderId};
use super::queues::{Chunk, Found};
use super::{EventQueues, Subscription, WatchedPath};

/// A cursor at this place is read next.
const BEFORE_ALL_EVENTS: EventId = EventId { zxid: Zxid::ZERO, ordinal: 0, kind: EventKind::Created };

/// A queue has dropped the next events of a reader.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct EventsDropped;

/// A change that takes effect between two transactions.
#[derive(Debug, PartialEq)]
pub enum ReaderUpdate {
    /// The client has set a persistent watch.
    Subscribe(Subscription),
    /// The client has removed a persistent watch.
    Unsubscribe(WatchedPath),
    /// The client has logged in, and has these identities now.
    Identities(Arc<[Id]>),
}

/// Consecutive events of one queue.
pub(crate) struct EventBatch {
    chunk: Arc<Chunk>,
    range: Range<usize>,
}

impl EventBatch {
    /// Passes each event with the hash of its path to `send`, for as long as that returns `true`.
    pub(crate) fn send_while(&self, mut send: impl FnMut(WatchEvent<'_>, u32) -> bool) {
        let Chunk { events, path_hashes } = &*self.chunk;
        let mut path = String::new();
        self.range.clone().all(|index| send(events.get(index, &mut path), path_hashes[index]));
    }
}

/// The place of one connection in the order of all events.
///
/// Invariant: each subscribed queue has a cursor here, or on its way here, or the reader is idle
/// in it.
#[derive(Debug)]
pub(crate) struct EventReader {
    /// All events before this place are sent.
    next: EventId,
    /// The identities of the client at that place.
    identities: Arc<[Id]>,
    /// `None` until the client sets a persistent watch.
    watches: Option<Box<PersistentWatches>>,
    queues: Arc<EventQueues>,
    waker: Waker,
}

#[derive(Debug)]
struct PersistentWatches {
    /// The reader's id at the dispatcher.
    id: ReaderId,
    /// Those of persistent watches at index 0, and those of recursive ones at index 1.
    subscriptions: [HashMap<Arc<str>, Subscription, Hashing>; 2],
    /// The queues that may have unread events, the earliest first.
    cursors: BinaryHeap<Reverse<Cursor>>,
    /// Where the dispatcher leaves further cursors.
    new_cursors: Arc<NewCursors>,
}

impl EventReader {
    /// Creates the reader of a connection without watches, whose task `waker` wakes.
    pub(crate) fn new(queues: Arc<EventQueues>, identities: Arc<[Id]>, waker: Waker) -> Self {
        Self { next: EventId::first_after(Zxid::ZERO), identities, watches: None, queues, waker }
    }

    /// The identities that decide whether the client may receive its next event.
    pub(crate) fn identities(&self) -> Arc<[Id]> {
        self.identities.clone()
    }

    /// Whether the connection has ever had a persistent watch.
    pub(crate) const fn has_subscribed(&self) -> bool {
        self.watches.is_some()
    }

    /// Whether some queue may have events to read.
    pub(crate) fn has_cursors(&self) -> bool {
        self.watches.as_ref().is_some_and(|watches| !watches.cursors.is_empty())
    }

    /// The place before which it has passed all events.
    pub(crate) const fn place(&self) -> EventId {
        self.next
    }

    /// Whether the reader has passed this event. An event may reach it through several watches.
    pub(crate) fn has_passed(&self, id: EventId) -> bool {
        id < self.next
    }

    /// The transaction up to which it has passed all events, if it has passed no later one.
    pub(crate) fn complete_zxid(&self) -> Option<Zxid> {
        let previous = Zxid::new(self.next.zxid.get() - 1);
        (self.next == EventId::first_after(previous)).then_some(previous)
    }

    /// Records that all events before `end` are sent.
    pub(crate) fn advance_to(&mut self, end: EventId) {
        self.next = self.next.max(end);
    }

    /// Applies an update. All events before it must have been sent.
    pub(crate) fn update(&mut self, update: ReaderUpdate) {
        match update {
            ReaderUpdate::Subscribe(mut subscription) => {
                let watches = self.watches.get_or_insert_with(|| {
                    let (id, new_cursors) = self.queues.dispatcher.add_reader(self.waker.clone());
                    let (subscriptions, cursors) = Default::default();
                    Box::new(PersistentWatches { id, subscriptions, cursors, new_cursors })
                });

                let watched = subscription.watched.clone();
                subscription.reader = Some(watches.id);
                watches.subscriptions_of(&watched).insert(watched.path.clone(), subscription);
                watches.cursors.push(Reverse(Cursor { first: BEFORE_ALL_EVENTS, watched }));
            }
            ReaderUpdate::Unsubscribe(watched) => {
                if let Some(watches) = &mut self.watches {
                    watches.subscriptions_of(&watched).remove(&watched.path);
                }
            }
            ReaderUpdate::Identities(identities) => self.identities = identities,
        }
    }

    /// Collects the cursors for all events that are queued by now.
    pub(crate) fn collect_cursors(&mut self) {
        let Some(watches) = &mut self.watches else { return };
        self.queues.dispatcher.distribute();
        let new_cursors = std::mem::take(&mut *watches.new_cursors.cursors.lock());
        watches.cursors.extend(new_cursors.into_iter().map(Reverse));
    }

    /// The place after the newest queued event, unless the reader has nothing to read.
    pub(crate) fn end_of_queues(&mut self) -> Option<EventId> {
        self.collect_cursors();
        self.has_cursors().then(|| self.queues.end())
    }

    /// Returns the next events before `end`, if there are any. They must have been applied before
    /// the last [`Self::collect_cursors`]. The caller advances the reader past those that it sends.
    pub(crate) fn next_before(&mut self, end: EventId) -> Result<Option<EventBatch>, EventsDropped> {
        let Some(watches) = &mut self.watches else { return Ok(None) };

        while let Some(Cursor { watched, .. }) = watches.take_cursor_before(end) {
            // A removed watch can leave a cursor behind.
            let id = watches.id;
            let Some(subscription) = watches.subscriptions_of(&watched).get_mut(&watched.path) else {
                continue;
            };
            let chunk = match subscription.find(id, self.next) {
                Found::End => continue,
                Found::Chunk(chunk) => chunk,
                Found::Dropped => return Err(EventsDropped),
            };

            // The batch ends where another queue may have an event. If both have the same one, it
            // is sent from here.
            let other = watches.cursors.peek().map(|Reverse(other)| other.first.successor());
            let range = chunk.events.position(self.next)
                ..chunk.events.position(other.map_or(end, |other| other.min(end)));

            watches.cursors.push(Reverse(Cursor { first: chunk.events.id(range.start), watched }));
            if !range.is_empty() {
                return Ok(Some(EventBatch { chunk, range }));
            }
        }
        Ok(None)
    }
}

impl PersistentWatches {
    fn subscriptions_of(&mut self, watched: &WatchedPath) -> &mut HashMap<Arc<str>, Subscription, Hashing> {
        &mut self.subscriptions[usize::from(watched.is_recursive)]
    }

    /// Takes the first cursor, if it lies before `end`.
    fn take_cursor_before(&mut self, end: EventId) -> Option<Cursor> {
        while self.cursors.peek()?.0.first < end {
            let Reverse(cursor) = self.cursors.pop()?;
            let is_repeated = self.cursors.peek().is_some_and(|Reverse(next)| *next == cursor);
            if !is_repeated {
                return Some(cursor);
            }
        }
        None
    }
}

impl Drop for EventReader {
    fn drop(&mut self) {
        // The subscriptions end first, so that the next reader with this id is idle nowhere.
        if let Some(id) = self.watches.take().map(|watches| watches.id) {
            self.queues.dispatcher.remove_reader(id);
        }
    }
}
