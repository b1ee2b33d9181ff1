//! Bootstraps the ensemble, changes its membership and raises its feature level.
//!
//! One task on the leader does all three, because no two of them may overlap. A membership change
//! is requested by the members' configuration files (`from_files.rs`), or by a `reconfig` request,
//! which takes these steps:
//!
//! 1. Add new members as *learners*, which receive the log but do not vote, and set new addresses.
//! 2. Wait until the new voters are in sync, and replace the voters. Removed ones become learners.
//! 3. Commit the result, which updates the *published* member list in `/zookeeper/config`. If step
//!    1 or 2 has failed, restore the old members first, and commit the rejection.
//! 4. Let the removed members receive the result, and then drop them from Raft's membership.
//!
//! An accepted request is part of the replicated state until it is done
//! (`machine::Reconfiguration`). A new leader finds it there and continues, because each step does
//! nothing if it is already done.
//!
//! Raft's membership has one string for each member. Until the first `reconfig` that is a *plain*
//! address, `host:port`. From then on it is the complete server line, which overrules the files.

mod from_files;
mod new_addresses;
mod new_quorum;
mod plan;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, TryFutureExt, try_join};
use machine::{Machine, Reconfiguration};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::{BasicNode, ChangeMembers, Precondition, RaftMetrics};
use proto::limits::{LEADER_TRANSFER_TIMEOUT, MEMBER_REMOVAL_TIMEOUT};
use proto::server_line::ServerLine;
use proto::server_list::ServerList;
use proto::{ClusterId, MemberId, Text};
#[cfg(any(test, feature = "simulation"))]
use runtime::injected_bugs::{Bug, is_injected};
use storage::entry;
use storage::raft::types::{LogId, Membership, TypeConfig};
use tokio::time::{Instant, sleep, timeout_at};
use tracing::{info, warn};

use crate::election::leadership::while_leading;
use crate::leader::reconfig_requested::ReconfigRequested;
use crate::leader::{FeatureLevelRaise, Sequencer, transfer};
use crate::membership::logged_nodes;
use crate::membership::logged_nodes::has_server_lines;
use crate::node::RaftNode;

/// How often the leader checks whether members are in sync, or an earlier membership change is
/// complete.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// Checks whether a member answers at an address, `host:port`.
pub(crate) type AddressProbe = Box<dyn Fn(MemberId, String) -> BoxFuture<'static, bool> + Send + Sync>;

/// The task that changes the membership.
pub(crate) struct Reconfigurer {
    pub(crate) node: Arc<RaftNode>,
    pub(crate) sequencer: Sequencer,
    pub(crate) requested: Arc<ReconfigRequested>,
    pub(crate) probe: AddressProbe,
    /// The id to give to an ensemble that has none.
    pub(crate) new_cluster_id: Option<ClusterId>,
    pub(crate) feature_level: FeatureLevelRaise,
}

/// Why a reconfiguration did not complete.
enum ReconfigError {
    /// This member no longer leads, or is about to stop leading. The next leader continues.
    NotLeader,
    /// The request cannot be carried out, for this reason.
    Rejected(&'static str),
}

impl Reconfigurer {
    /// Executes requested reconfigurations whenever this member leads.
    pub(crate) async fn run(self) {
        while_leading(self.node.leadership.clone(), async move |term| {
            let has_failed = term.run(self.execute_requests(term.number)).await.is_some();
            if has_failed {
                sleep(CHECK_INTERVAL).await;
            }
        })
        .await;
    }

    /// Executes reconfigurations until Raft rejects a step that only a leader can take.
    async fn execute_requests(&self, term: u64) {
        if self.sequencer.sender().await.is_err() {
            return std::future::pending().await;
        }
        if self.wait_for_earlier_commits().await.is_err() {
            return;
        }

        // Run both concurrently, because the first clients of a new ensemble may read the member
        // list at once.
        let bootstrap =
            self.feature_level.bootstrap(term, self.new_cluster_id).map_err(|_| ReconfigError::NotLeader);
        if try_join(bootstrap, self.reconcile_membership(term)).await.is_err() {
            return;
        }

        let leads_since = Instant::now();
        loop {
            while let Some(request) =
                self.node.replica.read(|machine| machine.pending_reconfiguration().cloned())
            {
                if self.execute(term, &request).await.is_err() {
                    return;
                }
            }

            tokio::select! {
                biased;
                () = self.requested.wait() => {}
                step = self.wait_for_step(term, leads_since) => {
                    if self.take_step(term, step).await.is_err() {
                        return;
                    }
                }
                to = self.feature_level.wait_until_due() => {
                    if let Err(error) = self.feature_level.raise(term, to).await {
                        warn!(%error, level = %to, "feature level not raised");
                        return;
                    }
                }
            }
        }
    }

    /// Waits until this member has applied everything committed before it became leader. Otherwise
    /// the log may contain a member that the applied member list lacks, and that member would be
    /// removed.
    async fn wait_for_earlier_commits(&self) -> Result<(), ReconfigError> {
        #[cfg(any(test, feature = "simulation"))]
        if is_injected(Bug::ReconcilesBeforeApply) {
            return Ok(());
        }

        let committed = self
            .node
            .raft
            .get_read_linearizer(self.node.election.read_index_options())
            .await
            .map_err(|_| ReconfigError::NotLeader)?;
        committed.await_ready(&self.node.raft).await.map(drop).map_err(|_| ReconfigError::NotLeader)
    }

    /// Brings Raft's membership in line with the published member list, if an earlier leader could
    /// not.
    async fn reconcile_membership(&self, term: u64) -> Result<(), ReconfigError> {
        if self.node.replica.read(|machine| machine.pending_reconfiguration().is_some()) {
            return Ok(());
        }

        if !self.log_has_server_lines() {
            return self.publish_first_list(term).await;
        }

        let members = parse_server_lines(&self.node.replica.read(Machine::member_list));
        if members.is_empty() { Ok(()) } else { self.remove_others(term, &members).await }
    }

    /// Executes a requested reconfiguration and proposes its result.
    async fn execute(&self, term: u64, request: &Reconfiguration) -> Result<(), ReconfigError> {
        let wanted = parse_server_lines(&request.lines);
        info!(members = ?request.lines, "starting reconfiguration");

        let before = self.membership();
        let changed = if wanted.len() == request.lines.len() {
            self.change_members(term, &wanted).await
        } else {
            // The state machine accepts some bracketed hosts whose stored form cannot be parsed
            // again.
            Err(ReconfigError::Rejected("a server line has an invalid host, so its member cannot be reached"))
        };
        let is_rejected = match changed {
            Ok(()) => {
                self.mark_removed(term, &wanted).await?;
                false
            }
            Err(ReconfigError::NotLeader) => return Err(ReconfigError::NotLeader),
            Err(ReconfigError::Rejected(reason)) => {
                warn!("reconfiguration rejected: {reason}");
                self.restore_members(term, &before).await?;
                true
            }
        };

        let is_done = |machine: &Machine| machine.pending_reconfiguration() != Some(request);
        let result = entry::encode_reconfig_result(request, is_rejected);
        let proposed = self.sequencer.propose_until(result, &self.node.replica, is_done).await;
        proposed.map_err(|_| ReconfigError::NotLeader)?;
        if is_rejected {
            return Ok(());
        }

        info!("reconfiguration committed");
        self.notify_removed_members(&wanted).await;
        self.remove_others(term, &wanted).await?;
        if wanted.get(&self.node.id).is_some_and(|line| line.observer) {
            self.step_down().await;
        }
        Ok(())
    }

    /// Changes Raft's membership to `wanted`. Removed members remain as learners.
    async fn change_members(
        &self,
        term: u64,
        wanted: &BTreeMap<MemberId, ServerLine>,
    ) -> Result<(), ReconfigError> {
        let membership = self.membership();
        let new: BTreeMap<MemberId, BasicNode> = wanted
            .iter()
            .map(|(id, line)| (*id, logged_nodes::to_node(line)))
            .filter(|(id, node)| membership.get_node(id) != Some(node))
            .collect();
        let voters: BTreeSet<MemberId> =
            wanted.iter().filter(|(_, line)| !line.observer).map(|(id, _)| *id).collect();

        // An earlier leader has put the new voters into the log. No entry can be committed without
        // them any more, so the change cannot be undone.
        if new.is_empty() && matches!(membership.get_joint_config().as_slice(), [_, next] if *next == voters)
        {
            return self.replace_voters(term, voters).await;
        }

        if !self.majority_answers_at(&membership, wanted).await {
            return Err(ReconfigError::Rejected(
                "a majority of the voters is not reachable at the new addresses",
            ));
        }
        if !new.is_empty() {
            // Add them as learners first, with their new addresses, so that they catch up before
            // any quorum depends on them.
            self.change_membership(term, &ChangeMembers::SetNodes(new)).await?;
        }

        let membership = self.membership();
        if *membership.get_joint_config() == [voters.clone()] {
            return Ok(());
        }
        self.wait_until_in_sync(&voters, |id| membership.voter_ids().any(|voter| voter == id)).await?;
        self.replace_voters(term, voters).await
    }

    /// Writes the complete server lines of the members that the first `reconfig` removes to the log
    /// too. From then on, a learner with a plain address is always an observer that is listed only
    /// in its own file.
    async fn mark_removed(
        &self,
        term: u64,
        wanted: &BTreeMap<MemberId, ServerLine>,
    ) -> Result<(), ReconfigError> {
        let membership = self.membership();
        let mut removed = self.published().0;
        removed.retain(|id, _| !wanted.contains_key(id) && membership.get_node(id).is_some_and(is_plain));
        if removed.is_empty() {
            return Ok(());
        }

        let nodes = removed.iter().map(|(id, line)| (*id, logged_nodes::to_node(line))).collect();
        self.change_membership(term, &ChangeMembers::SetNodes(nodes)).await
    }

    /// Transfers leadership away from a member that is no longer a voter. Raft lets a learner lead,
    /// but no member could then take over from it by a leadership transfer.
    async fn step_down(&self) {
        transfer::transfer_leadership(&self.node.raft, &self.node.election).await;
    }

    /// Makes these members the voters. The others remain as learners.
    async fn replace_voters(&self, term: u64, voters: BTreeSet<MemberId>) -> Result<(), ReconfigError> {
        if !voters.contains(&self.node.id) {
            // The next leader does the rest. If no member can take over now, this one finishes the
            // change itself.
            transfer::transfer_leadership_to(&self.node.raft, &self.node.election, |id| voters.contains(&id))
                .await;
            let mut leadership = self.node.leadership.clone();
            let term_ended = leadership.wait_for(|now| !now.leads_in(term));
            if timeout_at(Instant::now() + LEADER_TRANSFER_TIMEOUT, term_ended).await.is_ok() {
                return Err(ReconfigError::NotLeader);
            }
        }

        self.change_membership(term, &ChangeMembers::ReplaceAllVoters(voters)).await
    }

    fn silence_max(&self, member: MemberId) -> Duration {
        self.node.election.timeouts().silence_max(member)
    }

    /// Lets removed members receive the result if they still respond, because they must answer and
    /// notify their clients.
    async fn notify_removed_members(&self, wanted: &BTreeMap<MemberId, ServerLine>) {
        let metrics = self.metrics();
        let log_end = metrics.last_log_index;
        let removed: Vec<MemberId> = metrics
            .membership_config
            .membership()
            .nodes()
            .filter(|(_, node)| !is_plain(node))
            .map(|(id, _)| *id)
            .filter(|id| !wanted.contains_key(id) && self.node.election.is_in_sync(&metrics, *id))
            .collect();

        let deadline = Instant::now() + MEMBER_REMOVAL_TIMEOUT;
        while Instant::now() < deadline {
            let metrics = self.metrics();
            let has_whole_log = |id: &MemberId| {
                let replication = metrics.replication.as_ref();
                let matched =
                    replication.and_then(|all| all.get(id)).and_then(Option::as_ref).map(LogId::index);
                *id == metrics.id || matched >= log_end
            };
            if removed.iter().all(has_whole_log) {
                break;
            }
            sleep(CHECK_INTERVAL).await;
        }

        if !removed.is_empty() {
            // The heartbeat carries the commit index to them.
            let _ = self.node.raft.trigger().heartbeat().await;
            sleep(self.node.election.timeouts().quorum_silence_max() / 4).await;
        }
    }

    /// Removes the nodes with server lines that are not in `members` from Raft's membership, which
    /// ends their replication.
    async fn remove_others(
        &self,
        term: u64,
        members: &BTreeMap<MemberId, ServerLine>,
    ) -> Result<(), ReconfigError> {
        let membership = self.membership();
        let voters: BTreeSet<MemberId> = membership.voter_ids().collect();
        let removed: BTreeSet<MemberId> = membership
            .nodes()
            .filter(|(_, node)| !is_plain(node))
            .map(|(id, _)| *id)
            .filter(|id| !members.contains_key(id) && !voters.contains(id))
            .collect();
        if removed.is_empty() {
            return Ok(());
        }

        info!(members = ?removed, "removing members from the ensemble");
        self.node.announcements.forget_requests(&removed);
        self.change_membership(term, &ChangeMembers::RemoveNodes(removed)).await
    }

    /// Restores the published members and their addresses. Plain addresses from `before` are
    /// restored unchanged, so that the configuration files still apply.
    async fn restore_members(&self, term: u64, before: &Membership) -> Result<(), ReconfigError> {
        if !self.log_has_server_lines() {
            return Ok(()); // Nothing has changed yet, and the configuration files still apply.
        }
        let members = parse_server_lines(&self.node.replica.read(Machine::member_list));
        let plain = before.nodes().filter(|(_, node)| is_plain(node)).map(|(id, node)| (*id, node.clone()));
        let mut nodes: BTreeMap<MemberId, BasicNode> = plain.collect();
        if has_server_lines(before) {
            nodes.extend(members.iter().map(|(id, line)| (*id, logged_nodes::to_node(line))));
        }

        self.change_membership(term, &ChangeMembers::SetNodes(nodes)).await?;
        self.remove_others(term, &members).await
    }

    /// Changes Raft's membership. A change of several voters goes through joint consensus.
    async fn change_membership(
        &self,
        term: u64,
        change: &ChangeMembers<MemberId, BasicNode>,
    ) -> Result<(), ReconfigError> {
        loop {
            // Restricts the change to this term, so that a deposed leader cannot resume it when it
            // is elected again.
            let leader = Precondition::CommittedLeaderId {
                committed_leader_id: *LogId::new_term_index(term, 0).committed_leader_id(),
            };
            let retain_as_learners = true;
            match self.node.raft.change_membership_if(change.clone(), retain_as_learners, [leader]).await {
                Ok(_) => return Ok(()),
                Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(
                    ChangeMembershipError::InProgress(_),
                ))) => sleep(CHECK_INTERVAL).await,
                Err(error) => {
                    warn!(%error, "membership change rejected");
                    return Err(ReconfigError::NotLeader);
                }
            }
        }
    }

    /// Whether the log contains the server lines of the members. It does after the first
    /// reconfiguration. Until then it has only their addresses.
    fn log_has_server_lines(&self) -> bool {
        has_server_lines(&self.membership())
    }

    fn membership(&self) -> Membership {
        self.metrics().membership_config.membership().clone()
    }

    /// Copies the metrics at once, because Raft blocks while a reference to them is held.
    fn metrics(&self) -> RaftMetrics<TypeConfig> {
        self.node.raft.metrics().borrow_watched().clone()
    }
}

/// Whether the log has only an address for this node, and no complete server line.
fn is_plain(node: &BasicNode) -> bool {
    logged_nodes::parse_node(&node.addr).is_none()
}

fn parse_server_lines(lines: &[Text]) -> BTreeMap<MemberId, ServerLine> {
    ServerList::parse(lines).0
}
