//! Runs this member's part in elections, and proves that a leader still leads.
//!
//! openraft has the rules of Raft: terms, one vote in each term, and the comparison of logs. It
//! also sends the requests and counts the votes. Corral decides *when* an election begins and
//! *whether* this member may take part, because openraft's timeouts are fixed at its start, and
//! because it assumes that no disk is ever lost. [`Election`] owns all of these decisions.
//!
//! # One election
//!
//! 1. The leader sends a heartbeat every 90 ms, and each follower records it ([`leader_contact`]).
//! 2. The leader dies. A follower waits for the leader's lease, and then for a random election
//!    timeout: 320 to 400 ms together ([`timer`]). If the leader's kernel has closed the stream of
//!    heartbeats, about 20 ms are enough. Long round trips and recurring delays extend both waits
//!    ([`timeouts`](crate::timeouts)).
//! 3. The follower checks that it may stand: its log is complete, it was not removed, and it has
//!    not just handed over ([`eligibility`]).
//! 4. It asks for pre-votes, which change no term. A voter grants one unless it has an active
//!    leader, has a longer log, is still voting, or is a candidate with precedence itself
//!    ([`vote_rules`], [`pre_vote_tiebreak`]). So a member that was cut off cannot depose a healthy
//!    leader, and no new term interrupts a slow disk that saves a vote.
//! 5. With a majority of pre-votes, openraft starts the next term and asks for votes ([`ballot`]).
//!    A voter that has lost its disk abstains until it knows what it may have promised, and
//!    one that has just started asks for newer data ([`recovery`](crate::recovery)).
//! 6. The winner appends a blank entry and sends heartbeats. [`leadership`] publishes the result,
//!    which starts the leader's duties and redirects each member's proposals to the new leader.
//!
//! # Slow is not dead
//!
//! openraft's task waits for the disk, so no part of failure detection passes through
//! it. Heartbeats and pre-votes are answered from the log's view in memory. A member that answers
//! may therefore be unable to work, and [`stall`] detects that from the age of its unfinished work.
//!
//! # A leader that may have been deposed
//!
//! No message tells a leader that it has been replaced. It knows only the answers to its heartbeats
//! ([`heartbeat_acks`]), and draws two kinds of conclusions:
//!
//! * Its *lease* ([`leader_lease`]) and the contact with its quorum ([`quorum_view`]) rest on time.
//!   They decide whether to support a candidate, and whether to keep clients.
//! * A [`read_index`] rests on no clock. A quorum must show that it was still in the leader's term
//!   after the read had arrived. The index also covers what a follower may have committed before
//!   the leader ([`early_commit`]).
//!
//! The lease only prevents needless elections, so a follower may end it at any time. No guarantee
//! adds its length to anything: even sessions count from the moment at which a heartbeat was sent
//! ([`quorum_view::QuorumView::confirmed_at`]).
//!
//! [`openraft_overrides`] lists each place where this module steers openraft against its defaults.

mod ballot;
pub(crate) mod early_commit;
mod eligibility;
mod heartbeat_acks;
pub(crate) mod leader_contact;
mod leader_lease;
pub(crate) mod leadership;
mod leading;
mod openraft_overrides;
mod pre_vote_tiebreak;
pub(crate) mod quorum_view;
mod read_index;
pub(crate) mod stall;
mod timer;
mod vote_rules;

use std::sync::Arc;

use openraft::async_runtime::WatchReceiver;
use openraft::errors::RaftError;
use openraft::raft::{VoteRequest, VoteResponse};
use parking_lot::Mutex;
use proto::MemberId;
use proto::limits::STALL_TIMEOUT;
#[cfg(any(test, feature = "simulation"))]
use runtime::injected_bugs::{Bug, is_injected};
use runtime::metronome::Metronome;
use runtime::tasks::Tasks;
use runtime::watch_channel;
use runtime::work_clock::WorkClock;
use storage::log::{LogStore, LogView};
use storage::raft::types::{LogId, TypeConfig, Vote};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use self::ballot::Ballot;
use self::early_commit::EarlyCommit;
use self::eligibility::Ineligibility;
use self::heartbeat_acks::HeartbeatAcks;
use self::leader_contact::{LeaderContact, ReceivedHeartbeat};
use self::leader_lease::LeaderLease;
use self::leadership::Leadership;
use self::pre_vote_tiebreak::{PendingPreVote, PreVoteTiebreak};
use self::quorum_view::MemberHealth;
use self::stall::{StallDetector, Work};
use self::timer::ElectionTimer;
use self::vote_rules::{Verdict, Voter};
use crate::apply::Raft;
use crate::raft::quorum::VoterSets;
use crate::recovery::commit_probe::CommitProbe;
use crate::recovery::recovering_peers::RecoveringPeers;
use crate::recovery::voter_recovery::VoterRecovery;
use crate::timeouts::AdaptiveTimeouts;
use crate::unapplied::UnappliedEntries;

/// Everything that this member knows and decides about elections. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Election {
    timeouts: AdaptiveTimeouts,
    ineligibility: Arc<Mutex<Ineligibility>>,
    voter_recovery: VoterRecovery,
    commit_probe: CommitProbe,
    early_commit: EarlyCommit,
    unapplied: UnappliedEntries,
    recovering_peers: RecoveringPeers,
    tiebreak: PreVoteTiebreak,
    leader_lease: LeaderLease,
    leader_contact: LeaderContact,
    heartbeat_acks: HeartbeatAcks,
    stall_detector: StallDetector,
    log: LogView,
    metronome: Metronome,
    own: MemberId,
    voters: Arc<Mutex<VoterSets>>,
    ballot: Ballot,
    /// Runs while a candidate waits for this member's answer.
    vote_requests: WorkClock,
    /// Wakes the timer when the leader's lease ends early.
    lease_shortened: Arc<Notify>,
    /// Wakes [`Self::wait_for_suspect_leader`].
    stream_broke: Arc<Notify>,
}

/// Why a candidate receives no answer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NoVote {
    #[error("vote not granted: this member is still recovering from a lost log")]
    Recovering,
    #[error(transparent)]
    RaftStopped(#[from] RaftError<TypeConfig>),
}

impl Election {
    /// Creates the state of a member that starts with this log.
    pub(crate) fn new(own: MemberId, timeouts: AdaptiveTimeouts, log: &LogStore) -> Self {
        Self {
            ineligibility: Arc::default(),
            voter_recovery: VoterRecovery::new(log, timeouts.clone()),
            commit_probe: CommitProbe::new(own, timeouts.clone()),
            early_commit: EarlyCommit::new(own, log.view()),
            unapplied: UnappliedEntries::new(log.view(), timeouts.clone()),
            leader_lease: LeaderLease::new(timeouts.clone()),
            stall_detector: StallDetector::new(log.view(), timeouts.sync_limit()),
            timeouts,
            recovering_peers: RecoveringPeers::default(),
            tiebreak: PreVoteTiebreak::default(),
            leader_contact: LeaderContact::default(),
            heartbeat_acks: HeartbeatAcks::default(),
            log: log.view(),
            metronome: Metronome::start(),
            own,
            voters: Arc::default(),
            ballot: Ballot::new(own),
            vote_requests: WorkClock::default(),
            lease_shortened: Arc::default(),
            stream_broke: Arc::default(),
        }
    }

    /// Starts the timers. Returns the channels that show who leads, and when roles change.
    pub(crate) fn start(
        &self,
        tasks: &Tasks,
        raft: &Raft,
    ) -> (watch_channel::Receiver<Leadership>, leadership::RoleChanges) {
        self.early_commit.start(raft);

        let election = self.clone();
        let (leadership, role_changes) = leadership::publish(tasks, raft, move |voters| {
            election.timeouts.round_trips().set_voters(voters.ids().collect());
            *election.voters.lock() = voters;
        });

        let timer = ElectionTimer { election: self.clone(), raft: raft.clone() };
        tasks.spawn("time elections", timer.run(leadership.clone()));
        tasks.spawn("probe Raft", self.stall_detector.clone().run(raft.clone(), self.metronome));
        (leadership, role_changes)
    }

    /// The election timeouts and the round trips.
    pub(crate) fn timeouts(&self) -> &AdaptiveTimeouts {
        &self.timeouts
    }

    /// The log's vote and end, which can be read while Raft waits for the disk.
    pub(crate) fn log(&self) -> &LogView {
        &self.log
    }

    /// The age of this member's unfinished work.
    pub(crate) fn stall_detector(&self) -> &StallDetector {
        &self.stall_detector
    }

    /// The leader's contact with its quorum and with this member.
    pub(crate) fn leader_contact(&self) -> &LeaderContact {
        &self.leader_contact
    }

    /// What this member may do with a new log.
    pub(crate) fn voter_recovery(&self) -> &VoterRecovery {
        &self.voter_recovery
    }

    /// What the peers had committed when this member started.
    pub(crate) fn commit_probe(&self) -> &CommitProbe {
        &self.commit_probe
    }

    /// The peers that have a new log.
    pub(crate) fn recovering_peers(&self) -> &RecoveringPeers {
        &self.recovering_peers
    }

    /// This member's part in early commits.
    pub(crate) fn early_commit(&self) -> &EarlyCommit {
        &self.early_commit
    }

    /// The entries that another member may have answered already.
    pub(crate) fn unapplied(&self) -> &UnappliedEntries {
        &self.unapplied
    }

    /// The beat that this member's periodic tasks share.
    pub(crate) fn metronome(&self) -> Metronome {
        self.metronome
    }

    /// Whether the leader of `term` has begun to transfer its leadership.
    pub(crate) fn is_transferred(&self, term: u64) -> bool {
        self.leader_contact.is_transferred(term)
    }

    /// Records a pre-vote request to `voter` for a log with this end, until the result is dropped.
    pub(crate) fn pre_vote_requested(&self, voter: MemberId, log_end: Option<LogId>) -> PendingPreVote {
        self.tiebreak.request_started(voter, log_end)
    }

    /// The vote in a peer's reply, as this member's Raft may see it.
    pub(crate) fn vote_for_raft(&self, replied: Vote) -> Vote {
        openraft_overrides::disown_forgotten_vote(replied, self.own, self.log.vote().leader_id.term)
    }

    /// The current voters.
    pub(crate) fn voters(&self) -> VoterSets {
        self.voters.lock().clone()
    }

    /// Whether this member is a quorum by itself.
    pub(crate) fn is_only_voter(&self) -> bool {
        self.voters().is_quorum(|voter| voter == self.own)
    }

    /// Whether this member may form a quorum with `peer` for a log with this end. Just after its
    /// start, it may not if that would lose what another voter has committed (see `commit_probe`).
    pub(crate) fn keeps_commits(&self, peer: MemberId, log_end: Option<LogId>) -> bool {
        self.commit_probe.allows(&self.voters(), peer, log_end)
    }

    /// The work that keeps this member from serving. A single voter never gives up, because its
    /// clients have no other member.
    pub(crate) fn stall(&self) -> Option<Work> {
        if self.is_only_voter() {
            return None;
        }

        let is_spare = match self.led_term() {
            Some(term) => self.quorum(term).is_spare(self.own),
            None => self.active_leader().is_some_and(|heartbeat| heartbeat.is_spare),
        };
        self.stall_detector.stall(is_spare)
    }

    /// Records a heartbeat of a leader that may be the newest. Returns what to tell that leader.
    pub(crate) fn heartbeat_accepted(&self, heartbeat: ReceivedHeartbeat) -> MemberHealth {
        let silence_max = self.timeouts.silence_max(heartbeat.leader);
        let previous = self.leader_contact.record_heartbeat(heartbeat, silence_max);

        // A leader without a quorum pauses on purpose, to be replaced.
        if let Some(previous) = previous
            && !heartbeat.has_no_quorum
        {
            self.timeouts.record_heartbeat_gap(heartbeat.leader, heartbeat.at - previous.at);
        }

        let cannot_call = self.has_one_way_link(heartbeat.leader, heartbeat.term);
        MemberHealth { disk_wait: self.stall_detector.disk_wait(), cannot_call, ..MemberHealth::default() }
    }

    /// Whether this member's calls to a leader go unanswered. A dead leader is noticed earlier,
    /// by its missing heartbeats.
    pub(crate) fn cannot_call(&self, leader: MemberId, term: u64) -> bool {
        self.leader_contact.unanswered_for(term).total >= STALL_TIMEOUT.max(self.timeouts.silence_max(leader))
    }

    /// Whether this member's calls go unanswered although the leader's heartbeats arrive. Only
    /// this is reported to the leader, which hands over if no quorum can reach it.
    fn has_one_way_link(&self, leader: MemberId, term: u64) -> bool {
        let unanswered = self.leader_contact.unanswered_for(term).while_heard;
        unanswered >= STALL_TIMEOUT.max(self.timeouts.silence_max(leader))
    }

    /// Records that the leader of `term` transfers its leadership.
    pub(crate) fn leader_steps_down(&self, term: u64) {
        self.leader_contact.record_transfer(term);
        self.lease_shortened.notify_one();
    }

    /// Records that a stream of heartbeats from `member` has broken, whose last message came at
    /// `heard_at`. A live leader sends a new heartbeat at once.
    pub(crate) fn heartbeat_stream_broke(&self, member: MemberId, heard_at: Instant) {
        self.leader_contact.record_broken_stream(member, heard_at);
        self.lease_shortened.notify_one();
        self.stream_broke.notify_one();
    }

    /// The leader that has sent no heartbeat since its stream broke, and when that was.
    fn broken_stream(&self) -> Option<(MemberId, Instant)> {
        let last = self.followed_leader()?;
        Some((last.leader, last.stream_broke_at?))
    }

    /// Waits until the leader is probably dead, and returns it. Only one task may wait.
    pub(crate) async fn wait_for_suspect_leader(&self) -> MemberId {
        loop {
            self.stream_broke.notified().await;

            // A live leader reconnects at once, and nothing should compete with that.
            sleep(self.timeouts.near().reconnect() / 2).await;
            if let Some((leader, _)) = self.broken_stream() {
                return leader;
            }
        }
    }

    /// Records a vote that this member has requested at `asked_at` and received. Returns whether
    /// it may be counted; otherwise it must be requested again.
    pub(crate) async fn count_vote(&self, voter: MemberId, term: u64, asked_at: Instant) -> bool {
        self.ballot.count(&self.voters(), voter, term, asked_at).await
    }

    /// Answers a pre-vote request.
    pub(crate) async fn answer_pre_vote(
        &self,
        raft: &Raft,
        request: VoteRequest<TypeConfig>,
    ) -> Result<VoteResponse<TypeConfig>, NoVote> {
        #[cfg(any(test, feature = "simulation"))]
        if is_injected(Bug::OpenraftAnswersPreVotes) {
            return Ok(raft.pre_vote(request).await?);
        }

        // The answer does not pass through Raft, so nothing else would notice that it has stopped.
        raft.metrics().borrow_watched().running_state.clone().map_err(RaftError::Fatal)?;

        let vote = self.log.vote();
        let last_log_id = self.log.last();
        match vote_rules::judge_pre_vote(self.voter(&request), vote, last_log_id, &request) {
            Verdict::Abstain => Err(NoVote::Recovering),
            verdict => Ok(VoteResponse::new(vote, last_log_id, verdict == Verdict::Support)),
        }
    }

    /// Answers a vote request. A granted vote is durable on return.
    pub(crate) async fn answer_vote(
        &self,
        raft: &Raft,
        request: VoteRequest<TypeConfig>,
    ) -> Result<VoteResponse<TypeConfig>, NoVote> {
        match vote_rules::judge_vote(self.voter(&request), &request) {
            Verdict::Abstain => Err(NoVote::Recovering),
            Verdict::Reject => Ok(VoteResponse::new(self.log.vote(), self.log.last(), false)),
            Verdict::Support => {
                let _running = self.vote_requests.begin();
                Ok(openraft_overrides::vote_despite_lease(raft, request).await?)
            }
        }
    }

    /// Collects the facts by which [`vote_rules`] judges a request.
    fn voter(&self, request: &VoteRequest<TypeConfig>) -> Voter {
        let candidate = request.vote.leader_id.voted_for;
        let has_active_leader = self.lease_holds_back(candidate, request.vote.leader_id.term);

        Voter {
            may_vote: self.voter_recovery.may_vote_for(request.last_log_id),
            keeps_commits: self.keeps_commits(candidate, request.last_log_id),
            has_active_leader,
            is_voting: self.is_voting(),
            takes_precedence: self.tiebreak.takes_precedence(self.own, candidate, request.last_log_id),
        }
    }

    /// Whether the lease of a leader, which may be this member, holds this candidate back.
    fn lease_holds_back(&self, candidate: MemberId, candidate_term: u64) -> bool {
        if let Some(term) = self.led_term() {
            return !self.is_transferred(term) && self.leader_lease.is_valid(&self.quorum(term));
        }
        let Some(heartbeat) = self.active_leader() else { return false };

        // A leader that stands for a later term has ended its lease itself.
        let leader_stands_again = heartbeat.leader == candidate && candidate_term > heartbeat.term;
        !leader_stands_again
    }

    /// Whether this member's last vote is being saved, or is still on its way to the candidate.
    fn is_voting(&self) -> bool {
        #[cfg(any(test, feature = "simulation"))]
        if is_injected(Bug::VotesInterrupted) {
            return false;
        }

        let is_recent = |at: Instant| at.elapsed() < self.timeouts.for_quorum().election_min;
        self.vote_requests.is_running()
            || (!self.log.vote().committed && self.log.voted_at().is_some_and(is_recent))
    }

    /// The term that this member has won, unless it has voted in a later one since.
    fn led_term(&self) -> Option<u64> {
        let vote = self.log.vote();
        (vote == Vote::new_committed(vote.leader_id.term, self.own)).then_some(vote.leader_id.term)
    }

    /// The last heartbeat of the newest leader, unless it has stepped down or its term has ended.
    fn followed_leader(&self) -> Option<ReceivedHeartbeat> {
        let last = self.leader_contact.newest_heartbeat()?;
        let has_ended =
            self.leader_contact.is_transferred(last.term) || last.term < self.log.vote().leader_id.term;
        (!has_ended).then_some(last)
    }

    /// The last heartbeat of the followed leader, while the lease of that heartbeat lasts.
    pub(crate) fn active_leader(&self) -> Option<ReceivedHeartbeat> {
        let last = self.followed_leader()?;
        let is_silent = last.at.elapsed() >= self.timeouts.lease(last.leader);
        let is_gone =
            last.stream_broke_at.is_some_and(|at| at.elapsed() >= self.timeouts.reconnect(last.leader));
        (!is_silent && !is_gone).then_some(last)
    }
}
