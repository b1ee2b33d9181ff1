//! Detects a leader without a quorum, and a leader that this member cannot reach.
//!
//! Raft lets such a leader continue, and its followers keep following it. Their clients would keep
//! their connections and believe in their sessions, while the majority has long expired them. So:
//!
//! * A leader without a quorum says so in each heartbeat.
//! * A member whose calls to the leader go unanswered reports no leader, even if it receives
//!   heartbeats. Name resolution and firewalls can cause such a *one-way link*. The member says so
//!   in its answers, and the leader hands over if no quorum can reach it.
//!
//! [`LeaderContact`] holds the facts for both rules. It also keeps the last heartbeat that this
//! member has received, and whether the leader has begun to transfer its leadership.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use proto::MemberId;
use tokio::time::Instant;

/// Number of terms whose last heartbeat is remembered: the current one, and the one that it ended.
const TERMS_REMEMBERED: usize = 2;

/// The leader's contact with its quorum and with this member. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct LeaderContact(Arc<ContactState>);

#[derive(Debug, Default)]
struct ContactState {
    /// Since when this member has been a leader without a quorum.
    quorum_lost_since: Mutex<Option<Instant>>,
    /// Whether this member, as the leader, reports in its heartbeats that it has no quorum.
    reports_no_quorum: AtomicBool,
    unanswered: Mutex<Unanswered>,
    /// The last heartbeat in each of the newest terms.
    heartbeats: Mutex<BTreeMap<u64, ReceivedHeartbeat>>,
    /// The newest term whose leader has begun to transfer its leadership.
    transferred_term: AtomicU64,
}

/// How long the leader of a term has not answered this member's calls.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Unanswered {
    term: u64,
    /// The commit index in its last answer.
    committed: u64,
    pub(super) total: Duration,
    /// The part of that time in which its heartbeats kept arriving, which indicates a one-way link.
    pub(super) while_heard: Duration,
}

/// A leader's heartbeat, as this member has received it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReceivedHeartbeat {
    pub(crate) leader: MemberId,
    pub(crate) term: u64,
    pub(crate) at: Instant,
    /// Whether the leader reports that it has no quorum.
    pub(crate) has_no_quorum: bool,
    /// Whether the leader reports that a quorum without this member has much faster disks.
    pub(crate) is_spare: bool,
    /// When the stream that would have carried the next heartbeat broke.
    pub(crate) stream_broke_at: Option<Instant>,
}

impl LeaderContact {
    /// Records whether this member is a leader without a quorum. It reports that only after
    /// `silence_max`, because the followers of a new leader need time to answer.
    pub(crate) fn set_no_quorum(&self, no_quorum: bool, silence_max: Duration) {
        let mut since = self.0.quorum_lost_since.lock();
        if no_quorum {
            since.get_or_insert_with(Instant::now);
        } else {
            *since = None;
        }

        let lasts = since.is_some_and(|since| since.elapsed() >= silence_max);
        self.0.reports_no_quorum.store(lasts, Ordering::Relaxed);
    }

    /// Whether this member reports in its heartbeats that it has no quorum.
    pub(crate) fn reports_no_quorum(&self) -> bool {
        self.0.reports_no_quorum.load(Ordering::Relaxed)
    }

    /// Records a heartbeat. Returns the one before it in the same term.
    ///
    /// After a silence of more than `silence_max`, the unanswered calls so far no longer count as a
    /// one-way link. A partition heals in one direction a moment before the other, and the leader
    /// would otherwise hand over just then.
    pub(super) fn record_heartbeat(
        &self,
        heartbeat: ReceivedHeartbeat,
        silence_max: Duration,
    ) -> Option<ReceivedHeartbeat> {
        let mut heartbeats = self.0.heartbeats.lock();
        let previous = heartbeats.insert(heartbeat.term, heartbeat);
        if previous.is_some_and(|previous| heartbeat.at - previous.at > silence_max) {
            self.0.unanswered.lock().while_heard = Duration::ZERO;
        }

        if heartbeats.len() > TERMS_REMEMBERED {
            heartbeats.pop_first();
        }
        previous
    }

    /// Records that a stream from `member` has broken, whose last message arrived at `heard_at`. It
    /// is ignored if a later heartbeat has arrived by another route.
    pub(super) fn record_broken_stream(&self, member: MemberId, heard_at: Instant) {
        if let Some(last) = self.0.heartbeats.lock().values_mut().next_back()
            && last.leader == member
            && last.at <= heard_at
        {
            last.stream_broke_at.get_or_insert_with(Instant::now);
        }
    }

    /// The last heartbeat of the leader of `term`.
    pub(crate) fn last_heartbeat(&self, term: u64) -> Option<ReceivedHeartbeat> {
        self.0.heartbeats.lock().get(&term).copied()
    }

    /// The last heartbeat of the newest leader.
    pub(super) fn newest_heartbeat(&self) -> Option<ReceivedHeartbeat> {
        self.0.heartbeats.lock().values().next_back().copied()
    }

    /// Records that the leader of `term`, which may be this member, transfers its leadership.
    pub(crate) fn record_transfer(&self, term: u64) {
        self.0.transferred_term.fetch_max(term, Ordering::Relaxed);
    }

    /// Whether the leader of `term` has begun to transfer its leadership.
    pub(crate) fn is_transferred(&self, term: u64) -> bool {
        self.0.transferred_term.load(Ordering::Relaxed) == term
    }

    /// Records that the leader of this term has answered a call, with this commit index.
    pub(crate) fn record_answer(&self, term: u64, committed: u64) {
        *self.0.unanswered.lock() = Unanswered { term, committed, ..Unanswered::default() };
    }

    /// The commit index in the last answer of this term's leader, or 0.
    pub(crate) fn answered_commit_index(&self, term: u64) -> u64 {
        self.unanswered_for(term).committed
    }

    /// Records that this member has waited some more `time` for an answer from that leader. The
    /// caller counts in steps, so that a pause of this process is not held against the leader.
    pub(crate) fn record_wait(&self, term: u64, time: Duration) {
        let mut unanswered = self.0.unanswered.lock();
        if unanswered.term != term {
            *unanswered = Unanswered { term, ..Unanswered::default() };
        }

        unanswered.total += time;
        unanswered.while_heard += time;
    }

    /// How long the leader of this term has not answered this member's calls.
    pub(super) fn unanswered_for(&self, term: u64) -> Unanswered {
        let unanswered = *self.0.unanswered.lock();
        if unanswered.term == term { unanswered } else { Unanswered::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn heartbeat(at: Instant) -> ReceivedHeartbeat {
        let leader = MemberId::new(2);
        ReceivedHeartbeat { leader, term: 3, at, has_no_quorum: false, is_spare: true, stream_broke_at: None }
    }

    #[test]
    fn broken_stream_counts_only_until_the_next_heartbeat() {
        let contact = LeaderContact::default();
        let first = Instant::now();
        let second = first + Duration::from_millis(60);
        let counts = |member, heard_at| {
            contact.record_broken_stream(MemberId::new(member), heard_at);
            contact.newest_heartbeat().unwrap().stream_broke_at.is_some()
        };

        contact.record_heartbeat(heartbeat(first), Duration::MAX);
        assert!(!counts(1, first), "the stream of an earlier leader");
        assert!(counts(2, first));

        contact.record_heartbeat(heartbeat(second), Duration::MAX);
        assert!(!counts(2, first), "a stream that the leader has replaced");
    }

    #[tokio::test(start_paused = true)]
    async fn leader_reports_a_lasting_quorum_loss() {
        let silence_max = Duration::from_millis(400);
        let leader_contact = LeaderContact::default();
        let reports = |no_quorum| {
            leader_contact.set_no_quorum(no_quorum, silence_max);
            leader_contact.reports_no_quorum()
        };

        assert!(!reports(true));
        tokio::time::advance(silence_max / 2).await;
        assert!(!reports(true));
        tokio::time::advance(silence_max / 2).await;
        assert!(reports(true));
        assert!(!reports(false));
        assert!(!reports(true), "the quorum answered in between");
    }

    #[test]
    fn healed_partition_is_no_one_way_link() {
        let step = Duration::from_millis(250);
        let silence_max = Duration::from_millis(400);
        let contact = LeaderContact::default();
        let start = Instant::now();

        // In each step a call stays unanswered, and `h` is a heartbeat at its end.
        let steps = "hhh....hhh".chars().zip(1..).map(|(event, steps)| {
            contact.record_wait(3, step);
            if event == 'h' {
                contact.record_heartbeat(heartbeat(start + steps * step), silence_max);
            }
            contact.unanswered_for(3).while_heard.as_millis() / step.as_millis()
        });

        assert_eq!(steps.collect::<Vec<_>>(), [1, 2, 3, 4, 5, 6, 7, 0, 1, 2]);
        assert_eq!(contact.unanswered_for(3).total, 10 * step, "the member does not serve before an answer");
    }

    #[test]
    fn waits_add_up_until_the_leader_answers_or_changes() {
        let step = Duration::from_millis(250);
        let contact = LeaderContact::default();
        contact.record_wait(3, step);
        contact.record_wait(3, step);
        assert_eq!([3, 4].map(|term| contact.unanswered_for(term).total), [2 * step, Duration::ZERO]);

        contact.record_wait(4, step);
        assert_eq!(contact.unanswered_for(4).total, step);

        contact.record_answer(4, 0);
        assert_eq!(contact.unanswered_for(4).total, Duration::ZERO);
    }
}
