//! Stores the events of each path with persistent watches, until its readers have sent them.
//!
//! A queue is a list of *chunks*, each with some consecutive events. A *reader* is a connection
//! that has subscribed to the queue, and it is *idle* there once it has read all events. A *place*
//! is a position in the order of all events, given as an [`EventId`]. A chunk is freed when its
//! last reader has passed it. If all queues together exceed their memory limit, the largest one
//! drops its oldest chunks. [`crate::events`] has the overview.

use std::collections::VecDeque;
use std::sync::Arc;

use machine::{EventId, IncrementalMap, LargestFirst, PackedEvents, WatchEvent, WatchKind};
use parking_lot::Mutex;
use proto::Zxid;
use proto::path::ancestors;
use runtime::random::Hashing;

use super::WatcherSet;
use super::dispatcher::{Cursor, Dispatcher, ReaderId};
use node_telemetry::recorder::connections::path_hash;

/// The path and the mode of a persistent watch.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WatchedPath {
    pub(crate) path: Arc<str>,
    pub(crate) is_recursive: bool,
}

/// The event queues of one member.
#[derive(Debug)]
pub(crate) struct EventQueues {
    /// Apply takes this lock, so it is only held for a short, bounded time.
    state: Mutex<State>,
    pub(super) dispatcher: Dispatcher,
}

/// Invariants:
/// * a queue exists exactly while it has a subscriber;
/// * a subscriber that is idle has read all events of the queue;
/// * `sizes` has the size of each queue, and their sum is at most `bytes_max`.
#[derive(Debug)]
struct State {
    /// The queues of persistent watches at index 0, and those of recursive ones at index 1.
    queues: [IncrementalMap<Arc<str>, Queue, Hashing>; 2],
    sizes: LargestFirst<WatchedPath>,
    bytes_max: usize,
    /// The place after the newest event.
    end: EventId,
}

#[derive(Debug, Default)]
struct Queue {
    /// The chunks, oldest first, each with the number of subscribers that have not passed it.
    chunks: VecDeque<(Arc<Chunk>, usize)>,
    /// The number of the first chunk. Numbers are consecutive, and are not reused.
    first_number: u64,
    bytes: usize,
    /// The newest event that the memory limit has dropped.
    dropped: Option<EventId>,
    /// The number of watches of this path and mode.
    subscribers: usize,
    /// The readers that have read all events, and need a new cursor at the next one.
    idle: WatcherSet,
}

/// Consecutive events of one queue; at least one. Readers take whole chunks, so that they encode
/// the events without the lock.
#[derive(Clone, Debug, Default)]
pub(super) struct Chunk {
    pub(super) events: PackedEvents,
    /// Names each znode in the records of a connection. Hashing it for each reader would take
    /// longer than encoding the event.
    pub(super) path_hashes: Vec<u32>,
}

/// What a reader finds at its place in a queue.
pub(super) enum Found {
    /// This chunk has the next event.
    Chunk(Arc<Chunk>),
    /// The next event has been dropped.
    Dropped,
    /// There is no further event, and the reader is now idle.
    End,
}

/// One persistent watch of one connection. Its queue keeps all events from its creation on.
#[derive(Debug)]
pub struct Subscription {
    queues: Arc<EventQueues>,
    pub(super) watched: WatchedPath,
    /// The reader that may be idle in the queue.
    pub(super) reader: Option<ReaderId>,
    /// The number of the first chunk that it has not passed.
    next_chunk: u64,
}

impl Default for EventQueues {
    fn default() -> Self {
        let end = EventId::first_after(Zxid::ZERO);
        let state =
            State { queues: Default::default(), sizes: LargestFirst::default(), bytes_max: usize::MAX, end };
        Self { state: Mutex::new(state), dispatcher: Dispatcher::default() }
    }
}

impl EventQueues {
    /// Sets the memory of all queues together, and drops what exceeds it.
    pub(crate) fn set_limit(&self, bytes_max: usize) {
        let mut state = self.state.lock();
        state.bytes_max = bytes_max;
        state.shrink();
    }

    /// Begins to keep the events of a watch. The caller holds a lock on the replica.
    pub(crate) fn subscribe(self: &Arc<Self>, watched: WatchedPath) -> Subscription {
        let mut state = self.state.lock();
        let queue = state.queues[usize::from(watched.is_recursive)].get_or_default(&watched.path);
        queue.subscribers += 1;

        // The next event may enter the last chunk.
        let next_chunk = queue.first_number + queue.chunks.len().saturating_sub(1) as u64;
        if let Some((_, readers)) = queue.chunks.back_mut() {
            *readers += 1;
        }
        Subscription { queues: self.clone(), watched, reader: None, next_chunk }
    }

    /// Adds an event to the queues of all watches that cover it, and returns the number of these
    /// watches.
    ///
    /// A reader may send the event at once. So all earlier deliveries must be in their mailboxes.
    pub(crate) fn append(&self, event: WatchEvent<'_>) -> usize {
        let state = &mut *self.state.lock();
        let is_recursive = false;
        let mut watches = self.append_to(state, event.path, is_recursive, event);

        let has_recursive = !state.queues[1].is_empty();
        if has_recursive && WatchKind::Recursive.reports(event.id.kind) {
            for root in std::iter::once(event.path).chain(ancestors(event.path)) {
                let is_recursive = true;
                watches += self.append_to(state, root, is_recursive, event);
            }
        }

        state.shrink();
        watches
    }

    /// Adds the event to one queue, if that exists. Returns the number of its subscribers.
    fn append_to(&self, state: &mut State, path: &str, is_recursive: bool, event: WatchEvent<'_>) -> usize {
        let queues = &mut state.queues[usize::from(is_recursive)];
        let Some(path) = queues.get_key_value(path).map(|(path, _)| path.clone()) else { return 0 };
        let watched = WatchedPath { path, is_recursive };

        state.end = event.id.successor();
        let (idle, subscribers) = state.change(&watched, |queue| {
            queue.push(event);
            (std::mem::take(&mut queue.idle), queue.subscribers)
        });
        if !idle.is_empty() {
            self.dispatcher.hand_over(Cursor { first: event.id, watched }, idle);
        }
        subscribers
    }

    /// The place after the newest event of all queues.
    pub(super) fn end(&self) -> EventId {
        self.state.lock().end
    }

    /// The estimated memory of all queued events.
    pub(crate) fn bytes(&self) -> usize {
        self.state.lock().sizes.bytes()
    }

    /// Wakes the readers that have new events. Runs forever.
    pub(crate) async fn wake_readers(&self) {
        self.dispatcher.run().await;
    }
}

impl State {
    /// Changes a queue that has a subscriber, and keeps track of its size.
    fn change<T>(&mut self, watched: &WatchedPath, change: impl FnOnce(&mut Queue) -> T) -> T {
        let queues = &mut self.queues[usize::from(watched.is_recursive)];
        let queue = queues.get_or_default(&watched.path);
        let before = queue.bytes;
        let result = change(queue);

        self.sizes.resize(watched, before, queue.bytes);
        if queue.subscribers == 0 {
            queues.remove(&*watched.path);
        }
        result
    }

    fn shrink(&mut self) {
        while let Some(largest) = self.sizes.beyond(self.bytes_max) {
            self.change(&largest, |queue| {
                queue.dropped = queue.pop().and_then(|chunk| chunk.events.last_id());
            });
        }
    }
}

impl Queue {
    fn push(&mut self, event: WatchEvent<'_>) {
        if !self.chunks.back().is_some_and(|(last, _)| last.events.has_room(event.id.zxid)) {
            self.chunks.push_back((Arc::default(), self.subscribers));
        }
        let Some((last, _)) = self.chunks.back_mut() else { return };
        self.bytes -= last.bytes();

        // This copies a chunk that a reader holds, so that even a busy queue has only full chunks.
        let last = Arc::make_mut(last);
        last.events.push(event);
        last.path_hashes.push(path_hash(event.path));
        self.bytes += last.bytes();
    }

    fn pop(&mut self) -> Option<Arc<Chunk>> {
        let (chunk, _) = self.chunks.pop_front()?;
        self.first_number += 1;
        self.bytes -= chunk.bytes();

        // Frees the slots that a burst has needed.
        if self.chunks.len() * 4 < self.chunks.capacity() {
            self.chunks.shrink_to(2 * self.chunks.len());
        }
        Some(chunk)
    }

    /// Records that a subscriber passes the chunks from the number `next` up to the index `end`.
    /// Returns those that nobody needs any more. Freeing them takes long, so the caller first
    /// releases the lock.
    fn pass(&mut self, next: &mut u64, end: usize) -> Vec<Arc<Chunk>> {
        let start = next.saturating_sub(self.first_number) as usize;
        if start < end {
            self.chunks.range_mut(start..end).for_each(|(_, readers)| *readers -= 1);
            *next = self.first_number + end as u64;
        }

        // An idle reader has not passed the last chunk, because that may still grow.
        let is_all_read = self.idle.len() == self.subscribers;
        let mut unneeded = Vec::new();
        while self.chunks.front().is_some_and(|(_, readers)| is_all_read || *readers == 0) {
            unneeded.extend(self.pop());
        }
        unneeded
    }
}

impl Chunk {
    fn bytes(&self) -> usize {
        self.events.bytes() + self.path_hashes.capacity() * size_of::<u32>()
    }
}

impl Subscription {
    /// Looks for the first event of its queue at or after `next`, and passes all before it.
    pub(super) fn find(&mut self, reader: ReaderId, next: EventId) -> Found {
        let (found, _unneeded) = self.queues.state.lock().change(&self.watched, |queue| {
            if queue.dropped >= Some(next) {
                return (Found::Dropped, Vec::new());
            }

            let index = queue.chunks.partition_point(|(chunk, _)| chunk.events.last_id() < Some(next));
            let found = queue.chunks.get(index).map_or(Found::End, |(chunk, _)| Found::Chunk(chunk.clone()));
            if matches!(found, Found::End) {
                queue.idle.insert(reader);
            }
            let last_index = queue.chunks.len().saturating_sub(1);
            (found, queue.pass(&mut self.next_chunk, index.min(last_index)))
        });
        found
    }
}

impl PartialEq for Subscription {
    fn eq(&self, other: &Self) -> bool {
        self.watched == other.watched
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let _unneeded = self.queues.state.lock().change(&self.watched, |queue| {
            queue.subscribers -= 1;
            if let Some(reader) = self.reader {
                queue.idle.remove(reader);
            }
            queue.pass(&mut self.next_chunk, queue.chunks.len())
        });
    }
}
