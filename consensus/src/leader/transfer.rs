//! Transfers leadership, so that the others need not wait for an election timeout.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::{Instant as _, LinearizerOption, RaftMetrics, ServerState};
use proto::MemberId;
use proto::limits::LEADER_TRANSFER_TIMEOUT;
#[cfg(any(test, feature = "simulation"))]
use runtime::injected_bugs::{Bug, is_injected};
use storage::raft::types::{LogId, TypeConfig};
use tracing::{info, warn};

use crate::apply::Raft;
use crate::election::Election;
use crate::recovery::close_terms::close_terms;

/// Transfers leadership, if this member leads and a voter has answered recently. The successor is
/// the voter in sync with the most complete log. Returns when another member leads, or after
/// `LEADER_TRANSFER_TIMEOUT`. In the latter case, an election follows.
///
/// Once the transfer has started, this member proposes nothing more in its term, whether or not it
/// succeeds. New proposals stay pending and are sent to the next leader.
pub(crate) async fn transfer_leadership(raft: &Raft, election: &Election) {
    transfer_leadership_to(raft, election, |_| true).await;
}

/// Like [`transfer_leadership`], but only to voters accepted by `may_lead`.
pub(super) async fn transfer_leadership_to(
    raft: &Raft,
    election: &Election,
    may_lead: impl Fn(MemberId) -> bool + Sync,
) {
    let silence_max = election.timeouts().quorum_silence_max();
    // Without a quorum no member can take over. When all members stop, the last ones must not wait.
    // Slow round trips can make `silence_max` longer than a whole shutdown may take.
    let wait = silence_max.min(LEADER_TRANSFER_TIMEOUT);
    let confirm = LinearizerOption::new(Some(Duration::ZERO), true).with_wait_timeout(wait);
    if !is_leader(raft) || raft.get_read_linearizer(confirm).await.is_err() {
        return;
    }

    // Copied at once, because Raft blocks while a reference to its metrics is held.
    let metrics = raft.metrics().borrow_watched().clone();

    // A member that is catching up would serve nobody until it has finished. One that is still in
    // voter recovery refuses leadership, but may have recovered since its last request.
    let has_vote = |id| may_lead(id) && !election.recovering_peers().contains(id);
    let is_ready = |id| has_vote(id) && election.is_in_sync(&metrics, id);
    let choices: [&(dyn Fn(MemberId) -> bool + Sync); 3] = [&is_ready, &has_vote, &may_lead];
    let successor = choices.into_iter().find_map(|accepts| successor(&metrics, silence_max, accepts));
    if let Some(successor) = successor {
        transfer_to(raft, election, metrics.current_term, successor).await;
    }
}

/// Ends this member's `term` in favour of `successor`. Returns when another member leads, or when
/// the transfer has timed out and any voter may stand for election.
pub(super) async fn transfer_to(raft: &Raft, election: &Election, term: u64, successor: MemberId) {
    election.leader_contact().record_transfer(term);
    // An error means that Raft has stopped and no longer leads.
    if raft.trigger().transfer_leader(successor).await.is_err() {
        return;
    }

    let own = *raft.node_id();
    let other_leads =
        |metrics: &RaftMetrics<TypeConfig>| metrics.current_leader.is_some_and(|leader| leader != own);
    let wait = raft.wait(Some(LEADER_TRANSFER_TIMEOUT + election.head_start()));
    if let Ok(now) = wait.metrics(other_leads, "leadership transferred").await {
        // The status may not report the new leader any more if this member stops.
        info!(
            leader = now.current_leader.map(MemberId::get),
            term = now.current_term,
            "transferred leadership"
        );
        return;
    }

    // Raft may be waiting for the disk, in which case its metrics do not show the successor.
    if election.leader_contact().last_heartbeat(term + 1).is_some() {
        info!(leader = successor.get(), term = term + 1, "transferred leadership");
        return;
    }

    warn!(successor = successor.get(), "leadership transfer timed out; an election follows");
    #[cfg(any(test, feature = "simulation"))]
    if is_injected(Bug::TransferNeverEnds) {
        return;
    }

    // Without its election timer, openraft never abandons a transfer. If no other voter may stand,
    // the ensemble would be left with a leader that sends nothing. In the next term, this member
    // may stand again.
    if is_leader(raft) {
        let _ = close_terms(raft, term + 1).await;
    }
}

fn is_leader(raft: &Raft) -> bool {
    raft.metrics().borrow_watched().state == ServerState::Leader
}

/// Returns the voter with the most complete log among those that answered within `silence_max`.
fn successor(
    metrics: &RaftMetrics<TypeConfig>,
    silence_max: Duration,
    may_lead: impl Fn(MemberId) -> bool,
) -> Option<MemberId> {
    let replication = metrics.replication.as_ref()?;
    let heartbeat = metrics.heartbeat.as_ref()?;
    let answers = |id: &MemberId| {
        heartbeat.get(id).copied().flatten().is_some_and(|acked| acked.elapsed() <= silence_max)
    };

    let membership = metrics.membership_config.membership();
    membership
        .voter_ids()
        .filter(|id| *id != metrics.id && may_lead(*id) && answers(id))
        .max_by_key(|id| replication.get(id).and_then(Option::as_ref).map(LogId::index))
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};
    use std::sync::Arc;

    use openraft::type_config::TypeConfigExt;

    use super::*;
    use storage::raft::types::member_ids;
    use storage::raft::types::{Membership, StoredMembership};

    const SILENCE_MAX: Duration = Duration::from_secs(60);

    /// Metrics of member 1 as leader. For each other voter: its id, its last known log index, and
    /// whether it answered.
    fn metrics(others: [(u64, Option<u64>, bool); 3]) -> RaftMetrics<TypeConfig> {
        let voters: BTreeSet<MemberId> = member_ids([1, 2, 3, 4]);
        let nodes: BTreeMap<MemberId, openraft::BasicNode> =
            voters.iter().map(|id| (*id, openraft::BasicNode::default())).collect();
        let membership = Membership::new(vec![voters], nodes).unwrap();
        let log_id = |index| LogId::new_term_index(3, index);

        let mut metrics = RaftMetrics::new_initial(MemberId::new(1));
        metrics.membership_config = Arc::new(StoredMembership::new(None, membership));
        metrics.replication =
            Some(others.iter().map(|(id, matched, _)| (MemberId::new(*id), matched.map(log_id))).collect());
        let now = openraft::metrics::SerdeInstant::new(TypeConfig::now());
        metrics.heartbeat = Some(
            others
                .iter()
                .map(|(id, _, has_answered)| (MemberId::new(*id), has_answered.then_some(now)))
                .collect(),
        );

        metrics
    }

    #[test]
    fn voter_with_most_complete_log_is_successor() {
        let next = |others| successor(&metrics(others), SILENCE_MAX, |_| true).map(MemberId::get);
        assert_eq!(next([(2, Some(7), true), (3, Some(9), true), (4, Some(8), true)]), Some(3));
        assert_eq!(next([(2, None, true), (3, Some(1), true), (4, None, true)]), Some(3));
    }

    #[test]
    fn excluded_voter_is_not_successor() {
        let metrics = metrics([(2, Some(7), true), (3, Some(9), true), (4, Some(8), true)]);
        assert_eq!(successor(&metrics, SILENCE_MAX, |id| id != MemberId::new(3)), Some(MemberId::new(4)));
        assert_eq!(successor(&metrics, SILENCE_MAX, |_| false), None);
    }

    #[test]
    fn unresponsive_voter_is_not_successor() {
        let next = |others| successor(&metrics(others), SILENCE_MAX, |_| true).map(MemberId::get);
        assert_eq!(next([(2, Some(7), true), (3, Some(9), false), (4, Some(6), true)]), Some(2));
        assert_eq!(next([(2, Some(7), false), (3, Some(9), false), (4, Some(6), false)]), None);
    }

    #[test]
    fn single_member_has_no_successor() {
        assert_eq!(successor(&RaftMetrics::new_initial(MemberId::new(1)), SILENCE_MAX, |_| true), None);
    }
}
