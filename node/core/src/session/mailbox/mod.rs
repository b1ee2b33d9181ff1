//! Queues the outgoing messages of one connection, in order and within a bound.
//!
//! Every message to a client passes through this queue. The connection enqueues replies to reads,
//! and the apply listener enqueues events and replies to writes. Both hold the replica's lock
//! meanwhile, so the order of the queue is the order of the replicated states.
mod close_reason;
mod delivery;
mod missed_events;
mod wakeup;

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Poll, Waker};

pub use close_reason::CloseReason;
pub(crate) use delivery::{ConnectResponse, Delivery, Interleaved, WaitingReads, WatchNotice, WatcherId};
use machine::{EventId, Replay, ReplayScope};
pub(crate) use missed_events::MissedEvents;
use parking_lot::{Mutex, MutexGuard};
use proto::limits::{CATCH_UP_LIVE_EVENTS_MAX, MAILBOX_EVENTS_MAX};
use proto::{Code, Reply, Seq, Zxid};
use wakeup::Wakeup;

use super::event_block::{BLOCK_BYTES, Events, OpenSelection, Selection, StoredEvent};
use crate::budget::{Account, ClientBudget};

/// Deliveries for which an empty mailbox keeps its memory.
const MAILBOX_CAPACITY_KEPT: usize = 32;

/// The outgoing queue of one connection.
///
/// Invariants:
/// * at most [`MAILBOX_EVENTS_MAX`] live events wait, and the rest of their last block;
/// * a delivery counts in the [budget](crate::budget) until all taken with it are encoded;
/// * nothing is enqueued after a close.
#[derive(Debug)]
pub struct Mailbox {
    /// Only [`Self::lock`] may lock it.
    state: Mutex<State>,
    /// Continues the last delivery of the queue.
    newest_events: OpenSelection,
    wakeup: Arc<Wakeup>,
    is_asked_to_leave: AtomicBool,
    /// The error that this connection's port has for a request beyond a limit.
    pub(crate) limit_error: Code,
}

#[derive(Debug)]
struct State {
    queue: VecDeque<Delivery>,
    /// What `queue` holds.
    queued: Backlog,
    /// What the connection took last.
    taken: Backlog,
    replies: Account,
    events: Account,
    closed: Option<CloseReason>,
    notices: Vec<WatchNotice>,
    waiting_reads: VecDeque<WaitingReads>,
    /// The last write that was answered.
    last_write: Option<Seq>,
}

/// The size of some deliveries.
#[derive(Debug, Default)]
struct Backlog {
    reply_bytes: usize,
    events: usize,
    /// Bytes of the references to the blocks of the events.
    reference_bytes: usize,
    /// Estimated bytes of those blocks. They count in their pool by themselves.
    block_bytes: usize,
}

#[cfg(test)]
impl Default for Mailbox {
    fn default() -> Self {
        Self::new(&ClientBudget::default(), Code::SystemError)
    }
}

impl Mailbox {
    /// Creates an empty mailbox that counts in this budget.
    pub fn new(budget: &ClientBudget, limit_error: Code) -> Self {
        let state = State {
            queue: VecDeque::new(),
            queued: Backlog::default(),
            taken: Backlog::default(),
            replies: Account::new(&budget.replies),
            events: Account::new(&budget.events),
            closed: None,
            notices: Vec::new(),
            waiting_reads: VecDeque::new(),
            last_write: None,
        };
        Self {
            state: Mutex::new(state),
            newest_events: OpenSelection::default(),
            wakeup: Arc::default(),
            is_asked_to_leave: AtomicBool::new(false),
            limit_error,
        }
    }

    /// Enqueues a live event and wakes the connection.
    pub(crate) fn push_event(&self, event: &StoredEvent) {
        if self.newest_events.try_push(event) {
            return;
        }

        self.push_and_unlock(self.lock(), |state| {
            state.push_event(event);
            if state.closed.is_none() {
                self.newest_events.open(event);
            }
        });
    }

    /// Enqueues a live event of a watch that is still catching up, as a place in the history. So a
    /// long catch-up cannot overflow the mailbox. Returns false while few events wait.
    pub(crate) fn defer_event(&self, scope: Arc<ReplayScope>, event: EventId) -> bool {
        let mut state = self.lock();
        let has_few_events = state.queued.events < CATCH_UP_LIVE_EVENTS_MAX;
        let is_full = state.queued.events >= MAILBOX_EVENTS_MAX;
        if state.closed.is_some() || has_few_events || is_full {
            return false;
        }

        // Consecutive deferred events share one replay. Only a replay of live events has no cause.
        if let Some(Delivery::MissedEvents(last)) = state.queue.back_mut()
            && last.cause.is_none()
            && Arc::ptr_eq(last.replay.scope(), &scope)
        {
            last.replay.extend_to(event);
        } else {
            state.queue.extend(Delivery::missed_events(Replay::of_event(scope, event), None));
            state.queued.reference_bytes += size_of::<MissedEvents>();
            state.update_accounts();
        }
        true
    }

    /// Enqueues one delivery and wakes the connection.
    pub fn push(&self, delivery: Delivery) {
        self.push_and_unlock(self.lock(), |state| state.push_or_overflow(delivery));
    }

    /// Enqueues the reply to a write. Returns the reads that the caller must answer next.
    pub(crate) fn push_write_reply(
        &self,
        seq: Seq,
        zxid: Zxid,
        result: Result<Reply, Code>,
    ) -> Option<WaitingReads> {
        let mut state = self.lock();
        state.last_write = Some(seq);
        let reads = state.waiting_reads.pop_front_if(|reads| reads.after == seq);
        self.push_and_unlock(state, |state| state.push(Delivery::WriteReply { seq, zxid, result }));
        reads
    }

    /// Leaves reads to the apply of the write before them. Returns `false` if that write is
    /// already applied.
    pub(crate) fn leave_to_apply(&self, reads: WaitingReads) -> bool {
        let mut state = self.lock();
        if state.last_write >= Some(reads.after) {
            return false;
        }

        // The reads behind a `sync` come later than those before it.
        match state.waiting_reads.back_mut().filter(|last| last.after == reads.after) {
            Some(last) => last.reads.extend(reads.reads),
            None => state.waiting_reads.push_back(reads),
        }
        true
    }

    /// Adds a notice and wakes the connection.
    pub(crate) fn notify(&self, notice: WatchNotice) {
        self.lock().notices.push(notice);
        self.wakeup.task.wake();
    }

    /// Locks the state, and moves the events that apply has added without the lock into the queue.
    fn lock(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock();
        if let Some(Delivery::Events(events)) = state.queue.back_mut() {
            state.queued.events += self.newest_events.close_into(events);
        }
        state
    }

    fn push_and_unlock(&self, mut state: MutexGuard<'_, State>, push: impl FnOnce(&mut State)) {
        let was_empty = state.queue.is_empty();
        let reason_before = state.closed;
        push(&mut state);
        let wake = was_empty || state.closed != reason_before;
        drop(state);

        // The push that finds the mailbox empty wakes the connection, which then takes everything.
        if wake {
            self.wakeup.task.wake();
        }
    }

    /// Enqueues deliveries from the connection's own task. That task reads the mailbox next, so it
    /// is not woken.
    pub fn extend(&self, deliveries: impl IntoIterator<Item = Delivery>) {
        let mut state = self.lock();
        for delivery in deliveries {
            state.push(delivery);
        }
    }

    /// Closes the connection after all deliveries that are already queued. Only the first reason
    /// counts.
    pub fn close(&self, reason: CloseReason) {
        let mut state = self.lock();
        if state.closed.is_none() {
            state.closed = Some(reason);
            drop(state);
            self.wakeup.task.wake();
        }
    }

    /// Asks the connection to answer the requests that it has read, and then to close.
    pub fn ask_to_leave(&self) {
        self.is_asked_to_leave.store(true, Ordering::Release);
        self.wakeup.task.wake();
    }

    /// Returns whether [`Self::ask_to_leave`] was called.
    pub(crate) fn is_asked_to_leave(&self) -> bool {
        self.is_asked_to_leave.load(Ordering::Acquire)
    }

    /// Estimated bytes of the replies and missed events that are not encoded yet.
    pub(crate) fn reply_bytes(&self) -> usize {
        self.lock().replies.held()
    }

    /// Whether its account for events or its account for replies has this property.
    pub(crate) fn any_account(&self, has_property: impl Fn(&Account) -> bool) -> bool {
        let state = self.lock();
        has_property(&state.events) || has_property(&state.replies)
    }

    /// Returns whether deliveries are still enqueued.
    pub fn is_open(&self) -> bool {
        self.lock().closed.is_none()
    }

    /// Moves all waiting deliveries to `into` if it is empty: what was taken before must be sent
    /// first. Returns the reason if the connection closes after them.
    pub fn take(&self, into: &mut VecDeque<Delivery>) -> Option<CloseReason> {
        self.lock().take(into)
    }

    /// As [`Self::take`], and returns all notices too. None of them is missing for the deliveries.
    pub(crate) fn take_with_notices(
        &self,
        into: &mut VecDeque<Delivery>,
    ) -> (Option<CloseReason>, Vec<WatchNotice>) {
        let mut state = self.lock();
        (state.take(into), std::mem::take(&mut state.notices))
    }

    /// Waits until a delivery is enqueued or the connection is closed.
    pub async fn wait(&self) {
        let has_news = poll_fn(|cx| {
            self.register(cx.waker());
            let state = self.lock();
            if state.queue.is_empty() && state.closed.is_none() { Poll::Pending } else { Poll::Ready(()) }
        });
        has_news.await;
    }

    /// Names the task that the next news wakes. The task must look at the mailbox afterwards.
    pub(crate) fn register(&self, task: &Waker) {
        self.wakeup.task.register(task);
    }

    /// Returns a waker for that task.
    pub(crate) fn waker(&self) -> Waker {
        self.wakeup.clone().into()
    }
}

impl State {
    fn take(&mut self, into: &mut VecDeque<Delivery>) -> Option<CloseReason> {
        if into.is_empty() {
            // Frees the memory that a burst of deliveries needed.
            if into.capacity() > MAILBOX_CAPACITY_KEPT {
                *into = VecDeque::new();
            }
            std::mem::swap(into, &mut self.queue);
            self.taken = std::mem::take(&mut self.queued);
            self.update_accounts();
        }
        self.closed
    }

    fn push(&mut self, delivery: Delivery) {
        if self.closed.is_none() {
            self.queued.reply_bytes += delivery.estimated_bytes().min(self.replies.pool().shared_bytes_max());
            self.queue.push_back(delivery);
            self.update_accounts();
        }
    }

    /// Adds a delivery that could not wait for its turn.
    fn push_or_overflow(&mut self, delivery: Delivery) {
        let held_before = self.replies.held();
        self.push(delivery);
        if self.replies.held() > held_before && self.replies.overdraws_pool() {
            self.overflow();
        }
    }

    fn push_event(&mut self, event: &StoredEvent) {
        if self.closed.is_some() {
            return;
        }
        if self.queued.events >= MAILBOX_EVENTS_MAX || self.events.overdraws_pool() {
            return self.overflow();
        }

        self.queued.events += 1;
        let reference_bytes = if let Some(Delivery::Events(events)) = self.queue.back_mut() {
            // The accounts count blocks, so a further event of the same block adds nothing.
            let is_first_of_block = events.push(event);
            if !is_first_of_block {
                return;
            }
            size_of::<Selection>()
        } else {
            self.queue.push_back(Delivery::Events(Events::new(event)));
            size_of::<Delivery>()
        };

        self.queued.reference_bytes += reference_bytes;
        self.queued.block_bytes += event.bytes.max(BLOCK_BYTES);
        self.update_accounts();
    }

    /// A client must receive all of its events or a closed connection: a gap would be a lost event.
    /// So the whole queue is dropped, and its memory is freed at once.
    fn overflow(&mut self) {
        self.queue = VecDeque::new();
        self.queued = Backlog::default();
        self.closed = Some(CloseReason::SlowReader);
        self.update_accounts();
    }

    fn update_accounts(&mut self) {
        self.replies.set(self.queued.reply_bytes + self.taken.reply_bytes);
        self.events.set_with_shared(
            self.queued.reference_bytes + self.taken.reference_bytes,
            self.queued.block_bytes + self.taken.block_bytes,
        );
    }
}

#[cfg(test)]
mod tests;
