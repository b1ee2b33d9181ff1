//! Asks the peers for their terms and logs, on behalf of a member that may have lost its votes.
//!
//! Such a member may have voted and acknowledged entries before it lost its disk, and only the
//! peers know in which terms. So it votes for no candidate and acknowledges nothing until enough of
//! them have answered. `voter_recovery` decides how many are enough and what follows from their
//! answers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use proto::MemberId;
use proto::limits::RECOVERY_SURVEY_TIMEOUT;
use proto::peer::RecallReply;
use tokio::time::{sleep, timeout};
use tracing::{error, info, warn};

use crate::apply::Raft;
use crate::election::openraft_overrides;
use crate::election::voter_recovery::{PeerLogState, VotePolicy, VoterRecovery, assess};
use crate::lifecycle::incarnation_claim::IncarnationClaim;
use crate::log::LogStore;
use crate::membership::addresses::PeerAddresses;
use crate::peer::Peers;
use crate::raft::convert;
use crate::raft::types::{LogId, StoredMembership, term_of};

/// Pause between two rounds while this member can neither vote nor follow, and soon after its
/// start. A new ensemble whose first leader fails stalls if this member has not asked that leader
/// by then.
const URGENT_PAUSE: Duration = Duration::from_millis(100);
/// Pause between two rounds later.
const PAUSE: Duration = Duration::from_millis(500);

/// Collects the peers' answers and applies the conclusions.
pub(crate) struct RecoverySurvey {
    pub(crate) own: MemberId,
    pub(super) claim: IncarnationClaim,
    /// The voters in this member's configuration file.
    pub(crate) configured_voters: BTreeSet<u64>,
    pub(crate) addresses: PeerAddresses,
    pub(crate) peers: Peers,
    pub(crate) raft: Raft,
    pub(crate) log: LogStore,
    pub(crate) voter_recovery: VoterRecovery,
}

/// The answers received in this run.
#[derive(Default)]
struct PeerAnswers {
    log_states: BTreeMap<u64, PeerLogState>,
    /// The newest membership that any peer has reported.
    membership: Option<StoredMembership>,
    /// Whether this member has moved past every term in which it may have voted or acknowledged.
    covers_terms: bool,
    /// The least complete log for which this member may vote; see `VotePolicy::AtLeast`.
    required_log: Option<Option<LogId>>,
    /// Whether all answers were given after this member's old votes had expired.
    old_votes_expired: bool,
    /// In how many rounds in a row the answers have shown that a majority has lost its logs.
    rounds_with_loss: u32,
}

impl PeerAnswers {
    /// Discards the answers from before this member's old votes expired, unless it may acknowledge
    /// entries already. Such a vote may have elected a leader since, whose term only newer answers
    /// contain.
    fn begin_round(&mut self, may_promise: bool, old_votes_expired: bool) {
        if old_votes_expired && !self.old_votes_expired && !may_promise {
            self.log_states.clear();
            self.covers_terms = false;
            self.old_votes_expired = true;
        }
    }
}

impl RecoverySurvey {
    /// Runs until this member has recovered its vote, or Raft has stopped.
    pub(crate) async fn run(mut self) {
        let mut answers = PeerAnswers::default();
        while self.voter_recovery.is_recovering() {
            if let Err(error) = self.run_round(&mut answers).await {
                return warn!(%error, "vote recovery stopped");
            }
            let is_urgent = !self.voter_recovery.may_promise() || !self.voter_recovery.old_votes_expired();
            sleep(if is_urgent { URGENT_PAUSE } else { PAUSE }).await;
        }
    }

    async fn run_round(&mut self, answers: &mut PeerAnswers) -> Result<(), String> {
        answers.begin_round(self.voter_recovery.may_promise(), self.voter_recovery.old_votes_expired());
        let replies = self.query_peers().await;
        let answered: Vec<u64> = replies.iter().map(|(member, _)| *member).collect();
        for (member, reply) in replies {
            self.record(answers, member, reply);
        }
        let configs = self.voter_sets(answers).await?;
        if !self.voter_recovery.may_promise() && !self.fence_earlier_logs(answers, &configs) {
            return Ok(());
        }
        let assessment = assess(self.own_log(), &configs, &answers.log_states);
        self.report_lost_majority(answers, &answered, &configs);
        // A required log is valid only together with the terms from the same answers. Any valid one
        // is sufficient, so the lowest one counts.
        if let Some(required_log) = assessment.required_log
            && answers.required_log.is_none_or(|known| required_log < known)
        {
            self.close_terms(assessment.term).await?;
            (answers.required_log, answers.covers_terms) = (Some(required_log), true);
        }
        if assessment.covers_terms && !answers.covers_terms {
            self.close_terms(assessment.term).await?;
            answers.covers_terms = true;
        }
        // If a peer has not answered, it may still win an election with a vote that this member
        // gave before it lost its disk. That leader may lack entries that this member would
        // acknowledge now. So it waits until such a vote has expired, and then asks again.
        if answers.required_log.is_some() || (answers.covers_terms && answers.old_votes_expired) {
            let is_voter = configs.iter().any(|voters| voters.contains(&self.own.get()));
            let is_founder = answers.required_log.is_some() && !assessment.has_begun;
            self.voter_recovery
                .allow_following(&self.log, is_founder || !is_voter)
                .await
                .map_err(|error| error.to_string())?;
        }
        self.voter_recovery
            .set_vote_policy(answers.required_log.map_or(VotePolicy::Nobody, VotePolicy::AtLeast));
        if answers.required_log.is_some_and(|required_log| self.log.last() >= required_log)
            && self.voter_recovery.is_recovering()
        {
            self.voter_recovery.finish(&self.log).await.map_err(|error| error.to_string())?;
            info!(
                members = answers.log_states.len(),
                "the log is as complete as those of all peers; this member may vote"
            );
        }
        Ok(())
    }

    fn own_log(&self) -> (u64, PeerLogState) {
        let log = PeerLogState {
            term: 0,
            last_log_id: self.log.last(),
            lost_entries: self.voter_recovery.may_have_lost_votes(),
            new_log: Some(self.voter_recovery.new_log(&self.log)),
            is_origin: false,
        };
        (self.own.get(), log)
    }

    /// Tells the operator. Answers from different moments of a new ensemble's start can look like a
    /// loss, so only those of this round count, and only if the next round confirms them.
    fn report_lost_majority(&self, answers: &mut PeerAnswers, answered: &[u64], configs: &[BTreeSet<u64>]) {
        let mut current = answers.log_states.clone();
        current.retain(|member, _| answered.contains(member));
        let is_lost =
            answers.required_log.is_none() && assess(self.own_log(), configs, &current).is_majority_lost;
        answers.rounds_with_loss = if is_lost { answers.rounds_with_loss.saturating_add(1) } else { 0 };
        self.voter_recovery.set_majority_lost(answers.rounds_with_loss >= 2);
        if answers.rounds_with_loss == 2 {
            error!(
                "a majority of the voters has lost its logs: acknowledged writes may be missing, so no leader is \
                 elected. Stop all members. Then put the logs back and delete each `state/LOG_ID`, or run `corral \
                 recover --force-new-ensemble` on the member with the newest data"
            );
        }
    }

    /// Advances the claim of an incarnation. Returns whether the recovery may continue, because no
    /// other machine can vote under this member's id any more, or the ensemble cannot prevent it.
    fn fence_earlier_logs(&self, answers: &mut PeerAnswers, configs: &[BTreeSet<u64>]) -> bool {
        if self.claim.is_too_low() {
            self.claim.raise();
            // Another machine may have voted and acknowledged since these answers.
            *answers = PeerAnswers { membership: answers.membership.take(), ..PeerAnswers::default() };
            return false;
        }
        let (own, voters) = (self.own.get(), || configs.iter().flatten().copied());
        // A single voter that still accepts the old machine could lead a quorum with it.
        let needs_all = self.claim.is_made() && voters().any(|voter| voter == own);
        let all_confirmed = voters().all(|voter| voter == own || answers.log_states.contains_key(&voter));
        (all_confirmed || !needs_all) && self.log.incarnations().is_durable()
    }

    async fn query_peers(&self) -> Vec<(u64, RecallReply)> {
        let requests = self.addresses.other_members(self.own).into_iter().map(|member| async move {
            let mut peer = self.peers.recovery_client(member)?;
            // The distance is unknown until the member has answered a longer request, such as that
            // of a measurement.
            let limit = RECOVERY_SURVEY_TIMEOUT.max(self.peers.timeouts().for_member(member).election_min);
            let reply = timeout(limit, peer.recall(self.claim.request())).await.ok()?.ok()?;
            Some((member.get(), reply.into_inner()))
        });
        join_all(requests).await.into_iter().flatten().collect()
    }

    fn record(&mut self, answers: &mut PeerAnswers, member: u64, reply: RecallReply) {
        self.voter_recovery.record_answer();
        if self.claim.record(&reply) {
            let log_state = PeerLogState {
                term: reply.term,
                last_log_id: reply.last.map(convert::decode_log_id),
                lost_entries: reply.lost_entries,
                new_log: reply.new.then(|| reply.new_log()),
                is_origin: reply.is_origin,
            };
            answers.log_states.insert(member, log_state);
        }
        let Some(Ok(membership)) = reply.membership.map(convert::decode_stored_membership) else { return };
        let known = answers.membership.as_ref().and_then(|known| *known.log_id());
        if *membership.log_id() > known {
            // The membership may contain members that are not in this member's configuration file.
            self.addresses.adopt_if_newer(&membership);
            answers.membership = Some(membership);
        }
    }

    /// The sets of voters, by the newest membership that this member or a peer knows.
    async fn voter_sets(&self, answers: &PeerAnswers) -> Result<Vec<BTreeSet<u64>>, String> {
        let own = self.raft.with_raft_state(|state| (**state.membership_state.effective()).clone()).await;
        let own = own.map_err(|error| error.to_string())?;
        let newest = answers.membership.iter().chain([&own]).max_by_key(|known| *known.log_id());
        let decided = newest.filter(|newest| newest.log_id().is_some());
        Ok(match decided {
            Some(membership) => membership.membership().get_joint_config().clone(),
            None => vec![self.configured_voters.clone()],
        })
    }

    /// Promises not to vote in any term up to `term` and not to follow an older leader. The promise
    /// is durable on return.
    async fn close_terms(&self, term: u64) -> Result<(), String> {
        // The state may have outlived the log, and with it the vote.
        let term = term.max(term_of(self.log.last()));
        let current_term = self.raft.with_raft_state(|state| state.vote_ref().leader_id.term).await;
        if current_term.map_err(|error| error.to_string())? >= term {
            return Ok(());
        }
        let reached = openraft_overrides::close_terms(&self.raft, term).await;
        let reached = reached.map_err(|error| error.to_string())?;
        if reached < term {
            return Err(format!("stays in term {reached}"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peers_are_asked_again_after_old_votes_expired() {
        let log_state =
            PeerLogState { term: 1, last_log_id: None, lost_entries: false, new_log: None, is_origin: false };
        let answered = || PeerAnswers {
            log_states: BTreeMap::from([(2, log_state)]),
            covers_terms: true,
            ..PeerAnswers::default()
        };
        let mut answers = answered();
        answers.begin_round(false, false);
        assert!(answers.covers_terms && !answers.old_votes_expired);
        answers.begin_round(false, true);
        assert!(answers.log_states.is_empty() && !answers.covers_terms && answers.old_votes_expired);

        // Answers from after that time count, and are not discarded again.
        let mut newer = PeerAnswers { old_votes_expired: true, ..answered() };
        newer.begin_round(false, true);
        assert!(newer.covers_terms && newer.log_states.len() == 1);
    }
}
