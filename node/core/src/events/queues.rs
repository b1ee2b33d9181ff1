//! Stores the events of each path with persistent watches, until its readers have sent them.
//!
//! A queue is a list of *chunks*, each with some consecutive events. A *reader* is a connection
//! that has subscribed to the queue, and it is *idle* there once it has read all events. A *place*
//! is a position in the order of all events, given as an [`EventId`]. A queue is emptied when all
//! its readers are idle, and drops its oldest chunks if all queues together exceed their memory
//! limit. [`crate::events`] has the overview.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use consensus::random::Hashing;
use machine::{EventId, IncrementalMap};
use parking_lot::Mutex;
use proto::limits::CLIENT_POOL_BYTES_MAX;
use proto::path::ancestors;
use proto::{EventKind, Zxid};

use super::dispatcher::{Cursor, Dispatcher, ReaderId};
use super::{Event, WatcherSet};

/// Bytes after which a chunk takes no further event. The queues drop whole chunks.
const CHUNK_BYTES_MAX: usize = 64 << 10;

/// Estimated memory of a chunk besides its events.
const CHUNK_BYTES: usize = 160;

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
    bytes_max: usize,
}

/// Invariants:
/// * a queue exists exactly while it has a subscriber;
/// * a subscriber that is idle has read all events of the queue;
/// * `oldest` has an entry for each queue with events, and `bytes` is the size of all chunks.
#[derive(Debug)]
struct State {
    /// The queues of persistent watches at index 0, and those of recursive ones at index 1.
    queues: [IncrementalMap<Arc<str>, Queue, Hashing>; 2],
    /// The first event of each queue.
    oldest: BTreeSet<Cursor>,
    bytes: usize,
    /// The place after the newest event.
    end: EventId,
}

#[derive(Debug, Default)]
struct Queue {
    chunks: VecDeque<Arc<Chunk>>,
    /// The newest event that the memory limit has dropped.
    dropped: Option<EventId>,
    /// The number of watches of this path and mode.
    subscribers: usize,
    /// The readers that have read all events, and need a new cursor at the next one.
    idle: WatcherSet,
}

/// Consecutive events of one queue; at least one. Readers take whole chunks, so that they encode
/// the events without the lock.
#[derive(Debug)]
pub(super) struct Chunk {
    pub(super) events: Vec<Arc<Event>>,
    bytes: usize,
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
}

impl Default for EventQueues {
    fn default() -> Self {
        Self::new(CLIENT_POOL_BYTES_MAX as usize)
    }
}

impl EventQueues {
    /// Creates queues that hold at most `bytes_max` together.
    pub(crate) fn new(bytes_max: usize) -> Self {
        let end = EventId::first_after(Zxid::ZERO);
        let state = State { queues: Default::default(), oldest: BTreeSet::new(), bytes: 0, end };
        Self { state: Mutex::new(state), dispatcher: Dispatcher::default(), bytes_max }
    }

    /// Begins to keep the events of a watch. The caller holds a lock on the replica.
    pub(crate) fn subscribe(self: &Arc<Self>, watched: WatchedPath) -> Subscription {
        self.state.lock().queues_of(&watched).get_or_default(&watched.path).subscribers += 1;
        Subscription { queues: self.clone(), watched, reader: None }
    }

    /// Adds the event at `path` to the queues of all watches that cover it, and returns the number
    /// of these watches. `event` is called only if there is one.
    ///
    /// A reader may send the event at once. So all earlier deliveries must be in their mailboxes.
    pub(crate) fn append(&self, kind: EventKind, path: &str, mut event: impl FnMut() -> Arc<Event>) -> usize {
        let state = &mut *self.state.lock();
        let is_recursive = false;
        let mut watches = self.append_to(state, path, is_recursive, &mut event);

        let has_recursive = !state.queues[1].is_empty();
        if has_recursive && kind != EventKind::ChildrenChanged {
            for root in std::iter::once(path).chain(ancestors(path)) {
                let is_recursive = true;
                watches += self.append_to(state, root, is_recursive, &mut event);
            }
        }

        while state.bytes > self.bytes_max {
            state.drop_oldest_chunk();
        }
        watches
    }

    /// Adds the event to one queue, if that exists. Returns the number of its subscribers.
    fn append_to(
        &self,
        state: &mut State,
        path: &str,
        is_recursive: bool,
        event: &mut impl FnMut() -> Arc<Event>,
    ) -> usize {
        let queues = &mut state.queues[usize::from(is_recursive)];
        let Some(path) = queues.get_key_value(path).map(|(path, _)| path.clone()) else { return 0 };
        let queue = queues.get_or_default(&path);

        let event = event();
        let cursor = Cursor { first: event.id, watched: WatchedPath { path, is_recursive } };
        if queue.chunks.is_empty() {
            state.oldest.insert(cursor.clone());
        }
        state.end = event.id.successor();
        state.bytes += queue.push(event);

        if !queue.idle.is_empty() {
            self.dispatcher.hand_over(cursor, std::mem::take(&mut queue.idle));
        }
        queue.subscribers
    }

    /// Looks for the first event of a queue at or after `next`.
    pub(super) fn find(&self, watched: &WatchedPath, reader: ReaderId, next: EventId) -> Found {
        let mut state = self.state.lock();
        let Some(queue) = state.queues_of(watched).get_mut(&watched.path) else { return Found::End };
        if queue.dropped >= Some(next) {
            return Found::Dropped;
        }

        let is_read = |chunk: &Arc<Chunk>| chunk.events.last().is_some_and(|last| last.id < next);
        if let Some(chunk) = queue.chunks.get(queue.chunks.partition_point(is_read)) {
            return Found::Chunk(chunk.clone());
        }

        queue.idle.insert(reader);
        let unneeded = state.take_unneeded(watched);
        // Freeing many events takes long, and apply must not wait for it.
        drop(state);
        drop(unneeded);
        Found::End
    }

    /// The place after the newest event of all queues.
    pub(super) fn end(&self) -> EventId {
        self.state.lock().end
    }

    /// The estimated memory of all queued events.
    pub(crate) fn bytes(&self) -> usize {
        self.state.lock().bytes
    }

    /// Wakes the readers that have new events, without a task that paces it.
    pub(crate) fn wake_all_readers(&self) {
        self.dispatcher.wake(usize::MAX);
    }

    /// Wakes the readers that have new events. Runs forever.
    pub(crate) async fn wake_readers(&self) {
        self.dispatcher.run().await;
    }
}

impl State {
    fn queues_of(&mut self, watched: &WatchedPath) -> &mut IncrementalMap<Arc<str>, Queue, Hashing> {
        &mut self.queues[usize::from(watched.is_recursive)]
    }

    /// Empties a queue if all its subscribers are idle, and removes it if it has none.
    fn take_unneeded(&mut self, watched: &WatchedPath) -> VecDeque<Arc<Chunk>> {
        let queues = self.queues_of(watched);
        let queue = queues.get_mut(&watched.path).filter(|queue| queue.idle.len() == queue.subscribers);
        let Some(queue) = queue else { return VecDeque::new() };

        let chunks = std::mem::take(&mut queue.chunks);
        if queue.subscribers == 0 {
            queues.remove(&*watched.path);
        }

        if let Some(chunk) = chunks.front() {
            self.oldest.remove(&Cursor { first: chunk.events[0].id, watched: watched.clone() });
        }
        self.bytes -= chunks.iter().map(|chunk| chunk.bytes).sum::<usize>();
        chunks
    }

    fn drop_oldest_chunk(&mut self) {
        let Cursor { watched, .. } = self.oldest.pop_first().expect("only events take memory");
        let queue = self.queues_of(&watched).get_or_default(&watched.path);
        let chunk = queue.chunks.pop_front().expect("only queues with events are listed");
        queue.dropped = chunk.events.last().map(|last| last.id);

        if let Some(first) = queue.chunks.front().map(|chunk| chunk.events[0].id) {
            self.oldest.insert(Cursor { first, watched });
        }
        self.bytes -= chunk.bytes;
    }
}

impl Queue {
    /// Appends an event. Returns by how much the memory of the queue grows.
    fn push(&mut self, event: Arc<Event>) -> usize {
        let bytes = event.bytes();

        // A chunk that a reader holds cannot change, so a new one begins.
        let open = self.chunks.back_mut().and_then(Arc::get_mut);
        if let Some(chunk) = open.filter(|chunk| chunk.bytes < CHUNK_BYTES_MAX) {
            chunk.events.push(event);
            chunk.bytes += bytes;
            return bytes;
        }

        self.chunks.push_back(Arc::new(Chunk { events: vec![event], bytes: CHUNK_BYTES + bytes }));
        CHUNK_BYTES + bytes
    }
}

impl PartialEq for Subscription {
    fn eq(&self, other: &Self) -> bool {
        self.watched == other.watched
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut state = self.queues.state.lock();
        let queue = state.queues_of(&self.watched).get_or_default(&self.watched.path);
        queue.subscribers -= 1;
        if let Some(reader) = self.reader {
            queue.idle.remove(reader);
        }

        let unneeded = state.take_unneeded(&self.watched);
        drop(state);
        drop(unneeded);
    }
}
