//! Breaks the tie between two members that send each other pre-vote requests at the same time.
//!
//! A pre-vote is not binding. Both would grant it, both would become candidates, and each would
//! vote for itself. There would be no leader, and the next attempts might collide again.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use proto::MemberId;

#[cfg(any(test, feature = "simulation"))]
use runtime::injected_bugs::{Bug, is_injected};
use storage::raft::types::LogId;

/// The pre-vote requests in flight, by number. Several to one member are in flight if the member is
/// distant. Clones share them.
#[derive(Clone, Debug, Default)]
pub(super) struct PreVoteTiebreak(Arc<Mutex<Requests>>);

#[derive(Debug, Default)]
struct Requests {
    /// The receiver of each request, and the end of this member's log when it was sent.
    in_flight: BTreeMap<u64, (MemberId, Option<LogId>)>,
    last_number: u64,
}

impl PreVoteTiebreak {
    /// Records a request to `member`, until the result is dropped.
    pub(super) fn request_started(&self, member: MemberId, last: Option<LogId>) -> PendingPreVote {
        let mut requests = self.0.lock();
        requests.last_number += 1;
        let number = requests.last_number;
        requests.in_flight.insert(number, (member, last));
        PendingPreVote { tiebreak: self.clone(), number }
    }

    /// Whether `own`, this member, takes precedence over `other`, which requests a pre-vote with a
    /// log that ends at `last`. It does if a request to `other` is in flight, both logs are equally
    /// long and its id is higher. If they are not, Raft itself rejects the shorter one.
    pub(super) fn takes_precedence(&self, own: MemberId, other: MemberId, last: Option<LogId>) -> bool {
        #[cfg(any(test, feature = "simulation"))]
        if is_injected(Bug::NoPreVoteTiebreak) {
            return false;
        }

        own > other && self.0.lock().in_flight.values().any(|request| *request == (other, last))
    }
}

/// A pre-vote request in flight.
#[derive(Debug)]
pub(crate) struct PendingPreVote {
    tiebreak: PreVoteTiebreak,
    number: u64,
}

impl Drop for PendingPreVote {
    fn drop(&mut self) {
        self.tiebreak.0.lock().in_flight.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn higher_id_wins_between_simultaneous_pre_votes() {
        let [one, two] = [1, 2].map(MemberId::new);
        let [shorter, longer] = [1, 2].map(|index| Some(LogId::new_term_index(1, index)));
        let tiebreak = PreVoteTiebreak::default();
        assert!(!tiebreak.takes_precedence(two, one, longer), "no request in flight");

        let pending = tiebreak.request_started(one, longer);
        drop(tiebreak.request_started(one, longer));
        assert!(tiebreak.takes_precedence(two, one, longer), "the first request is still in flight");
        assert!(!tiebreak.takes_precedence(two, one, shorter), "Raft itself rejects the shorter log");

        drop(pending);
        assert!(!tiebreak.takes_precedence(two, one, longer), "the request was answered");

        let _pending = tiebreak.request_started(two, longer);
        assert!(!tiebreak.takes_precedence(one, two, longer));
    }
}
