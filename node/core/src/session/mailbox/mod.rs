//! Queues the outgoing messages of one connection, in order and within a bound.
//!
//! Every message to a client passes through this queue. The connection enqueues replies to reads,
//! and the apply listener enqueues events and replies to writes. Both hold the replica's lock
//! meanwhile, so the order of the queue is the order of the replicated states.
mod close_reason;
mod delivery;
mod missed_events;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

pub use close_reason::CloseReason;
pub(crate) use delivery::{ConnectResponse, Delivery, Interleaved, WaitingReads, WatchNotice, WatcherId};
use machine::{EventId, Replay, ReplayScope};
pub(crate) use missed_events::MissedEvents;
use parking_lot::{Mutex, MutexGuard};
use proto::limits::{CATCH_UP_LIVE_EVENTS_MAX, MAILBOX_EVENTS_MAX};
use proto::{Code, Reply, Seq, Zxid};
use tokio::sync::Notify;

use super::event_block::{BLOCK_BYTES, Events, Selection, StoredEvent};
use crate::budget::{Account, ClientBudget};

/// Deliveries for which an empty mailbox keeps its memory.
const MAILBOX_CAPACITY_KEPT: usize = 32;

/// The outgoing queue of one connection.
///
/// Invariants:
/// * at most [`MAILBOX_EVENTS_MAX`] live events wait;
/// * a delivery counts in the [budget](crate::budget) until all taken with it are encoded;
/// * nothing is enqueued after a close.
#[derive(Debug)]
pub struct Mailbox {
    state: Mutex<State>,
    wakeup: Notify,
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
            wakeup: Notify::new(),
            is_asked_to_leave: AtomicBool::new(false),
            limit_error,
        }
    }

    /// Enqueues a live event and wakes the connection.
    pub(crate) fn push_event(&self, event: &StoredEvent) {
        self.push_and_unlock(self.state.lock(), |state| state.push_event(event));
    }

    /// Enqueues a live event of a watch that is still catching up, as a place in the history. So a
    /// long catch-up cannot overflow the mailbox. Returns false while few events wait.
    pub(crate) fn defer_event(&self, scope: Arc<ReplayScope>, event: EventId) -> bool {
        let mut state = self.state.lock();
        if state.closed.is_some()
            || !(CATCH_UP_LIVE_EVENTS_MAX..MAILBOX_EVENTS_MAX).contains(&state.queued.events)
        {
            return false;
        }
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
        self.push_and_unlock(self.state.lock(), |state| state.push_or_overflow(delivery));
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

    /// Leaves reads to the apply of the write before them. Returns `false` if that is over.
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
        self.wakeup.notify_one();
    }

    fn push_and_unlock(&self, mut state: MutexGuard<'_, State>, push: impl FnOnce(&mut State)) {
        let was_empty = state.queue.is_empty();
        let reason_before = state.closed;
        push(&mut state);
        let wake = was_empty || state.closed != reason_before;
        drop(state);
        // The push that finds the mailbox empty wakes the connection, which then takes everything.
        if wake {
            self.wakeup.notify_one();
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
            self.wakeup.notify_one();
        }
    }

    /// Asks the connection to answer the requests that it has read, and then to close.
    pub fn ask_to_leave(&self) {
        self.is_asked_to_leave.store(true, Ordering::Release);
        self.wakeup.notify_one();
    }

    /// Returns whether [`Self::ask_to_leave`] was called.
    pub(crate) fn is_asked_to_leave(&self) -> bool {
        self.is_asked_to_leave.load(Ordering::Acquire)
    }

    /// Estimated bytes of the replies and missed events that are not encoded yet.
    pub(crate) fn reply_bytes(&self) -> usize {
        self.state.lock().replies.held()
    }

    /// Whether the mailbox holds more than its share of an exhausted pool.
    pub(crate) fn exhausts_budget(&self) -> bool {
        let state = self.state.lock();
        state.events.pool().is_exhausted_by(state.event_bytes()) || state.replies.exhausts_pool()
    }

    /// Returns whether deliveries are still enqueued.
    pub fn is_open(&self) -> bool {
        self.state.lock().closed.is_none()
    }

    /// Moves all waiting deliveries to `into` if it is empty: what was taken before must be sent
    /// first. Returns the reason if the connection closes after them.
    pub fn take(&self, into: &mut VecDeque<Delivery>) -> Option<CloseReason> {
        self.state.lock().take(into)
    }

    /// As [`Self::take`], and returns all notices too. None of them is missing for the deliveries.
    pub(crate) fn take_with_notices(
        &self,
        into: &mut VecDeque<Delivery>,
    ) -> (Option<CloseReason>, Vec<WatchNotice>) {
        let mut state = self.state.lock();
        (state.take(into), std::mem::take(&mut state.notices))
    }

    /// Waits until a delivery is enqueued or the connection is closed.
    pub async fn wait(&self) {
        self.wakeup.notified().await;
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
        if self.replies.held() > held_before && self.replies.pool().is_overdrawn_by(self.replies.held()) {
            self.overflow();
        }
    }

    fn push_event(&mut self, event: &StoredEvent) {
        if self.closed.is_some() {
            return;
        }
        if self.queued.events == MAILBOX_EVENTS_MAX || self.events.pool().is_overdrawn_by(self.event_bytes())
        {
            return self.overflow();
        }
        self.queued.events += 1;
        let reference_bytes = if let Some(Delivery::Events(events)) = self.queue.back_mut() {
            if !events.push(event) {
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

    /// The memory that the live events keep in use.
    const fn event_bytes(&self) -> usize {
        self.events.held() + self.queued.block_bytes + self.taken.block_bytes
    }

    fn update_accounts(&mut self) {
        self.replies.set(self.queued.reply_bytes + self.taken.reply_bytes);
        self.events.set(self.queued.reference_bytes + self.taken.reference_bytes);
    }
}

#[cfg(test)]
mod tests {
    use proto::Xid;

    use super::*;
    use crate::session::event_block::EventBlocks;

    fn answer(xid: i32) -> Delivery {
        Delivery::Reply { xid: Xid::new(xid), zxid: Zxid::ZERO, result: Ok(Reply::Empty) }
    }

    #[test]
    fn deliveries_are_taken_in_order() {
        let mailbox = Mailbox::default();
        mailbox.push(answer(1));
        mailbox.extend([answer(2), answer(3)]);
        let mut taken = VecDeque::new();
        assert_eq!(mailbox.take(&mut taken), None);
        assert_eq!(taken, [answer(1), answer(2), answer(3)]);
        mailbox.push(answer(4));
        assert_eq!(mailbox.take(&mut taken), None);
        assert_eq!(taken.len(), 3, "deliveries taken before are not sent yet");
        taken.clear();
        mailbox.take(&mut taken);
        assert_eq!(taken, [answer(4)]);
    }

    #[test]
    fn closed_mailbox_accepts_no_deliveries() {
        let mailbox = Mailbox::default();
        mailbox.push(answer(1));
        mailbox.close(CloseReason::ClosedByClient);
        mailbox.close(CloseReason::SessionMoved);
        mailbox.push(answer(2));
        let mut taken = VecDeque::new();
        assert_eq!(mailbox.take(&mut taken), Some(CloseReason::ClosedByClient));
        assert_eq!(taken, [answer(1)]);
    }

    /// The first byte of each event, and `None` for each other delivery.
    fn take_all(mailbox: &Mailbox) -> Vec<Option<u8>> {
        let mut taken = VecDeque::new();
        assert_eq!(mailbox.take(&mut taken), None);
        let bytes = taken.into_iter().flat_map(|delivery| match delivery {
            Delivery::Events(mut events) => std::iter::from_fn(|| Some(Some(events.pop()?[0]))).collect(),
            _ => vec![None],
        });
        bytes.collect()
    }

    #[test]
    fn each_mailbox_gets_its_own_events_of_the_shared_blocks_in_order() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut blocks = EventBlocks::default();
        let mut mailboxes = [1, 2, 100].map(|rarity| (rarity, Mailbox::default(), Vec::new()));
        for number in (0..=u8::MAX).cycle().take(20_000) {
            let event = blocks.store(vec![number; if number == 7 { 10_000 } else { 40 }].into());
            for (rarity, mailbox, expected) in &mut mailboxes {
                if random.u8(..*rarity) == 0 {
                    mailbox.push_event(&event);
                    expected.push(Some(number));
                }
                match random.u8(..) {
                    0 => assert_eq!(take_all(mailbox), std::mem::take(expected)),
                    1 => {
                        mailbox.push(answer(1));
                        expected.push(None);
                    }
                    _ => {}
                }
            }
        }
    }

    #[test]
    fn slow_reader_is_disconnected_while_a_catch_up_can_replay_its_events() {
        let mailbox = Mailbox::default();
        let mut blocks = EventBlocks::default();
        for _ in 0..=MAILBOX_EVENTS_MAX {
            assert!(mailbox.is_open());
            mailbox.push_event(&blocks.store("event".into()));
        }
        let mut taken = VecDeque::new();
        assert_eq!(mailbox.take(&mut taken), Some(CloseReason::SlowReader));
        assert!(taken.is_empty());
    }

    #[test]
    fn overdrawn_pool_closes_the_slow_reader_and_not_the_quick_one() {
        let budget = ClientBudget::with_pool_bytes(1 << 20);
        let mut blocks = EventBlocks::new(budget.events.clone());
        let [quick, slow] = [(); 2].map(|()| Mailbox::new(&budget, Code::SystemError));
        for _ in 0..1_000 {
            let event = blocks.store(vec![1; 10_000].into());
            quick.push_event(&event);
            slow.push_event(&event);
            assert_eq!(take_all(&quick), [Some(1)]);
            assert!(budget.used() <= 2 << 20);
        }
        assert!(!slow.is_open());
        drop(blocks);
        assert_eq!(budget.used(), 0);
    }

    #[tokio::test]
    async fn push_before_wait_wakes_the_connection() {
        let mailbox = Mailbox::default();
        mailbox.push(answer(1));
        mailbox.wait().await;
    }

    #[tokio::test]
    async fn close_wakes_the_connection_when_deliveries_wait() {
        let mailbox = Mailbox::default();
        mailbox.push(answer(1));
        mailbox.wait().await;
        mailbox.close(CloseReason::SessionExpired);
        mailbox.wait().await;
    }
}
