//! Implements the leader's side of [`Election`]: its heartbeats, and what their answers prove.

use openraft::{LinearizerOption, RaftMetrics};
use proto::MemberId;
use proto::limits::PEER_REPLY_TIMEOUT;
use storage::raft::types::{LogId, TypeConfig};
use tokio::time::Instant;

use super::Election;
use super::heartbeat_acks::SentHeartbeat;
use super::quorum_view::{Answer, MemberHealth, QuorumView};
use crate::raft::progress::{Pace, is_responding};

impl Election {
    /// Whether the leader of `term`, elected at `leads_since`, sends heartbeats now.
    pub(crate) fn may_send_heartbeats(&self, term: u64, leads_since: Instant) -> bool {
        // openraft's metrics still name this member while openraft saves the vote of a later term.
        let leads = self.led_term() == Some(term) && !self.is_transferred(term);
        leads && self.leader_lease.may_send_heartbeat(&self.quorum(term), leads_since)
    }

    /// Waits until a read index needs new heartbeats. Only one task may wait.
    pub(crate) async fn wait_for_heartbeat_request(&self) {
        self.heartbeat_acks.wait_for_request().await;
    }

    /// Numbers a heartbeat with this commit index. Call this before sending it.
    pub(crate) fn next_heartbeat(&self, committed: Option<LogId>) -> SentHeartbeat {
        // Read indexes must include each commit index that has left this member.
        self.unapplied.announce(committed);
        self.heartbeat_acks.next_heartbeat()
    }

    /// Records that `follower` has accepted a heartbeat of `term`.
    pub(crate) fn heartbeat_answered(
        &self,
        follower: MemberId,
        term: u64,
        sent: SentHeartbeat,
        health: MemberHealth,
    ) {
        self.heartbeat_acks.record(follower, term, sent, health);
    }

    /// Records that the stream of entries to `follower` has broken.
    pub(crate) fn log_stream_broke(&self, follower: MemberId) {
        self.heartbeat_acks.record_broken_stream(follower, self.timeouts.lease(follower));
    }

    /// Returns when `follower` has answered a heartbeat recently.
    pub(crate) async fn wait_until_responding(&self, follower: MemberId) {
        self.heartbeat_acks.wait_for_answer(follower, PEER_REPLY_TIMEOUT).await;
    }

    /// Whether `follower` follows this leader, but does not count toward a quorum.
    pub(crate) fn is_abstaining(&self, follower: MemberId) -> bool {
        self.heartbeat_acks.abstains(follower)
    }

    /// The options for openraft's read index, which shows only that a quorum is likely there.
    pub(crate) fn read_index_options(&self) -> LinearizerOption {
        self.leader_lease.read_index_options()
    }

    /// What this member knows about its quorum, as the leader of `term`.
    pub(crate) fn quorum(&self, term: u64) -> QuorumView {
        let voters = self.voters();
        let mut answers = self.heartbeat_acks.answers(term);

        // The leader counts for its own quorum, unless it has left the term or its log hangs.
        let is_in_term = self.log.vote().leader_id.term == term;
        if is_in_term && (self.is_only_voter() || !self.stall_detector.log_hangs()) {
            let health =
                MemberHealth { disk_wait: self.stall_detector.disk_wait(), ..MemberHealth::default() };
            answers.insert(self.own, Answer::new(Instant::now(), health));
        }

        QuorumView { leader: self.own, voters, answers, silence_max: self.timeouts.quorum_silence_max() }
    }

    /// The pace that a follower has last reported to this leader. `None` if it is not responding.
    pub(crate) fn pace_of(&self, metrics: &RaftMetrics<TypeConfig>, follower: MemberId) -> Option<Pace> {
        // A returning follower may acknowledge entries before it answers a heartbeat. What it said
        // before its absence must not count then.
        let silence_max = self.timeouts.silence_max(follower);
        let pace = match self.heartbeat_acks.health(follower, metrics.current_term, silence_max) {
            None => Pace::CatchingUp,
            Some(health) if health.abstains => Pace::CatchingUp,
            Some(health) => health.pace,
        };
        is_responding(metrics, follower, silence_max).then_some(pace)
    }

    /// Whether this leader and its quorum can rely on a member.
    pub(crate) fn is_in_sync(&self, metrics: &RaftMetrics<TypeConfig>, member: MemberId) -> bool {
        member == self.own || self.pace_of(metrics, member) == Some(Pace::InSync)
    }
}
