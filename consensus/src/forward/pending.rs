//! Keeps this member's proposals in order until they are applied here.
//!
//! The leader sends no result back, and a proposal can be lost when the leader changes. So each one
//! stays in this queue until this member sees it applied, and every new stream to a leader resends
//! the whole queue. To a client, a leader's death is therefore only a pause.

use std::any::Any;
use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use machine::{Action, Applied, Command, ConnectionId, Machine, Outcome};
use parking_lot::Mutex;
use proto::{Attachment, Seq, SessionId};
use tokio::sync::Notify;
use tokio::time::Instant;
use tracing::error;

use storage::entry::{self, Proposal};
use storage::replica::ApplyHook;

/// The proposals of this member's clients that it has not seen applied. Each reader has a position
/// of its own, and starts again at the oldest proposal after the stream to the leader has ended.
/// The state machine ignores duplicates.
///
/// The size needs no limit here, because the connections count their proposals in a common budget,
/// even after they have closed: see [`Self::keep_until_applied`].
#[derive(Debug, Default)]
pub(crate) struct PendingProposals {
    queue: Mutex<Queue>,
    /// Number of proposals. Kept separately, so that a member without clients takes no lock when it
    /// applies other members' transactions.
    len: AtomicUsize,
    /// Notified after each proposal.
    proposed: Notify,
    /// Notified when the queue becomes empty.
    emptied: Notify,
    /// Notified when everything must be sent again although the stream to the leader is intact.
    resend: Notify,
}

/// Limits of one read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadLimit {
    /// Number of transactions.
    pub(crate) transactions: usize,
    /// Number of bytes. A single larger transaction is still returned.
    pub(crate) bytes: usize,
}

/// The position of a reader: the number of proposals before the one that it reads next. Reading
/// starts at the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Position(u64);

impl PendingProposals {
    /// Appends a proposal.
    pub(crate) fn propose(&self, proposal: Proposal) {
        let key = Key::of_proposal(&proposal);
        let transaction = entry::encode(proposal);

        let mut queue = self.queue.lock();
        let is_new = queue.push(key, transaction);
        self.len.store(queue.len(), Ordering::Release);
        drop(queue);

        if !is_new {
            // A bug of the caller. The state machine would ignore the second proposal too.
            if cfg!(any(test, feature = "simulation")) {
                panic!("{key:?} was proposed twice");
            }
            error!(?key, "proposal ignored: another one with the same key is not applied yet");
        }
        self.proposed.notify_waiters();
    }

    /// Withdraws an open or attach. If it was sent to the leader already it may still be applied,
    /// but it is not sent again.
    pub(crate) fn withdraw(&self, connection: ConnectionId) {
        self.remove(&Key::Connect(connection));
    }

    /// Drops `guard` when all proposals so far have left the queue.
    pub(crate) fn keep_until_applied(&self, guard: Box<dyn Any + Send>) {
        let mut queue = self.queue.lock();
        if !queue.items.is_empty() {
            let end = queue.first + queue.items.len() as u64;
            queue.guards.push_back((end, guard));
        }
    }

    /// Returns the next proposals after `position` and the position after them, as soon as there
    /// are any. Proposals that were applied meanwhile are left out.
    pub(crate) async fn next(&self, position: Position, limit: ReadLimit) -> (Vec<Bytes>, Position) {
        loop {
            let mut proposed = std::pin::pin!(self.proposed.notified());
            // Registers for notifications before the queue is read, so that a proposal between the
            // two is not missed.
            proposed.as_mut().enable();

            let (transactions, next) = self.queue.lock().read(position, limit);
            if !transactions.is_empty() {
                return (transactions, next);
            }
            proposed.await;
        }
    }

    /// Returns when everything must be sent again although the stream to the leader is intact.
    pub(crate) async fn wait_for_resend(&self) {
        self.resend.notified().await;
    }

    /// Number of proposals that were not seen applied.
    pub(crate) fn len(&self) -> usize {
        self.len.load(Ordering::Acquire)
    }

    /// How long the oldest proposal has been the oldest; zero if there is none.
    pub(crate) fn oldest_age(&self) -> Duration {
        self.queue.lock().oldest_age()
    }

    /// Returns when all proposals of this member were seen applied.
    pub(crate) async fn wait_until_empty(&self) {
        loop {
            let mut emptied = std::pin::pin!(self.emptied.notified());
            emptied.as_mut().enable();
            if self.len() == 0 {
                return;
            }
            emptied.await;
        }
    }

    fn remove(&self, key: &Key) {
        let mut queue = self.queue.lock();
        queue.remove(key);
        self.update_len(&queue);
    }

    fn update_len(&self, queue: &Queue) {
        self.len.store(queue.len(), Ordering::Release);
        if queue.len() == 0 {
            self.emptied.notify_waiters();
        }
    }
}

impl ApplyHook for PendingProposals {
    fn applied(&self, _machine: &Machine, command: &Command, applied: &Applied) {
        // This member's proposals are counted before they are sent, so the count cannot be 0 when
        // one of them is applied.
        if self.len() == 0 || applied.outcome == Outcome::OutOfOrder {
            return;
        }
        if let Some(key) = Key::of_action(&command.action) {
            self.remove(&key);
        }
    }

    fn replaced(&self, machine: &Machine) {
        let mut queue = self.queue.lock();
        queue.resync(machine);
        self.update_len(&queue);
        drop(queue);

        // The snapshot may contain some of the remaining proposals, which are then never seen
        // applied. Sent again, they are recognised as duplicates or as fenced.
        self.resend.notify_one();
    }
}

/// Identifies a proposal. Keys are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Key {
    /// An open or attach. A client connection opens or attaches a session only once.
    Connect(ConnectionId),
    /// A write.
    Write(SessionId, Attachment, Seq),
    /// A watch update.
    UpdateWatches(SessionId, Attachment, u64),
    /// The progress of watchers.
    ConfirmEvents(u64),
    /// The expiry of a session that has lost events.
    ExpireSession(SessionId, Attachment),
}

impl Key {
    fn of_proposal(proposal: &Proposal) -> Self {
        match proposal {
            Proposal::Open { connection, .. } | Proposal::Attach { connection, .. } => {
                Self::Connect(*connection)
            }
            Proposal::Write { session, attachment, seq, .. } => Self::Write(*session, *attachment, *seq),
            Proposal::ConfirmEvents { id, .. } => Self::ConfirmEvents(*id),
            Proposal::ExpireSession { session, attachment } => Self::ExpireSession(*session, *attachment),
            Proposal::UpdateWatches { session, attachment, number, .. } => {
                Self::UpdateWatches(*session, *attachment, *number)
            }
        }
    }

    /// `None` for transactions that only a leader proposes.
    fn of_action(action: &Action) -> Option<Self> {
        match action {
            Action::Open { connection, .. } | Action::Attach { connection, .. } => {
                Some(Self::Connect(*connection))
            }
            Action::Write { session, attachment, seq, .. } => Some(Self::Write(*session, *attachment, *seq)),
            Action::UpdateWatches { session, attachment, number, .. } => {
                Some(Self::UpdateWatches(*session, *attachment, *number))
            }
            Action::ConfirmEvents { id, .. } => Some(Self::ConfirmEvents(*id)),
            Action::ExpireSession { session, attachment } => Some(Self::ExpireSession(*session, *attachment)),
            Action::SetMemberList { .. }
            | Action::SetClusterId { .. }
            | Action::FinishReconfig { .. }
            | Action::ExpireZnode { .. }
            | Action::RaiseFeatureLevel { .. } => None,
        }
    }
}

/// Proposals in order, with an index by key.
///
/// Invariants:
/// * `positions` holds exactly the keys of the items that are `Some`;
/// * the item at position `first + n` is `items[n]`;
/// * the first item is `Some`, unless `items` is empty.
#[derive(Debug, Default)]
struct Queue {
    items: VecDeque<Option<(Key, Bytes)>>,
    first: u64,
    positions: HashMap<Key, u64>,
    /// Values that are dropped when `first` reaches their position.
    guards: VecDeque<(u64, Box<dyn Any + Send>)>,
    /// The position of the oldest item when its age was last requested, and when it was first seen
    /// there. A timestamp for each item would slow down every write.
    oldest_seen: Option<(u64, Instant)>,
}

impl Queue {
    fn oldest_age(&mut self) -> Duration {
        if self.items.is_empty() {
            self.oldest_seen = None;
            return Duration::ZERO;
        }

        let since = match self.oldest_seen {
            Some((position, since)) if position == self.first => since,
            _ => Instant::now(),
        };
        self.oldest_seen = Some((self.first, since));
        since.elapsed()
    }

    fn len(&self) -> usize {
        self.positions.len()
    }

    /// Appends a transaction. If the queue already contains `key`, it changes nothing and returns
    /// `false`.
    #[must_use]
    fn push(&mut self, key: Key, transaction: Bytes) -> bool {
        let Entry::Vacant(position) = self.positions.entry(key) else { return false };
        position.insert(self.first + self.items.len() as u64);
        self.items.push_back(Some((key, transaction)));
        true
    }

    fn remove(&mut self, key: &Key) {
        let Some(position) = self.positions.remove(key) else { return };
        if let Some(item) = self.offset(position).and_then(|offset| self.items.get_mut(offset)) {
            *item = None;
        }

        // A hole in the middle stays, so that the positions of the readers remain valid.
        while let Some(None) = self.items.front() {
            self.items.pop_front();
            self.first += 1;
        }
        while self.guards.pop_front_if(|(end, _)| *end <= self.first).is_some() {}
    }

    fn read(&self, position: Position, limit: ReadLimit) -> (Vec<Bytes>, Position) {
        let mut taken = Vec::new();
        let mut bytes = 0;
        let mut next = position.0.max(self.first);
        let offset = self.offset(next).unwrap_or(self.items.len());

        for item in self.items.range(offset.min(self.items.len())..) {
            if let Some((_, transaction)) = item {
                let is_full = bytes + transaction.len() > limit.bytes || taken.len() == limit.transactions;
                if is_full && !taken.is_empty() {
                    break;
                }
                bytes += transaction.len();
                taken.push(transaction.clone());
            }
            next += 1;
        }
        (taken, Position(next))
    }

    /// Removes the proposals that `machine` shows to be applied or rejected permanently.
    fn resync(&mut self, machine: &Machine) {
        let has_connects = self.positions.keys().any(|key| matches!(key, Key::Connect(_)));
        let connections: HashSet<ConnectionId> = if has_connects {
            machine.sessions().map(|session| session.connection).collect()
        } else {
            HashSet::new()
        };

        let is_done = |key: &Key| match *key {
            Key::Connect(connection) => connections.contains(&connection),
            // The session has ended, has a newer attachment, or has passed this write.
            Key::Write(id, attachment, seq) => machine
                .session(id)
                .is_none_or(|session| (session.attachment, session.next_seq) > (attachment, seq)),
            // Sending one of these twice does no harm.
            Key::UpdateWatches(id, ..) | Key::ExpireSession(id, _) => machine.session(id).is_none(),
            Key::ConfirmEvents(_) => false,
        };

        let done: Vec<Key> = self.positions.keys().copied().filter(is_done).collect();
        for key in done {
            self.remove(&key);
        }
    }

    fn offset(&self, position: u64) -> Option<usize> {
        usize::try_from(position.checked_sub(self.first)?).ok()
    }
}

#[cfg(test)]
mod tests {
    use proto::{MemberId, OpCode, Text, Zxid};

    use super::*;

    const ALL: ReadLimit = ReadLimit { transactions: usize::MAX, bytes: usize::MAX };

    fn write(session: i64, seq: u64) -> Proposal {
        Proposal::Write {
            session: SessionId::from_wire(session),
            attachment: Attachment::new(1),
            seq: Seq::new(seq),
            identities: Vec::new(),
            op: OpCode::Delete,
            body: Bytes::from_static(b"\0\0\0\x02/a\0\0\0\0"),
        }
    }

    fn open(connection: u64) -> Proposal {
        let connection = ConnectionId { member: MemberId::new(1), boot: 7, number: connection };
        Proposal::Open { connection, password: [0; 16], timeout_ms: 1_000, address: Text::new() }
    }

    fn command(proposal: &Proposal) -> Command {
        entry::decode(&entry::encode_batch(
            0,
            machine::EntryFlags::default(),
            vec![entry::encode(proposal.clone())],
        ))
        .unwrap()
        .remove(0)
    }

    fn apply(pending: &PendingProposals, proposal: &Proposal, outcome: Outcome) {
        let applied = Applied { zxid: Zxid::ZERO, outcome, changes: Default::default(), over_quota: None };
        pending.applied(&Machine::default(), &command(proposal), &applied);
    }

    fn read(pending: &PendingProposals, position: Position, limit: ReadLimit) -> (Vec<Bytes>, Position) {
        let queue = pending.queue.lock();
        assert_invariants(&queue);
        queue.read(position, limit)
    }

    fn assert_invariants(queue: &Queue) {
        for (key, position) in &queue.positions {
            let item = &queue.items[queue.offset(*position).unwrap()];
            assert_eq!(item.as_ref().map(|item| item.0), Some(*key));
        }
        assert_eq!(queue.items.iter().flatten().count(), queue.positions.len());
        assert!(!matches!(queue.items.front(), Some(None)));
    }

    fn bytes(proposals: &[Proposal]) -> Vec<Bytes> {
        proposals.iter().cloned().map(entry::encode).collect()
    }

    #[test]
    fn proposals_are_read_once_and_in_order() {
        let pending = PendingProposals::default();
        let all = [open(1), write(5, 1), write(5, 2), write(6, 1)];
        for proposal in &all {
            pending.propose(proposal.clone());
        }

        let (first, position) =
            read(&pending, Position::default(), ReadLimit { transactions: 3, bytes: usize::MAX });
        assert_eq!(first, bytes(&all[..3]));

        let (rest, position) = read(&pending, position, ALL);
        assert_eq!(rest, bytes(&all[3..]));
        assert_eq!(read(&pending, position, ALL), (Vec::new(), position));
    }

    #[test]
    fn duplicate_key_changes_nothing() {
        let mut queue = Queue::default();
        let [first, second] = [write(5, 1), write(5, 2)].map(|proposal| Key::of_proposal(&proposal));
        assert!(queue.push(first, Bytes::from_static(b"1")));
        assert!(!queue.push(first, Bytes::from_static(b"again")));
        assert!(queue.push(second, Bytes::from_static(b"2")));
        assert_invariants(&queue);

        queue.remove(&first);
        assert_invariants(&queue);
        assert_eq!(queue.read(Position::default(), ALL).0, [Bytes::from_static(b"2")]);
    }

    #[test]
    fn new_stream_starts_at_the_oldest_unapplied_proposal() {
        let pending = PendingProposals::default();
        let all = [write(5, 1), write(6, 1), write(5, 2), write(5, 3)];
        for proposal in &all {
            pending.propose(proposal.clone());
        }

        let (_, position) = read(&pending, Position::default(), ALL);
        apply(&pending, &all[0], Outcome::Duplicate);
        apply(&pending, &all[2], Outcome::Obsolete);
        assert_eq!(pending.len(), 2);
        assert_eq!(read(&pending, Position::default(), ALL).0, bytes(&[all[1].clone(), all[3].clone()]));

        // A reader at the end stays at the end.
        assert_eq!(read(&pending, position, ALL).0, Vec::<Bytes>::new());
        pending.propose(write(6, 2));
        assert_eq!(read(&pending, position, ALL).0, bytes(&[write(6, 2)]));
    }

    #[test]
    fn fenced_proposal_is_done_and_one_after_a_gap_is_not() {
        let pending = PendingProposals::default();
        pending.propose(write(5, 1));
        apply(&pending, &write(5, 1), Outcome::OutOfOrder);
        assert_eq!(pending.len(), 1);

        let session = SessionId::from_wire(5);
        let fenced = Outcome::Fenced { session, attachment: Attachment::new(1), seq: Seq::new(1) };
        apply(&pending, &write(5, 1), fenced);
        assert_eq!(pending.len(), 0);
    }

    #[test]
    fn proposals_of_other_members_are_ignored() {
        let pending = PendingProposals::default();
        pending.propose(open(1));
        apply(&pending, &open(2), Outcome::Duplicate);
        apply(&pending, &write(5, 1), Outcome::Duplicate);
        assert_eq!(read(&pending, Position::default(), ALL).0, bytes(&[open(1)]));

        // Applied twice, because it was sent twice.
        apply(&pending, &open(1), Outcome::Duplicate);
        apply(&pending, &open(1), Outcome::Duplicate);
        assert_eq!(pending.len(), 0);
    }

    #[test]
    fn withdrawn_proposal_is_not_sent_again() {
        let pending = PendingProposals::default();
        let all = [open(1), open(2), write(5, 1)];
        for proposal in &all {
            pending.propose(proposal.clone());
        }

        let Proposal::Open { connection, .. } = all[1] else { panic!("not an open") };
        pending.withdraw(connection);
        pending.withdraw(connection);
        assert_eq!(read(&pending, Position::default(), ALL).0, bytes(&[all[0].clone(), all[2].clone()]));

        // It had been sent already.
        apply(&pending, &all[1], Outcome::Duplicate);
        assert_eq!(pending.len(), 2);
    }

    #[test]
    fn snapshot_removes_proposals_that_it_contains() {
        let mut machine = Machine::new();
        let Outcome::Opened { session, .. } = machine.apply(&command(&open(1))).outcome else {
            panic!("not opened")
        };
        machine.apply(&command(&write(session.to_wire(), 1)));

        let pending = PendingProposals::default();
        let rest = [write(session.to_wire(), 2), open(2)];
        for proposal in [open(1), write(session.to_wire(), 1), write(99, 1)].iter().chain(&rest) {
            pending.propose(proposal.clone());
        }

        pending.replaced(&machine);
        assert_eq!(read(&pending, Position::default(), ALL).0, bytes(&rest));
    }

    #[test]
    fn read_is_limited_but_never_empty() {
        let pending = PendingProposals::default();
        pending.propose(write(5, 1));
        pending.propose(write(5, 2));
        let one_byte = ReadLimit { transactions: 10, bytes: 1 };
        let (first, position) = read(&pending, Position::default(), one_byte);
        assert_eq!(first, bytes(&[write(5, 1)]));
        assert_eq!(read(&pending, position, one_byte).0, bytes(&[write(5, 2)]));
    }

    #[tokio::test]
    async fn queue_is_empty_after_the_last_apply() {
        use futures_util::FutureExt;

        let pending = PendingProposals::default();
        pending.wait_until_empty().await;
        pending.propose(write(5, 1));
        pending.propose(write(5, 2));

        let mut drained = std::pin::pin!(pending.wait_until_empty());
        assert!(drained.as_mut().now_or_never().is_none());

        apply(&pending, &write(5, 1), Outcome::Duplicate);
        assert!(drained.as_mut().now_or_never().is_none());

        apply(&pending, &write(5, 2), Outcome::Duplicate);
        drained.await;
    }

    #[tokio::test]
    async fn proposal_wakes_a_waiting_reader() {
        let pending = PendingProposals::default();
        let (read, ()) = tokio::join!(pending.next(Position::default(), ALL), async {
            tokio::task::yield_now().await;
            pending.propose(write(5, 1));
        });
        assert_eq!(read.0, bytes(&[write(5, 1)]));
    }
}
