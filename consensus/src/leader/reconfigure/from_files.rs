//! Changes the membership to match the members' configuration files.
//!
//! Each member announces the server lines of its *file* (`zoo.cfg`) to the leader. The leader
//! collects them in a [`MemberView`], lets `plan.rs` choose one [`Step`], commits that step, and
//! plans again. For example, when a majority has added a fourth voter to its files, the steps are:
//! add it as a *learner* (a member without a vote), make it a voter once it is in sync, and
//! *publish* the new list in `/zookeeper/config`.
//!
//! After the first `reconfig` request, the log overrules the files. They can then only change
//! addresses, and add observers that are not published.

use std::collections::BTreeMap;
use std::time::Duration;

use machine::Machine;
use openraft::{BasicNode, ChangeMembers};
use proto::limits::UNLISTED_OBSERVER_TIMEOUT;
use proto::{MemberId, Text};
use tokio::time::{Instant, timeout};
use tracing::{info, warn};

use super::plan::{MemberView, Obstacle, Step};
use super::{ReconfigError, Reconfigurer};
use crate::entry;
use crate::membership::announcements::AnnouncedFile;
use crate::membership::logged_nodes::nodes_of;
use crate::membership::server_list::ServerList;
use crate::raft::progress::is_responding;
use crate::runtime::log_limiter::LogLimiter;

/// How often the leader plans again while new voters catch up.
const CATCH_UP_INTERVAL: Duration = Duration::from_millis(50);

/// How long a change must have been pending before the reason is logged. The leader also plans
/// again after this time.
const REPORT_AFTER: Duration = Duration::from_secs(5);

impl Reconfigurer {
    /// Publishes the first member list, from this member's own file.
    pub(super) async fn publish_first_list(&self, term: u64) -> Result<(), ReconfigError> {
        if !self.published().0.is_empty() {
            return Ok(());
        }

        let mut own = self.node.announcements.own();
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
        if self.node.announcements.own().0.is_empty() {
            return std::future::pending().await;
        }
        if self.log_has_server_lines() {
            return self.wait_for_step_after_reconfig(term, leads_since).await;
        }

        let membership = self.membership();
        // An earlier leader failed halfway, or this one is no longer a voter but still leads.
        if let [earlier @ .., voters] = membership.get_joint_config().as_slice()
            && (!earlier.is_empty() || !voters.contains(&self.node.id))
        {
            return Step::ReplaceVoters(voters.clone());
        }

        let started_at = Instant::now();
        let log_limiter = LogLimiter::default();
        loop {
            let view = self.view(term, leads_since);
            let step = match view.next_address_step() {
                Some(step) => Ok(Some(step)),
                None => view.next_step(),
            };
            let obstacle = match step {
                // At feature level 0, the published list is read without member 0.
                Ok(Some(Step::Publish(list))) if self.is_published(&list) => None,
                Ok(Some(step)) => return step,
                Ok(None) => None,
                Err(obstacle) => Some(obstacle),
            };

            if started_at.elapsed() >= REPORT_AFTER {
                self.report(&view, obstacle.as_ref(), &log_limiter);
            }
            let pause = if obstacle.is_some() { CATCH_UP_INTERVAL } else { REPORT_AFTER };
            let _ = timeout(pause, self.node.announcements.wait()).await;
        }
    }

    /// Waits until the files request another observer or a new address, which is all that they can.
    async fn wait_for_step_after_reconfig(&self, term: u64, leads_since: Instant) -> Step {
        loop {
            let view = self.view(term, leads_since);
            match view.next_observer_step().or_else(|| view.next_address_step()) {
                Some(Step::Publish(list)) if self.is_published(&list) => {}
                Some(step) => return step,
                None => {}
            }
            let _ = timeout(REPORT_AFTER, self.node.announcements.wait()).await;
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
    fn view(&self, term: u64, leads_since: Instant) -> MemberView {
        let metrics = self.metrics();
        let membership = metrics.membership_config.membership();
        let members = || membership.nodes().map(|(id, _)| *id);
        let is_gone = |id: &MemberId| {
            leads_since.elapsed() > UNLISTED_OBSERVER_TIMEOUT
                && !is_responding(&metrics, *id, UNLISTED_OBSERVER_TIMEOUT)
        };

        let mut files = self.node.announcements.of_followers(term);
        let own =
            AnnouncedFile { lines: self.node.announcements.own(), edited: self.node.addresses.edited() };
        files.insert(self.node.id, own);

        MemberView {
            voters: membership.voter_ids().collect(),
            learners: membership.non_write_voter_ids().collect(),
            in_sync: members().filter(|id| self.is_in_sync(&metrics, *id)).collect(),
            gone: members().filter(is_gone).collect(),
            logged: nodes_of(&metrics.membership_config),
            edited: files.iter().map(|(id, file)| (*id, file.edited.clone())).collect(),
            files: files.into_iter().map(|(id, file)| (id, file.lines)).collect(),
            requests: self.node.announcements.observer_requests(),
            published: self.published(),
        }
    }

    /// Logs each reason why a file has no effect, once a minute.
    fn report(&self, view: &MemberView, obstacle: Option<&Obstacle>, log_limiter: &LogLimiter<&str>) {
        if let Some(reason) = obstacle
            && log_limiter.allows(&"obstacle")
        {
            warn!(%reason, "the server lines request a change of the voters, which is still pending");
        }

        let files = || view.files.iter().filter(|(id, _)| view.voters.contains(id));
        if files().any(|(_, file)| !file.has_same_members(&self.node.announcements.own()))
            && log_limiter.allows(&"files")
        {
            let files: Vec<String> = files().map(|(id, file)| format!("{id} has {file}")).collect();
            warn!(
                files = files.join("; "),
                "the members' server lines differ; they take effect when a majority agrees"
            );
        }

        for (observer, address) in &view.requests {
            let owner = self.node.addresses.address(*observer);
            if owner.as_ref() != Some(address) && log_limiter.allows(&"observer") {
                warn!(
                    observer = observer.get(),
                    address, owner, "observer not added: its id belongs to another address"
                );
            }
        }
    }
}

fn text_lines(list: &ServerList) -> Vec<Text> {
    list.lines().into_iter().map(Text::from).collect()
}
