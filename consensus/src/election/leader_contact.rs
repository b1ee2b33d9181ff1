//! Detects a leader without a quorum, and a leader that this member cannot call.
//!
//! Raft lets such a leader continue, and its followers keep following it. Their clients would keep
//! their connections and believe in their sessions, while the majority has long expired them. So a
//! leader without a quorum says so in each heartbeat. A member whose calls to the leader fail
//! reports no leader, even if it receives heartbeats: name resolution and firewalls may work in one
//! direction only.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Number of consecutive failed calls after which the leader counts as unreachable. A single one
/// may fail because a process was paused.
const FAILED_CALLS_MIN: u32 = 2;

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
    /// Whether this member's leader reported that in its last heartbeat.
    leader_has_no_quorum: AtomicBool,
    failed_calls: Mutex<FailedCalls>,
    /// When the last heartbeat arrived in each of the newest terms.
    heartbeats: Mutex<BTreeMap<u64, Instant>>,
    /// The newest term whose leader has begun to transfer its leadership.
    transferred_term: AtomicU64,
}

/// Consecutive unanswered calls to the leader of one term.
#[derive(Clone, Copy, Debug, Default)]
struct FailedCalls {
    term: u64,
    count: u32,
    /// When the first of them failed.
    since: Option<Instant>,
}

impl LeaderContact {
    /// Records whether this member is a leader without a quorum. It reports that only after
    /// `silence_max`, because the followers of a new leader need time to answer.
    pub(crate) fn set_no_quorum(&self, no_quorum: bool, silence_max: Duration) {
        let mut since = self.0.quorum_lost_since.lock();
        *since = no_quorum.then(|| since.unwrap_or_else(Instant::now));
        let lasts = since.is_some_and(|since| since.elapsed() >= silence_max);
        self.0.reports_no_quorum.store(lasts, Ordering::Relaxed);
    }

    /// Whether this member reports in its heartbeats that it has no quorum.
    pub(crate) fn reports_no_quorum(&self) -> bool {
        self.0.reports_no_quorum.load(Ordering::Relaxed)
    }

    /// Records a heartbeat of the leader of `term`, and what the leader reported in it.
    pub(super) fn record_heartbeat(&self, term: u64, received_at: Instant, no_quorum: bool) {
        self.0.leader_has_no_quorum.store(no_quorum, Ordering::Relaxed);
        let mut heartbeats = self.0.heartbeats.lock();
        heartbeats.insert(term, received_at);
        if heartbeats.len() > TERMS_REMEMBERED {
            heartbeats.pop_first();
        }
    }

    /// When the last heartbeat of the leader of `term` arrived.
    pub(crate) fn last_heartbeat(&self, term: u64) -> Option<Instant> {
        self.0.heartbeats.lock().get(&term).copied()
    }

    /// Records that the leader of `term`, which may be this member, transfers its leadership.
    pub(crate) fn record_transfer(&self, term: u64) {
        self.0.transferred_term.fetch_max(term, Ordering::Relaxed);
    }

    /// Whether the leader of `term` has begun to transfer its leadership.
    pub(crate) fn is_transferred(&self, term: u64) -> bool {
        self.0.transferred_term.load(Ordering::Relaxed) == term
    }

    /// Whether the leader reported in its last heartbeat that it has no quorum.
    pub(crate) fn leader_has_no_quorum(&self) -> bool {
        self.0.leader_has_no_quorum.load(Ordering::Relaxed)
    }

    /// Records whether the leader of this term answered a call.
    pub(crate) fn record_call(&self, term: u64, has_answered: bool) {
        let mut failed = self.0.failed_calls.lock();
        if has_answered || failed.term != term {
            *failed = FailedCalls { term, ..FailedCalls::default() };
        }
        if !has_answered {
            failed.count = failed.count.saturating_add(1);
            failed.since.get_or_insert_with(Instant::now);
        }
    }

    /// Whether the leader of this term has not answered this member's calls for `silence_max`. This
    /// does not find a failed leader: that one is detected earlier by its missing heartbeats, and
    /// clients need not reconnect for it.
    pub(crate) fn is_unreachable(&self, term: u64, silence_max: Duration) -> bool {
        let FailedCalls { term: failed_term, count, since } = *self.0.failed_calls.lock();
        failed_term == term
            && count >= FAILED_CALLS_MIN
            && since.is_some_and(|since| since.elapsed() >= silence_max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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

    #[tokio::test(start_paused = true)]
    async fn leader_is_unreachable_after_repeated_failures() {
        let silence_max = Duration::from_millis(400);
        let leader_contact = LeaderContact::default();
        let is_reachable_after = |term, has_answered| {
            leader_contact.record_call(term, has_answered);
            !leader_contact.is_unreachable(term, silence_max)
        };
        assert!(is_reachable_after(3, false));
        assert!(is_reachable_after(3, false), "the leader may have failed and be replaced soon");
        tokio::time::advance(silence_max).await;
        assert!(leader_contact.is_unreachable(3, silence_max));
        assert!(!leader_contact.is_unreachable(4, silence_max), "the next leader was not called yet");
        assert!(is_reachable_after(4, false));
        tokio::time::advance(silence_max).await;
        assert!(!leader_contact.is_unreachable(4, silence_max), "a single failed call is not enough");
        assert!(is_reachable_after(4, true));
        assert!(is_reachable_after(4, false), "the leader answered in between");
    }
}
