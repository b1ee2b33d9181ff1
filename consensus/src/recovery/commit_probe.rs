//! Keeps a member that may have an old copy of its disk from outvoting the newest data.
//!
//! Raft never elects a leader that lacks a committed entry, because every quorum includes a member
//! that has acknowledged that entry. A member restored from a copy has forgotten its
//! acknowledgement, and cannot tell from its disk. But it must have restarted. So from its start
//! until it has caught up with a leader, each member asks the voters for their last commit. It
//! supports no candidate or leader that lacks one of those commits, and does not stand for election
//! if it lacks one itself.
//!
//! With intact disks, such a member could not have won anyway. The only cost is a short wait for a
//! voter that does not answer.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use proto::MemberId;
use proto::limits::COMMIT_PROBE_TIMEOUT;
#[cfg(any(test, feature = "simulation"))]
use runtime::injected_bugs;
use storage::raft::types::LogId;
use tokio::time::Instant;

use crate::raft::quorum::VoterSets;
use crate::timeouts::AdaptiveTimeouts;

/// What the peers have answered since this member's start. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct CommitProbe {
    own: MemberId,
    timeouts: AdaptiveTimeouts,
    /// `None` once this member has caught up.
    recent: Arc<Mutex<Option<RecentPeers>>>,
}

#[derive(Debug, Default)]
struct RecentPeers {
    /// The first and the last time of the current contact with each peer. A contact begins with an
    /// answer, or with the first attempt to form a quorum with that peer, and ends with a silence.
    contacts: BTreeMap<MemberId, Range<Instant>>,
    /// When each peer last answered, and its last commit, unless its log has diverged.
    answers: BTreeMap<MemberId, (Instant, Option<LogId>)>,
}

impl CommitProbe {
    pub(crate) fn new(own: MemberId, timeouts: AdaptiveTimeouts) -> Self {
        let recent = Some(RecentPeers::default());
        // Other bugs lose commits too. The oracles must find them without this rule.
        #[cfg(any(test, feature = "simulation"))]
        let recent = recent.filter(|_| !injected_bugs::has_any());

        Self { own, timeouts, recent: Arc::new(Mutex::new(recent)) }
    }

    /// Records the answer of a peer.
    pub(crate) fn record(&self, peer: MemberId, committed: Option<LogId>) {
        self.with_recent(|recent, now| {
            recent.record_contact(peer, now);
            recent.answers.insert(peer, (now, committed));
        });
    }

    /// Records that this member has every committed entry.
    pub(crate) fn end(&self) {
        *self.recent.lock() = None;
    }

    /// Whether this member still needs answers.
    pub(crate) fn is_open(&self) -> bool {
        self.recent.lock().is_some()
    }

    /// A voter that has committed more than a log with this end contains.
    pub(crate) fn voter_ahead_of(&self, log_end: Option<LogId>) -> Option<MemberId> {
        self.with_recent(|recent, _| voter_ahead_of(log_end, recent.commits())).flatten()
    }

    /// Whether this member may form a quorum with `peer`, for a log with this end. It may if all
    /// voters have answered or it has waited long enough for them, and none has committed more.
    pub(crate) fn allows(&self, voters: &VoterSets, peer: MemberId, log_end: Option<LogId>) -> bool {
        let allows = |recent: &mut RecentPeers, now| {
            // The others may be starting too, or a partition may have ended for all of them.
            let wait = COMMIT_PROBE_TIMEOUT + self.timeouts.round_trips().to_farthest_voter();
            let has_waited = recent.record_contact(peer, now) >= wait;
            let has_all = voters.ids().all(|voter| voter == self.own || recent.answers.contains_key(&voter));

            (has_all || has_waited) && voter_ahead_of(log_end, recent.commits()).is_none()
        };
        self.with_recent(allows).unwrap_or(true)
    }

    /// Runs `action` on the recent answers. Silent peers are dropped first, so that a dead voter
    /// does not block anything for long.
    fn with_recent<T>(&self, action: impl FnOnce(&mut RecentPeers, Instant) -> T) -> Option<T> {
        let mut recent = self.recent.lock();
        let recent = recent.as_mut()?;

        // A contact must outlast the pause between two requests of a candidate.
        let silence_max = self.timeouts.sync_limit() + self.timeouts.quorum_silence_max();
        let now = Instant::now();
        recent.contacts.retain(|_, contact| now - contact.end < silence_max);
        recent.answers.retain(|_, (at, _)| now - *at < silence_max);

        Some(action(recent, now))
    }
}

impl RecentPeers {
    /// Returns how long the contact has lasted.
    fn record_contact(&mut self, peer: MemberId, now: Instant) -> Duration {
        let contact = self.contacts.entry(peer).or_insert(now..now);
        contact.end = now;
        now - contact.start
    }

    fn commits(&self) -> impl Iterator<Item = (MemberId, Option<LogId>)> {
        self.answers.iter().map(|(peer, (_, committed))| (*peer, *committed))
    }
}

/// The voter with the newest of these commits, if a log with this end lacks that commit.
pub(crate) fn voter_ahead_of(
    log_end: Option<LogId>,
    commits: impl Iterator<Item = (MemberId, Option<LogId>)>,
) -> Option<MemberId> {
    let (voter, newest) = commits.max_by_key(|(_, committed)| *committed)?;
    (newest > log_end).then_some(voter)
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;
    use runtime::ElectionTimeouts;

    const SYNC_LIMIT: Duration = Duration::from_secs(10);

    /// The commit probe of member 1 of three.
    fn probe() -> CommitProbe {
        CommitProbe::new(MemberId::new(1), AdaptiveTimeouts::new(ElectionTimeouts::default(), SYNC_LIMIT))
    }

    fn supports_member_2(probe: &CommitProbe, last_index: u64) -> bool {
        probe.allows(
            &VoterSets::from_ids(&[&[1, 2, 3]]),
            MemberId::new(2),
            Some(LogId::new_term_index(4, last_index)),
        )
    }

    #[tokio::test(start_paused = true)]
    async fn wait_for_a_silent_voter_begins_with_the_first_contact() {
        let probe = probe();
        advance(SYNC_LIMIT).await;
        assert!(!supports_member_2(&probe, 7));

        advance(COMMIT_PROBE_TIMEOUT).await;
        assert!(supports_member_2(&probe, 7));
    }

    #[tokio::test(start_paused = true)]
    async fn commit_of_a_voter_counts_until_that_voter_has_been_silent_for_long() {
        let probe = probe();
        probe.record(MemberId::new(2), None);
        probe.record(MemberId::new(3), Some(LogId::new_term_index(4, 8)));
        assert_eq!([7, 8].map(|index| supports_member_2(&probe, index)), [false, true]);

        for is_supported in [false, true] {
            advance(SYNC_LIMIT).await;
            assert_eq!(supports_member_2(&probe, 7), is_supported);
        }
    }
}
