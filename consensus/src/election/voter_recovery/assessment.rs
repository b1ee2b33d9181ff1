//! Concludes from the answers of the peers what a member with a new log may do.

use std::collections::{BTreeMap, BTreeSet};

use proto::peer::NewLog;

use crate::election::eligibility::is_bootstrap_log;
use crate::raft::types::{LogId, term_of};
#[cfg(any(test, feature = "simulation"))]
use crate::runtime::injected_bugs::{Bug, is_injected};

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
    /// Whether it cannot have acknowledged a write: it has no vote, or the ensemble is new.
    pub(crate) lacks_nothing: bool,
    /// The last position of the most complete log, if all peers have answered. That log has every
    /// committed entry that this member has ever acknowledged.
    pub(crate) required_log: Option<Option<LogId>>,
}

/// Assesses the answers for member `own`, which has this log. `configs` are the sets of voters:
/// one, or two during a joint membership.
pub(crate) fn assess(
    (own, own_log): (u64, PeerLogState),
    configs: &[BTreeSet<u64>],
    answers: &BTreeMap<u64, PeerLogState>,
) -> RecoveryAssessment {
    let voters: BTreeSet<u64> = configs.iter().flatten().copied().filter(|id| *id != own).collect();
    let from_voters: Vec<&PeerLogState> =
        answers.iter().filter(|(id, _)| voters.contains(id)).map(|(_, peer)| peer).collect();
    // A peer that has lost only its log knows a term from its state alone.
    let term = from_voters.iter().map(|peer| peer.term.max(term_of(peer.last_log_id))).max().unwrap_or(0);
    let voters_known = !configs.is_empty();
    let all_answered = voters_known && voters.iter().all(|id| answers.contains_key(id));
    // The number of voters with such a log, including this member.
    let count = |config: &BTreeSet<u64>, kind: Option<NewLog>| {
        let logs = config.iter().filter_map(|id| if *id == own { Some(&own_log) } else { answers.get(id) });
        logs.filter(|log| log.new_log == kind).count()
    };
    let quorum = |config: &BTreeSet<u64>| config.len() / 2 + 1;
    // A peer whose own log is new may have lost the same terms.
    let enough = |config: &BTreeSet<u64>| count(config, None) > config.len() - quorum(config);
    // A complete state has the writes that its member has answered, but not all that it has stored.
    let has_lost_quorum = |config: &BTreeSet<u64>| {
        let lost = count(config, Some(NewLog::Lost));
        lost > 0 && lost + count(config, Some(NewLog::BesideState)) >= quorum(config)
    };
    // Beside an origin, a member that knows its ensemble but has no entries has only joined it.
    let logs = || answers.values().chain([&own_log]);
    let has_begun = logs().any(|log| !log.is_origin && !is_bootstrap_log(log.last_log_id))
        || (logs().any(|log| log.lost_entries) && !logs().any(|log| log.is_origin));
    let is_majority_lost = has_begun && configs.iter().any(has_lost_quorum);
    #[cfg(any(test, feature = "simulation"))]
    let is_majority_lost = is_majority_lost && !is_injected(Bug::LostMajorityIgnored);
    let most_complete = from_voters.iter().map(|peer| peer.last_log_id).max().flatten();
    // If no log has any entries, a member that has voted before must not help to bootstrap a new
    // ensemble.
    let required_log =
        (all_answered && !is_majority_lost && !(own_log.lost_entries && is_bootstrap_log(most_complete)))
            .then_some(most_complete);
    let covers_terms = required_log.is_some() || (voters_known && configs.iter().all(enough));
    let lacks_nothing = (required_log.is_some() && !has_begun) || !configs.iter().any(|it| it.contains(&own));
    RecoveryAssessment { term, covers_terms, is_majority_lost, lacks_nothing, required_log }
}
