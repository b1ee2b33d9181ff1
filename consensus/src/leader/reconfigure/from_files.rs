//! Changes the membership to match the members' configuration files.
//!
//! Each member announces the server lines of its *file* (`zoo.cfg`) to the leader. The leader
//! collects them in a [`MemberView`], lets `plan.rs` choose one [`Step`], commits that step, and
//! plans again. For example, when a majority has added a fourth voter to its files, the steps are:
//! add it as a *learner* (a member without a vote), make it a voter once it is in sync, and
//! *publish* the new list in `/zookeeper/config`.

use std::collections::BTreeMap;
use std::time::Duration;

use machine::Machine;
use openraft::{BasicNode, ChangeMembers};
use proto::peer::Announcement;
use proto::server_list::ServerList;
use proto::{MemberId, Text};
use storage::entry;
use storage::raft::convert;
use storage::raft::types::StoredMembership;
use tokio::time::Instant;
use tracing::{error, info};

use super::plan::{MemberView, Step};
use super::{ReconfigError, Reconfigurer};
use crate::membership::logged_nodes::{has_server_lines, nodes_of};
use crate::node::RaftNode;
use crate::raft::progress::is_responding;

/// How often the leader plans again without an announcement, because members catch up or vanish.
const PLAN_INTERVAL: Duration = Duration::from_millis(200);

impl Reconfigurer {
    /// Publishes the first member list, from this member's own file.
    pub(super) async fn publish_first_list(&self, term: u64) -> Result<(), ReconfigError> {
        if !self.published().0.is_empty() {
            return Ok(());
        }

        let mut own = self.node.addresses.lines();
        let membership = self.membership();
        let is_new = |id: &MemberId| own.is_observer(*id) && membership.get_node(id).is_none();
        let observers = own.0.keys().copied().filter(is_new);
        self.add_learners(term, observers.filter_map(|id| Some((id, own.address(id)?))).collect()).await?;

        // A standalone server that is growing into an ensemble lists members that do not vote yet.
        own.0.retain(|id, line| line.observer || membership.voter_ids().any(|voter| voter == *id));
        if own.0.is_empty() { Ok(()) } else { self.publish(&own).await }
    }

    /// Waits until the files request a step that can be taken.
    pub(super) async fn wait_for_step(&self, term: u64, leads_since: Instant) -> Step {
        let RaftNode { id, addresses, announcements, election, .. } = &*self.node;
        if addresses.lines().0.is_empty() {
            return std::future::pending().await;
        }

        let stored = self.metrics().membership_config;
        // An earlier leader failed halfway, or this one is no longer a voter but still leads.
        if let [earlier @ .., voters] = stored.membership().get_joint_config().as_slice()
            && (!earlier.is_empty() || !voters.contains(id))
            && !self.log_has_server_lines()
        {
            return Step::ReplaceVoters(voters.clone());
        }

        loop {
            let announced = announcements.of_term(term);
            if let Some((member, voters)) = other_voters(&announced, &stored) {
                error!(
                    %member, ?voters,
                    "a member has other voters in the same log entry, so a partition may have had a leader on each \
                     side; writing this leader's voters to the log, which repairs that"
                );
                return Step::ReplaceVoters(stored.voter_ids().collect());
            }

            let obstacle = match self.view(&announced, leads_since).next_step() {
                // At feature level 0, the published list is read without member 0.
                Ok(Some(Step::Publish(list))) if self.is_published(&list) => None,
                Ok(Some(step)) => return step,
                Ok(None) => None,
                Err(obstacle) => Some(obstacle),
            };
            let previous = std::mem::replace(&mut *announcements.obstacle.lock(), obstacle.clone());
            if let Some(reason) = obstacle.filter(|new| Some(new) != previous.as_ref()) {
                info!(%reason, "a change of the members is pending");
            }

            tokio::select! {
                biased;
                () = announcements.received.notified() => {}
                () = election.metronome().next_beat(PLAN_INTERVAL) => {}
            }
        }
    }

    /// Takes a step, and returns when it is committed.
    pub(super) async fn take_step(&self, term: u64, step: Step) -> Result<(), ReconfigError> {
        match step {
            Step::AddLearners(addresses) => self.add_learners(term, addresses).await,
            Step::ReplaceVoters(voters) => {
                info!(?voters, "changing the voters to match the server lines");
                self.replace_voters(term, voters).await
            }
            Step::RemoveLearners(members) => {
                info!(?members, "removing members that the server lines no longer name");
                self.change_membership(term, &ChangeMembers::RemoveNodes(members)).await
            }
            Step::SetAddresses(members) => {
                info!(?members, "members have new addresses, as the edited server lines request");
                let nodes = members.into_iter().map(|(id, text)| (id, BasicNode::new(text))).collect();
                self.change_membership(term, &ChangeMembers::SetNodes(nodes)).await
            }
            Step::Publish(list) => self.publish(&list).await,
        }
    }

    /// Adds members without a vote. It writes only `host:port` to the log, because complete server
    /// lines there would override the files.
    async fn add_learners(
        &self,
        term: u64,
        addresses: BTreeMap<MemberId, String>,
    ) -> Result<(), ReconfigError> {
        if addresses.is_empty() {
            return Ok(());
        }
        info!(members = ?addresses, "adding non-voting members to match the server lines");
        let nodes = addresses.into_iter().map(|(id, address)| (id, BasicNode::new(address))).collect();
        self.change_membership(term, &ChangeMembers::AddNodes(nodes)).await
    }

    async fn publish(&self, list: &ServerList) -> Result<(), ReconfigError> {
        let transaction = entry::encode_member_list(&list.lines());
        let lines = text_lines(list);
        let is_published = |machine: &Machine| machine.has_member_list(&lines);

        let published = self.sequencer.propose_until(transaction, &self.node.replica, is_published).await;
        published.map_err(|_| ReconfigError::NotLeader)
    }

    fn is_published(&self, list: &ServerList) -> bool {
        let lines = text_lines(list);
        self.node.replica.read(|machine| machine.has_member_list(&lines))
    }

    pub(super) fn published(&self) -> ServerList {
        ServerList::parse(&self.node.replica.read(Machine::member_list))
    }

    /// Collects the facts from which the next step is planned.
    fn view(&self, announced: &BTreeMap<MemberId, Announcement>, leads_since: Instant) -> MemberView {
        let metrics = self.metrics();
        let membership = metrics.membership_config.membership();
        let members = || membership.nodes().map(|(id, _)| *id);
        let sync_limit = self.node.election.timeouts().sync_limit();
        let is_gone =
            |id: &MemberId| leads_since.elapsed() > sync_limit && !is_responding(&metrics, *id, sync_limit);
        let edited = |file: &Announcement| file.edited.iter().copied().map(MemberId::new).collect();

        MemberView {
            voters: membership.voter_ids().collect(),
            learners: membership.non_write_voter_ids().collect(),
            in_sync: members().filter(|id| self.node.election.is_in_sync(&metrics, *id)).collect(),
            is_reconfigured: has_server_lines(membership),
            gone: members().filter(is_gone).collect(),
            logged: nodes_of(&metrics.membership_config),
            edited: announced.iter().map(|(id, file)| (*id, edited(file))).collect(),
            files: announced.iter().map(|(id, file)| (*id, ServerList::parse(&file.lines))).collect(),
            requests: self.node.announcements.observer_requests(sync_limit),
            published: self.published(),
        }
    }
}

/// A member whose copy of the leader's membership entry has other voters. Raft never compares
/// entries with the same id, and each member writes the first one itself, from its own file.
/// Stored data may therefore have two versions of that entry, each with its own quorum.
fn other_voters(
    announced: &BTreeMap<MemberId, Announcement>,
    own: &StoredMembership,
) -> Option<(MemberId, Vec<MemberId>)> {
    announced.iter().find_map(|(member, announcement)| {
        let other = convert::decode_stored_membership(announcement.membership.clone()?).ok()?;
        let differs = other.log_id() == own.log_id() && !other.voter_ids().eq(own.voter_ids());
        differs.then(|| (*member, other.voter_ids().collect()))
    })
}

fn text_lines(list: &ServerList) -> Vec<Text> {
    list.lines().into_iter().map(Text::from).collect()
}
