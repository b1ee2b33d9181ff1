//! Tells idle readers which of their queues have new events, and wakes them a few at a time.
//!
//! A *reader* is a connection with persistent watches, each of which has a queue of events. It is
//! *idle* in a queue that it has read to the end, and a [`Cursor`] tells it to read there again.
//!
//! 1. Apply adds an event to a queue, and hands all its idle readers over in one step.
//! 2. The dispatcher gives each of them a cursor, outside of apply.
//! 3. It wakes them in small batches, and yields in between.
//!
//! If one write woke 10,000 tasks together, its writer would wait behind all of them. Here it waits
//! for a few. A reader that is woken later finds more events, and sends them in one system call.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;
use std::task::Waker;

use machine::EventId;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{WatchedPath, WatcherSet};

/// Readers that are woken together, for each thread that serves clients.
const WAKES_PER_THREAD: usize = 4;

/// Identifies a reader. An id is reused when its reader is gone.
pub(super) type ReaderId = u32;

/// Says that a reader has read a queue at least up to `first`, and may have events left there.
/// Cursors are ordered by that event. A reader ignores one that it does not need.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Cursor {
    pub(super) first: EventId,
    pub(super) watched: WatchedPath,
}

/// Where a reader finds its new cursors.
#[derive(Debug)]
pub(super) struct NewCursors {
    pub(super) cursors: Mutex<Vec<Cursor>>,
    /// Wakes the task of its connection.
    waker: Waker,
}

/// Does the per-reader work that would take too long during apply.
#[derive(Debug, Default)]
pub(super) struct Dispatcher {
    /// Queues with a new event, each with the readers that were idle there.
    handed_over: Mutex<Vec<(Cursor, WatcherSet)>>,
    /// How many of them are not completely distributed.
    undistributed: AtomicUsize,
    /// Apply never takes this lock.
    readers: Mutex<Readers>,
    /// Wakes [`Self::run`] after a hand-over.
    has_work: Notify,
}

#[derive(Debug, Default)]
struct Readers {
    /// Indexed by [`ReaderId`]; `None` for an id that is free.
    by_id: Vec<Option<Arc<NewCursors>>>,
    free_ids: Vec<ReaderId>,
    /// The readers that have received cursors, oldest first.
    to_wake: VecDeque<Arc<NewCursors>>,
}

impl Dispatcher {
    /// Adds a reader, whose task `waker` wakes.
    pub(super) fn add_reader(&self, waker: Waker) -> (ReaderId, Arc<NewCursors>) {
        let new_cursors = Arc::new(NewCursors { cursors: Mutex::default(), waker });

        let readers = &mut *self.readers.lock();
        let id = readers.free_ids.pop().unwrap_or_else(|| {
            readers.by_id.push(None);
            // A process cannot have as many connections as a `u32` can count.
            u32::try_from(readers.by_id.len() - 1).unwrap_or(u32::MAX)
        });
        readers.by_id[id as usize] = Some(new_cursors.clone());
        (id, new_cursors)
    }

    /// Removes a reader that is idle in no queue.
    pub(super) fn remove_reader(&self, id: ReaderId) {
        let mut readers = self.readers.lock();
        readers.by_id[id as usize] = None;
        readers.free_ids.push(id);
    }

    /// Takes the idle readers of a queue that has a new event, in constant time.
    pub(super) fn hand_over(&self, cursor: Cursor, idle: WatcherSet) {
        self.undistributed.fetch_add(1, SeqCst);
        self.handed_over.lock().push((cursor, idle));
        self.has_work.notify_one();
    }

    /// Gives each reader its cursors for all events so far. A connection calls this too, because it
    /// must know its events before it sends a reply.
    pub(super) fn distribute(&self) {
        if self.undistributed.load(SeqCst) == 0 {
            return;
        }

        let Readers { by_id, to_wake, .. } = &mut *self.readers.lock();
        let handed_over = std::mem::take(&mut *self.handed_over.lock());
        for (cursor, idle) in &handed_over {
            for reader in idle.iter().filter_map(|id| by_id[id as usize].as_ref()) {
                let mut cursors = reader.cursors.lock();
                if cursors.is_empty() {
                    to_wake.push_back(reader.clone());
                }
                cursors.push(cursor.clone());
            }
        }
        self.undistributed.fetch_sub(handed_over.len(), SeqCst);
    }

    /// Wakes the readers that have new cursors. Runs forever.
    pub(super) async fn run(&self) {
        let batch = WAKES_PER_THREAD * tokio::runtime::Handle::current().metrics().num_workers();
        loop {
            self.has_work.notified().await;
            while self.wake(batch) {
                tokio::task::yield_now().await;
            }
        }
    }

    /// Wakes up to `count` readers. Returns whether more are waiting.
    pub(super) fn wake(&self, count: usize) -> bool {
        self.distribute();

        let mut readers = self.readers.lock();
        // A reader that has run for another reason has taken its cursors already.
        let waiting = std::iter::from_fn(|| readers.to_wake.pop_front());
        let woken: Vec<_> = waiting.filter(|reader| !reader.cursors.lock().is_empty()).take(count).collect();
        let has_more = !readers.to_wake.is_empty();
        drop(readers);

        for reader in woken {
            reader.waker.wake_by_ref();
        }
        has_more
    }
}
