//! Asks the peers about their disks, round after round, and does what [`decision`] concludes.
//!
//! The rounds run while this member has a new log or no leader, or while its file names voters that
//! its log lacks. No answer outlives its round, so a conclusion ends together with its cause.

pub(super) mod decision;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use machine::Machine;
use openraft::async_runtime::WatchReceiver;
use proto::ClusterId;
use proto::limits::RECOVERY_SURVEY_TIMEOUT;
use proto::peer::RecallRequest;
use tokio::time::{Instant, sleep, timeout};
use tracing::{error, info, warn};

use self::decision::{Decision, Situation, Step, decide};
use super::raft_node::RaftNode;
use crate::membership::addresses::has_server_lines;
use crate::membership::incarnations::Incarnation;
use crate::peer::{last_commit, recall};
use crate::runtime::log_limiter::LogLimiter;
use crate::runtime::{clock, watch_channel};
use crate::status::Standing;
use crate::{Config, Hindrance, Restart, Status};

/// Pause between two rounds while this member counts for no quorum, or is one by itself.
const URGENT_PAUSE: Duration = Duration::from_millis(50);

/// Pause between other rounds. Most elections take less, and then no round begins.
const PAUSE: Duration = Duration::from_millis(500);

/// How long a member waits before it logs why. Members that start together take less.
const REPORT_AFTER: Duration = Duration::from_secs(5);

/// The task that runs the rounds.
pub(super) struct Admission {
    pub(super) config: Config,
    pub(super) node: RaftNode,
    pub(super) status: watch_channel::Receiver<Status>,
}

impl Admission {
    /// Runs until this member stops, or must start again. Before its first step, the member neither
    /// stands for election nor serves.
    pub(super) async fn run(self) -> Option<()> {
        let (mut status, log_limiter) = (self.status.clone(), LogLimiter::default());
        let (mut last, mut since, mut ensemble) = (None::<Decision>, Instant::now(), None);
        let (mut was_led, mut file) = (true, self.node.announcements.watch_own());
        loop {
            let own = self.own_situation().await?;
            let is_settled = own.disk.log.new_log.is_none() && !own.must_ask_first();
            // A leader refutes every reason for a refusal, except another ensemble.
            if !own.must_ask_first() && (last.is_none() || own.has_leader && (is_settled || !was_led)) {
                self.publish(last.insert((Step::Wait, None)));
            }
            if std::mem::replace(&mut was_led, own.has_leader) && is_settled {
                tokio::select! {
                    biased;
                    lost = status.wait_for(|now| now.leader.is_none()) => drop(lost.ok()?),
                    reloaded = file.changed() => reloaded.ok()?,
                }
                sleep(PAUSE).await;
                was_led = status.borrow().leader.is_some();
                continue;
            }
            let situation = self.ask(own, ensemble).await?;
            let decision = decide(&situation);
            let is_repeated = last.replace(decision.clone()).as_ref() == Some(&decision);
            (since, ensemble) = (if is_repeated { since } else { Instant::now() }, situation.ensemble());
            // Answers from different moments of a new ensemble's start can look like a loss. And
            // the silence of all peers undoes neither a removal nor a rival.
            let was_refused = match self.node.standing.borrow().hindrance {
                Some(Hindrance::Removed) => !was_led,
                Some(Hindrance::OtherEnsemble(_)) => situation.is_excluded && situation.must_ask_first(),
                _ => false,
            };
            let is_doubtful = !is_repeated && decision.1 == Some(Hindrance::MajorityLost);
            if !(is_doubtful || was_refused && situation.answers.is_empty()) {
                self.publish(&decision);
            }
            if since.elapsed() >= if decision.0 == Step::Refuse { 2 * PAUSE } else { REPORT_AFTER } {
                decision.1.inspect(|hindrance| report(hindrance, &log_limiter));
            }
            self.take(decision.0, &situation).await?;
            let is_urgent = (!situation.may_promise && !was_led) || situation.disk.is_alone(situation.id);
            let has_changed = async { status.wait_for(|now| now.leader.is_some() != was_led).await.is_ok() };
            let _ = timeout(if is_urgent { URGENT_PAUSE } else { PAUSE }, has_changed).await;
        }
    }

    async fn own_situation(&self) -> Option<Situation> {
        let RaftNode { raft, log, peers, replica, election, announcements, .. } = &self.node;
        let id = self.config.member.get();
        let file = Some(announcements.own().voters()).filter(|it| !it.is_empty());
        let file = file.unwrap_or_else(|| self.config.members.keys().map(|id| id.get()).collect());
        let (mut disk, membership) = recall::decode(recall::describe(raft, log, peers, &file).await?);
        disk.incarnations.insert(self.config.member, log.incarnations().of(self.config.member));
        let file: BTreeSet<u64> =
            if has_server_lines(membership.membership()) { disk.voter_ids().collect() } else { file };
        // A server without server lines publishes none.
        let is_single =
            disk.is_alone(id) && !disk.log.is_origin && replica.read(Machine::member_list).is_empty();
        let is_applied = || !disk.has_data() || raft.metrics().borrow_watched().last_applied >= log.last();
        Some(Situation {
            id,
            is_single,
            voter_ahead: election.commit_survey.voter_ahead_of(log.last()),
            is_written: !(disk.is_alone(id) && is_applied() && replica.read(Machine::is_unwritten)),
            answers: BTreeMap::new(),
            callers: peers.identity().processes.recent_callers(),
            has_leader: self.status.borrow().leader.is_some(),
            is_excluded: self.node.standing.borrow().excluded,
            may_promise: election.voter_recovery.may_promise(),
            old_votes_expired: election.voter_recovery.old_votes_expired(),
            file,
            disk,
        })
    }

    /// Adds the answers of the peers, and learns their addresses and incarnations.
    async fn ask(&self, own: Situation, ensemble: Option<ClusterId>) -> Option<Situation> {
        let RaftNode { member, addresses, peers, log, .. } = &self.node;
        let (incarnation, is_intact) = (own.disk.incarnation(own.id), own.disk.log.new_log.is_none());
        // A claim is valid only in an ensemble whose address for this member leads to this process.
        let calling = own.callers.values().flatten().find(|it| ensemble.is_none_or(|own| own == **it));
        let request = RecallRequest {
            incarnation: incarnation.0,
            cluster: calling.map_or(0, |it| it.get()),
            is_intact,
        };
        let must_ask_first = own.must_ask_first() && !own.has_leader;
        let calls = addresses.other_members(*member).into_iter().map(|peer| async move {
            let limit = RECOVERY_SURVEY_TIMEOUT.max(peers.timeouts().for_member(peer).election_min);
            let (disk, membership) =
                recall::decode(recall::ask(peers.recovery_client(peer)?, request, limit).await?);
            if must_ask_first {
                // The only voter of its log stands right after this round, and asks for no votes.
                timeout(limit, last_commit::ask(peers, peer)).await.ok()??;
            }
            Some(((peer.get(), disk), (peer.get(), membership)))
        });
        let (answers, memberships): (_, BTreeMap<_, _>) = join_all(calls).await.into_iter().flatten().unzip();
        let situation =
            Situation { answers, old_votes_expired: own.old_votes_expired, ..self.own_situation().await? };
        for (peer, disk) in situation.peers() {
            // That peer cannot call this member, whose election it may need to catch up.
            if disk.has_data() && addresses.is_missed_by(*member, &memberships[&peer]) {
                peers.identity().processes.set_reachable();
            }
            addresses.record_reported(memberships[&peer].clone());
            if !is_intact {
                addresses.adopt_if_newer(&memberships[&peer]);
            }
            if !is_intact
                && disk.has_data()
                && incarnation > Incarnation::FIRST
                && disk.incarnation(own.id) == incarnation
            {
                disk.incarnations.iter().for_each(|(id, newest)| _ = log.incarnations().raise(*id, *newest));
            }
        }
        Some(situation)
    }

    /// Returns `None` if this member cannot go on.
    async fn take(&self, step: Step, situation: &Situation) -> Option<()> {
        let RaftNode { member, raft, log, election, .. } = &self.node;
        // What it learns and promises holds for this ensemble alone.
        if let (Step::Learn | Step::Join(_), Some(ensemble)) = (step, situation.ensemble()) {
            log.known_cluster_id().set(ensemble);
        }
        match step {
            Step::Found => {
                // Every member writes the same first entry. Raft refuses if a peer has been faster.
                let nodes =
                    self.config.members.iter().map(|(id, it)| (id.get(), openraft::BasicNode::new(it)));
                if raft.initialize(nodes.collect::<BTreeMap<_, _>>()).await.is_ok() {
                    info!(members = self.config.members.len(), "bootstrapped a new ensemble");
                }
            }
            Step::Claim(highest) => {
                log.incarnations().raise(*member, highest.successor(clock::wall(), self.config.boot));
            }
            Step::Learn => election.voter_recovery.allow_learning(log).await.ok()?,
            Step::Join(assessment) => election.voter_recovery.join(raft, log, assessment).await?,
            Step::Wait | Step::Refuse => {}
            Step::BeginEmpty | Step::Refill => return None,
        }
        Some(())
    }

    fn publish(&self, (step, hindrance): &Decision) {
        let restart = match step {
            Step::BeginEmpty => Some(Restart::Empty),
            Step::Refill => Some(Restart::Refill),
            _ => None,
        };
        let excluded = *step == Step::Refuse || restart.is_some() || *hindrance == Some(Hindrance::NotAdded);
        let before =
            self.node.standing.send_replace(Standing { excluded, hindrance: hindrance.clone(), restart });
        if before.excluded != excluded {
            self.node.election.eligibility.set_excluded(excluded);
        }
    }
}

/// Logs a hindrance with its remedy, once a minute.
pub(super) fn report(hindrance: &Hindrance, log_limiter: &LogLimiter<Hindrance>) {
    match hindrance {
        _ if !log_limiter.allows(hindrance) => {}
        Hindrance::MajorityLost | Hindrance::OtherEnsemble(_) => {
            error!("{hindrance}. {}", hindrance.remedy());
        }
        _ => warn!("{hindrance}. {}", hindrance.remedy()),
    }
}
