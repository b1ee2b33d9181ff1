//! Records which heartbeats the followers have answered, as the proof for a read index.
//!
//! A reply on the log stream names only a log position. openraft 0.10.0-alpha.37 takes it for the
//! answer to every request that ends at this position, also to one that it sent later and that
//! never arrived. So old replies can make a deposed leader believe in a fresh quorum. A heartbeat
//! is a call of its own, and its reply belongs to no other request.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::runtime::watch_channel;

/// The position of a heartbeat among all that this process has sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct HeartbeatNumber(u64);

/// For each member, the term and number of the newest heartbeat that it has accepted.
type Acks = BTreeMap<u64, (u64, HeartbeatNumber)>;

/// The heartbeats that this member has sent as a leader, and their answers. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct HeartbeatAcks {
    last_sent: Arc<AtomicU64>,
    acks: watch_channel::Sender<Acks>,
}

impl Default for HeartbeatAcks {
    fn default() -> Self {
        Self { last_sent: Arc::default(), acks: watch_channel::Sender::new(Acks::new()) }
    }
}

impl HeartbeatAcks {
    /// Numbers a heartbeat. The caller must not have begun to send it.
    pub(crate) fn next_number(&self) -> HeartbeatNumber {
        HeartbeatNumber(self.last_sent.fetch_add(1, Ordering::SeqCst) + 1)
    }

    /// Each heartbeat with a higher number than this is sent after the call.
    pub(super) fn last_sent(&self) -> HeartbeatNumber {
        HeartbeatNumber(self.last_sent.load(Ordering::SeqCst))
    }

    /// Records that `member` was still in `term` when it received this heartbeat.
    pub(crate) fn record(&self, member: u64, term: u64, number: HeartbeatNumber) {
        self.acks.send_modify(|acks| {
            let newest = acks.entry(member).or_insert((term, number));
            *newest = (term, number).max(*newest);
        });
    }

    /// Returns when a majority of each set of voters has accepted a heartbeat of `term` that was
    /// sent after `after`. The leader counts as one of them if it is a voter.
    pub(super) async fn wait_for_quorum(
        &self,
        leader: u64,
        voter_sets: &[BTreeSet<u64>],
        term: u64,
        after: HeartbeatNumber,
    ) {
        let has_quorum = |acks: &Acks| {
            let is_proof = |(ack_term, number): &(u64, HeartbeatNumber)| *ack_term == term && *number > after;
            let confirms = |voter: &&u64| **voter == leader || acks.get(voter).is_some_and(is_proof);
            voter_sets.iter().all(|voters| 2 * voters.iter().filter(confirms).count() > voters.len())
        };
        // This cannot fail, because `self` holds the sender.
        let _ = self.acks.subscribe().wait_for(has_quorum).await;
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    const TERM: u64 = 7;

    /// Whether member 1 has a quorum. Each answer is (member, term, sent after the question).
    fn is_confirmed(voter_sets: &[&[u64]], answers: &[(u64, u64, bool)]) -> bool {
        let acks = HeartbeatAcks::default();
        let old = acks.next_number();
        let question = acks.last_sent();
        let new = acks.next_number();
        for (member, term, is_new) in answers {
            acks.record(*member, *term, if *is_new { new } else { old });
        }
        let voter_sets: Vec<_> = voter_sets.iter().map(|voters| voters.iter().copied().collect()).collect();
        acks.wait_for_quorum(1, &voter_sets, TERM, question).now_or_never().is_some()
    }

    #[test]
    fn only_answers_to_later_heartbeats_of_the_term_count() {
        let three: &[&[u64]] = &[&[1, 2, 3]];
        assert!(is_confirmed(three, &[(2, TERM, true)]));
        assert!(is_confirmed(three, &[(2, TERM, true), (2, TERM, false)]), "replies were reordered");
        assert!(!is_confirmed(three, &[]));
        assert!(!is_confirmed(three, &[(2, TERM, false), (3, TERM, false)]));
        assert!(!is_confirmed(three, &[(2, TERM - 1, true), (3, TERM + 1, true)]));
    }

    #[test]
    fn quorum_is_a_majority_of_each_set_of_voters() {
        assert!(is_confirmed(&[&[1]], &[]));
        assert!(!is_confirmed(&[&[1, 2, 3]], &[(4, TERM, true)]), "an observer answered");
        assert!(!is_confirmed(&[&[1, 2, 3, 4]], &[(2, TERM, true)]));
        assert!(!is_confirmed(&[&[2, 3, 4]], &[(2, TERM, true)]), "the leader has no vote");
        let joint: &[&[u64]] = &[&[1, 2, 3], &[1, 4, 5]];
        assert!(!is_confirmed(joint, &[(2, TERM, true), (3, TERM, true)]));
        assert!(is_confirmed(joint, &[(2, TERM, true), (5, TERM, true)]));
    }
}
