//! Concludes from the peers' answers what a member with a new log may do.
//!
//! A log is *new* from a start with an empty disk until the end of voter recovery. Any other log is
//! *intact*. The member may have voted and acknowledged entries before it lost its disk, so:
//!
//! * It may acknowledge again once the answers *cover* every term in which it can have done so.
//!   That takes all other voters, or enough intact logs that every quorum contains one.
//! * It may vote once all voters have answered, because only then does it know the most complete
//!   log.
//!
//! Of five voters, for example, three intact peers cover the terms, and a vote needs all four.
//! `docs/internals/voter-recovery.md` has the proof.

use std::collections::{BTreeMap, BTreeSet};

use proto::MemberId;
use proto::peer::NewLog;
#[cfg(any(test, feature = "simulation"))]
use runtime::injected_bugs::{Bug, is_injected};
use storage::raft::types::is_bootstrap_log;
use storage::raft::types::{LogId, term_of};

/// What a member says about its log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct PeerLogState {
    /// Its current term.
    pub(crate) term: u64,
    /// The last entry of its log.
    pub(crate) last_log_id: Option<LogId>,
    /// Whether it is known to have lost entries that it had acknowledged.
    pub(crate) lost_entries: bool,
    /// What its log may lack; `None` if the log is intact.
    pub(crate) new_log: Option<NewLog>,
    /// Whether a restore or an import has created its log, and it has seen no leader since.
    pub(crate) is_origin: bool,
}

/// The conclusions from all answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RecoveryAssessment {
    /// The highest term among the answers.
    pub(crate) term: u64,
    /// Whether enough peers have answered to cover every term in which this member may have voted
    /// or acknowledged.
    pub(crate) covers_terms: bool,
    /// Whether a majority of the voters has lost its logs, and perhaps acknowledged writes.
    pub(crate) is_majority_lost: bool,
    /// Whether this member cannot have acknowledged a write: it is not a voter, or the ensemble is
    /// new.
    pub(crate) lacks_nothing: bool,
    /// The end of the most complete log, which has every committed entry that this member has ever
    /// acknowledged. `None` if this member may not vote yet, and `Some(None)` if all logs are
    /// empty.
    pub(crate) required_log: Option<Option<LogId>>,
}

/// Assesses the answers for member `own`, which has this log. `configs` are the sets of voters:
/// one, or two during a joint membership.
pub(crate) fn assess(
    (own, own_log): (MemberId, PeerLogState),
    configs: &[BTreeSet<MemberId>],
    answers: &BTreeMap<MemberId, PeerLogState>,
) -> RecoveryAssessment {
    let logs = KnownLogs { own, own_log, answers };
    let other_voters: BTreeSet<MemberId> =
        configs.iter().flatten().copied().filter(|id| *id != own).collect();
    let from_voters: Vec<&PeerLogState> = other_voters.iter().filter_map(|id| answers.get(id)).collect();
    let voters_known = !configs.is_empty();
    let all_answered = voters_known && from_voters.len() == other_voters.len();
    let is_voter = configs.iter().any(|config| config.contains(&own));

    // A peer that has lost only its log knows a term from its state alone.
    let term = from_voters.iter().map(|peer| peer.term.max(term_of(peer.last_log_id))).max().unwrap_or(0);
    let most_complete = from_voters.iter().map(|peer| peer.last_log_id).max().flatten();

    let has_begun = logs.has_ensemble_begun();
    let is_majority_lost = has_begun && configs.iter().any(|config| logs.has_lost_quorum(config));
    #[cfg(any(test, feature = "simulation"))]
    let is_majority_lost = is_majority_lost && !is_injected(Bug::LostMajorityIgnored);

    // If no log has any entries, a member that has voted before must not help to bootstrap a new
    // ensemble.
    let would_bootstrap_again = own_log.lost_entries && is_bootstrap_log(most_complete);
    let may_vote = all_answered && !is_majority_lost && !would_bootstrap_again;
    let meets_each_quorum =
        voters_known && configs.iter().all(|config| logs.has_intact_log_in_each_quorum(config));

    RecoveryAssessment {
        term,
        covers_terms: may_vote || meets_each_quorum,
        is_majority_lost,
        lacks_nothing: (may_vote && !has_begun) || !is_voter,
        required_log: may_vote.then_some(most_complete),
    }
}

/// The logs of this member and of the peers that have answered.
struct KnownLogs<'a> {
    own: MemberId,
    own_log: PeerLogState,
    answers: &'a BTreeMap<MemberId, PeerLogState>,
}

impl KnownLogs<'_> {
    /// Whether any log shows that the ensemble has ever had a leader.
    fn has_ensemble_begun(&self) -> bool {
        let logs = || self.answers.values().chain([&self.own_log]);
        let has_entries = logs().any(|log| !log.is_origin && !is_bootstrap_log(log.last_log_id));
        let has_lost_entries = logs().any(|log| log.lost_entries);
        let has_origin = logs().any(|log| log.is_origin);

        // If there is a restored or imported log, a member that knows its ensemble but has no
        // entries has merely joined it.
        has_entries || (has_lost_entries && !has_origin)
    }

    /// Whether every possible quorum contains an intact log that has answered. Only intact logs
    /// count, because a peer whose own log is new may have lost the same terms.
    fn has_intact_log_in_each_quorum(&self, config: &BTreeSet<MemberId>) -> bool {
        let intact = self.count(config, None);
        intact > config.len() - quorum_size(config)
    }

    /// Whether a quorum of the voters has lost its logs. A member that has lost its log but kept
    /// its state counts too, if any other has lost both. Its state has the writes that it answered
    /// to clients, but not all the entries that it had stored.
    fn has_lost_quorum(&self, config: &BTreeSet<MemberId>) -> bool {
        let lost = self.count(config, Some(NewLog::Lost));
        let beside_state = self.count(config, Some(NewLog::BesideState));
        lost > 0 && lost + beside_state >= quorum_size(config)
    }

    /// The number of voters with this kind of new log (`None`: intact), including this member.
    fn count(&self, config: &BTreeSet<MemberId>, kind: Option<NewLog>) -> usize {
        let log_of = |id: &MemberId| if *id == self.own { Some(&self.own_log) } else { self.answers.get(id) };
        config.iter().filter_map(log_of).filter(|log| log.new_log == kind).count()
    }
}

fn quorum_size(config: &BTreeSet<MemberId>) -> usize {
    config.len() / 2 + 1
}

#[cfg(test)]
mod tests;
