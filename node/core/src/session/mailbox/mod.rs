//! Queues the outgoing messages of one connection, in order.
//!
//! The connection enqueues replies to reads, and the apply listener enqueues replies to writes and
//! the events of one-shot watches. Both hold the replica's lock meanwhile, so the order of the
//! queue is the order of the replicated states. The connection merges the [events](crate::events)
//! of persistent watches into that order when it sends.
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
pub(crate) use missed_events::{MissedEvents, ReplayProgress};
use parking_lot::{Mutex, MutexGuard};
use proto::{Code, Reply, Seq, Zxid};
use wakeup::Wakeup;

use crate::events::Event;
use crate::overload::budget::{Account, ClientBudget};

/// Deliveries for which an empty mailbox keeps its memory.
const MAILBOX_CAPACITY_KEPT: usize = 32;

/// The outgoing queue of one connection.
///
/// Invariants:
/// * a reply counts in the [budget](crate::overload::budget) until all taken with it are encoded;
/// * nothing is enqueued after a close.
///
/// Events need no limit here. Each one replaces a one-shot watch, which took as much memory.
#[derive(Debug)]
pub struct Mailbox {
    state: Mutex<State>,
    /// Wakes the connection's task.
    wakeup: Arc<Wakeup>,
    /// Whether a drain has asked the connection to close.
    is_asked_to_leave: AtomicBool,
    /// The error that this connection's port has for a request beyond a limit.
    pub(crate) limit_error: Code,
}

#[derive(Debug)]
struct State {
    queue: VecDeque<Delivery>,
    /// The estimated bytes of the replies in `queue`.
    queued_bytes: usize,
    /// Those of the replies that the connection took last.
    taken_bytes: usize,
    /// Counts both in the pool for replies.
    replies: Account,
    /// Why the connection closes after the queue; `None` while the mailbox is open.
    closed: Option<CloseReason>,
    /// Notices about the replication of watches. They bypass the queue.
    notices: Vec<WatchNotice>,
    /// Reads that apply answers right after the write that they follow, oldest first.
    waiting_reads: VecDeque<WaitingReads>,
    /// The last write that was answered.
    last_write: Option<Seq>,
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
            queued_bytes: 0,
            taken_bytes: 0,
            replies: Account::new(&budget.replies),
            closed: None,
            notices: Vec::new(),
            waiting_reads: VecDeque::new(),
            last_write: None,
        };
        Self {
            state: Mutex::new(state),
            wakeup: Arc::default(),
            is_asked_to_leave: AtomicBool::new(false),
            limit_error,
        }
    }

    /// Enqueues the event of a one-shot watch and wakes the connection.
    pub(crate) fn push_event(&self, event: Arc<Event>) {
        self.push_and_unlock(self.state.lock(), |state| match state.queue.back_mut() {
            Some(Delivery::Events(events)) if state.closed.is_none() => events.push_back(event),
            _ => state.push(Delivery::Events([event].into())),
        });
    }

    /// Enqueues one delivery and wakes the connection.
    pub fn push(&self, delivery: Delivery) {
        self.push_all([delivery]);
    }

    /// Enqueues deliveries with no other between them, and wakes the connection.
    pub(crate) fn push_all(&self, deliveries: impl IntoIterator<Item = Delivery>) {
        self.push_and_unlock(self.state.lock(), |state| {
            deliveries.into_iter().for_each(|delivery| state.push_or_overflow(delivery));
        });
    }

    /// Enqueues the reply to a write. Returns the reads that the caller must answer next.
    pub(crate) fn push_write_reply(
        &self,
        seq: Seq,
        zxid: Zxid,
        result: Result<Reply, Code>,
    ) -> Option<WaitingReads> {
        let mut state = self.state.lock();
        state.last_write = Some(seq);
        let reads = state.waiting_reads.pop_front_if(|reads| reads.after == seq);
        self.push_and_unlock(state, |state| state.push(Delivery::WriteReply { seq, zxid, result }));
        reads
    }

    /// Hands reads over to the apply of the preceding write. Returns `false` if that write is
    /// already applied.
    pub(crate) fn leave_to_apply(&self, reads: WaitingReads) -> bool {
        let mut state = self.state.lock();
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
        self.state.lock().notices.push(notice);
        self.wakeup.task.wake();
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
        let mut state = self.state.lock();
        for delivery in deliveries {
            state.push(delivery);
        }
    }

    /// Closes the connection after all deliveries that are already queued. Only the first reason
    /// counts.
    pub fn close(&self, reason: CloseReason) {
        let mut state = self.state.lock();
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
        self.state.lock().replies.held()
    }

    /// Whether missed events are among the deliveries that were not taken yet.
    pub(crate) fn has_missed_events(&self) -> bool {
        self.state.lock().queue.iter().any(|delivery| matches!(delivery, Delivery::MissedEvents(_)))
    }

    /// Whether its account in the pool for replies has this property.
    pub(crate) fn has_account(&self, has_property: impl Fn(&Account) -> bool) -> bool {
        has_property(&self.state.lock().replies)
    }

    /// Returns whether the mailbox still accepts deliveries.
    pub fn is_open(&self) -> bool {
        self.state.lock().closed.is_none()
    }

    /// Moves all waiting deliveries to `into` if it is empty: what was taken before must be sent
    /// first. Returns the reason if the connection closes after them.
    pub fn take(&self, into: &mut VecDeque<Delivery>) -> Option<CloseReason> {
        self.state.lock().take(into)
    }

    /// As [`Self::take`], and returns all notices too. No notice that precedes the deliveries is
    /// left behind.
    pub(crate) fn take_with_notices(
        &self,
        into: &mut VecDeque<Delivery>,
    ) -> (Option<CloseReason>, Vec<WatchNotice>) {
        let mut state = self.state.lock();
        (state.take(into), std::mem::take(&mut state.notices))
    }

    /// Waits until a delivery is enqueued or the connection is closed.
    pub async fn wait(&self) {
        let has_news = poll_fn(|cx| {
            self.register(cx.waker());
            let state = self.state.lock();
            if state.queue.is_empty() && state.closed.is_none() { Poll::Pending } else { Poll::Ready(()) }
        });
        has_news.await;
    }

    /// Registers the task to wake next. The task must check the mailbox afterwards.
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
            self.taken_bytes = std::mem::take(&mut self.queued_bytes);
            self.update_account();
        }
        self.closed
    }

    fn push(&mut self, delivery: Delivery) {
        if self.closed.is_none() {
            self.queued_bytes += delivery.estimated_bytes().min(self.replies.pool().shared_bytes_max());
            self.queue.push_back(delivery);
            self.update_account();
        }
    }

    /// Adds a delivery that could not wait for memory.
    fn push_or_overflow(&mut self, delivery: Delivery) {
        let held_before = self.replies.held();
        self.push(delivery);
        if self.replies.held() > held_before && self.replies.overdraws_pool() {
            self.overflow();
        }
    }

    /// A client must receive all of its events or a closed connection: a gap would be a lost event.
    /// So the whole queue is dropped, and its memory is freed at once.
    fn overflow(&mut self) {
        self.queue = VecDeque::new();
        self.queued_bytes = 0;
        self.closed = Some(CloseReason::SlowReader);
        self.update_account();
    }

    fn update_account(&mut self) {
        self.replies.set(self.queued_bytes + self.taken_bytes);
    }
}

#[cfg(test)]
mod tests;
