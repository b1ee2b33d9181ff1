//! Keeps members with diverged logs from replicating to, or voting for, each other.
//!
//! Two logs have *diverged* if they contradict each other in committed entries, which can happen
//! after a disk was restored from a copy ([`lineage`](storage::lineage)). To detect that, requests
//! and replies carry [`HashedLogId`]s: log ids with a hash that
//! identifies the entry. The receiver compares such an id with its own log, in one of two ways:
//!
//! * Its log *excludes* the entry if the two contradict each other, for example because it has
//!   committed another entry at that index. That always proves a divergence.
//! * Its log *lacks* the entry if it does not contain it. It may merely be behind, so this proves a
//!   divergence only where Raft guarantees the entry: a leader must have all that its followers
//!   have committed, and so must a candidate whose log a voter has accepted.
//!
//! A leader or a candidate ignores the reply of a diverged peer. A follower rejects a diverged
//! leader for its whole term, until that leader asks it to move its data aside.

use openraft::raft::AppendEntriesRequest;
use proto::{MemberId, peer};
#[cfg(any(test, feature = "simulation"))]
use runtime::injected_bugs::{Bug, has_any, is_injected};
use storage::lineage::{AnnouncedCommit, Differences, HashedLogId, Lineage};
use storage::log::{LogStore, LogView};
use storage::raft::convert;
use storage::raft::types::{Entry, LogId, TypeConfig, Vote};
use storage::state::AppliedPosition;
use tonic::{Code, Status};
use tracing::error;

use super::message;

/// Compares this member's lineage with those of its peers. Clones share what it has found.
#[derive(Clone, Debug)]
pub(crate) struct DivergenceCheck {
    pub(crate) lineage: Lineage,
    /// The divergences that were found.
    pub(crate) differences: Differences,
    /// The newest commit index that a leader has sent, even if this log does not reach it yet.
    announced: AnnouncedCommit,
    log: LogView,
}

/// The side of a leader or a candidate.
impl DivergenceCheck {
    pub(super) fn new(log: &LogStore) -> Self {
        Self {
            differences: Differences::default(),
            announced: AnnouncedCommit::default(),
            lineage: log.lineage().clone(),
            log: log.view(),
        }
    }

    /// Adds the hashed log ids of the previous entry and of a committed one to a request.
    pub(super) fn with_hashed_log_ids(&self, request: peer::AppendRequest) -> peer::AppendRequest {
        let hashed_log_id = |position| self.lineage.hashed_log_id(convert::decode_log_id(position));
        let committed = request.committed.map(hashed_log_id).or_else(|| self.lineage.committed());
        peer::AppendRequest {
            hashed_previous: request.previous.map(hashed_log_id).map(HashedLogId::encode),
            hashed_committed: committed.map(HashedLogId::encode),
            ..request
        }
    }

    /// Checks the reply to an append request or a heartbeat.
    pub(super) fn check_append_reply(
        &self,
        follower: MemberId,
        reply: Result<peer::AppendReply, Status>,
    ) -> Result<peer::AppendReply, Status> {
        let reply = reply.inspect_err(|status| self.record_rejection(follower, status))?;
        // A member in a later term may have committed entries of a later leader.
        let follows = !matches!(reply.result, Some(peer::append_reply::Result::Higher(_)));
        self.check_committed(follower, reply.committed, |_| follows).map(|()| reply)
    }

    /// Checks the reply to a request for a vote or a pre-vote.
    pub(super) fn check_vote_reply(
        &self,
        voter: MemberId,
        reply: peer::VoteReply,
    ) -> Result<peer::VoteReply, Status> {
        // The voter has compared the ends of the logs. Its state may be further ahead, after a
        // snapshot.
        let last = reply.last.map(convert::decode_log_id);
        self.check_committed(voter, reply.committed, |at| reply.granted && Some(at) <= last).map(|()| reply)
    }

    /// Records a follower that has rejected this leader because their logs have diverged.
    pub(super) fn record_rejection(&self, follower: MemberId, status: &Status) {
        if status.code() == Code::DataLoss {
            self.differences.record(follower, None);
        }
    }

    /// Compares the last entry that a peer has `committed` with this member's log. If `must_have`
    /// says that Raft guarantees this member that entry, lacking it is enough for a divergence.
    fn check_committed(
        &self,
        peer: MemberId,
        committed: Option<peer::HashedLogId>,
        must_have: impl FnOnce(LogId) -> bool,
    ) -> Result<(), Status> {
        let Some(hashed_log_id) = committed.and_then(HashedLogId::decode) else { return Ok(()) };
        if !is_checked() {
            return Ok(());
        }

        let differs = if must_have(hashed_log_id.at) {
            self.lineage.lacks(hashed_log_id)
        } else {
            self.lineage.excludes(hashed_log_id)
        };
        if differs {
            self.differences.record(peer, Some(hashed_log_id));
            return Err(Status::aborted(format!("the log of member {peer} has diverged")));
        }
        Ok(())
    }
}

/// The side of a follower or a voter.
impl DivergenceCheck {
    /// The id of the last committed entry, for a reply. It must be taken before the term or the log
    /// is compared.
    pub(crate) fn committed(&self) -> Option<peer::HashedLogId> {
        self.lineage.committed().map(HashedLogId::encode)
    }

    /// Decodes an append request or a heartbeat, unless the leader's log has diverged.
    pub(super) fn admit_append(
        &self,
        request: peer::AppendRequest,
    ) -> Result<AppendEntriesRequest<TypeConfig>, Status> {
        let previous = request.hashed_previous.and_then(HashedLogId::decode);
        let committed = request.hashed_committed.and_then(HashedLogId::decode);
        let request = message::decode_append(request)?;

        if let Some(own) = self.lineage.committed() {
            self.announced.forget_before(own.at);
        }

        let term = request.vote.leader_id.term;
        let entries = request.prev_log_id.into_iter().chain(request.entries.iter().map(|entry| entry.log_id));
        let has_conflicting_commit = committed.is_some_and(|committed| self.lineage.excludes(committed))
            || self.announced.excludes_any(term, entries);
        self.admit(request.vote, has_conflicting_commit, previous, &request.entries)?;

        // Raft ignores a deposed leader.
        if let Some(committed) = request.leader_commit
            && term >= self.log.vote().leader_id.term
        {
            self.announced.record(term, committed);
        }
        Ok(request)
    }

    /// Checks a received snapshot, before it replaces the state.
    pub(super) fn admit_snapshot(&self, vote: Vote, snapshot: &AppliedPosition) -> Result<(), Status> {
        let received = Lineage::of_state(snapshot.applied, &snapshot.lineage);
        let contradicts =
            |one: &Lineage, other: &Lineage| one.committed().is_some_and(|commit| other.excludes(commit));
        let has_conflicting_commit =
            contradicts(&received, &self.lineage) || contradicts(&self.lineage, &received);
        self.admit(vote, has_conflicting_commit, None, &[])
    }

    /// Rejects the leader with this vote for its whole term, if its log has diverged.
    fn admit(
        &self,
        vote: Vote,
        has_conflicting_commit: bool,
        previous: Option<HashedLogId>,
        entries: &[Entry],
    ) -> Result<(), Status> {
        let leader = vote.leader_id.voted_for;
        let term = vote.leader_id.term;
        let contradicts_log = self.lineage.excludes_any(previous, entries);

        // The vote is read after the log, so it is at least that of the leader that committed it.
        let own = self.log.vote();
        let is_second_leader = own.committed && own.leader_id.term == term && own.leader_id != vote.leader_id;
        // A deposed leader may have entries that were replaced since.
        let differs =
            has_conflicting_commit || is_second_leader || (contradicts_log && term >= own.leader_id.term);

        if is_checked() && (differs || self.differences.rejects_leader(leader, term)) {
            self.differences.reject_leader(leader, term);
            return Err(Status::data_loss("this member's log has diverged from the leader's"));
        }
        Ok(())
    }

    /// Obeys a leader with a majority that asks this member to move its data aside. The request may
    /// be late, so the divergence must still exist.
    pub(super) fn set_aside(&self, leader: MemberId, request: &peer::SetAsideRequest) {
        let lacking = request.lacking.and_then(HashedLogId::decode);
        let still_differs = self.differences.rejects_leader(leader, request.term)
            || lacking.is_some_and(|lacking| self.lineage.committed() == Some(lacking));

        if still_differs && !self.differences.is_outvoted() {
            error!(
                %leader, committed = self.lineage.committed().map(|own| own.at.index()),
                "this member's log has diverged from the majority, so the ensemble has lost the writes \
                 that only this member has; moving the data aside to resync from the leader"
            );
            self.differences.set_outvoted();
        }
    }
}

/// Whether divergences are detected. Always true outside the simulation.
fn is_checked() -> bool {
    // Other bugs make logs diverge too. The oracles must find them without this check.
    #[cfg(any(test, feature = "simulation"))]
    if has_any() && !is_injected(Bug::NewestDataOutvoted) {
        return false;
    }
    true
}
