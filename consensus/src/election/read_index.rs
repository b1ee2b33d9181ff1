//! Proves that a leader still leads, and so knows a read index.
//!
//! A later leader needs the votes of a majority. So it is enough that a majority was still in this
//! leader's term at some moment after the read had arrived. A voter shows that by its answer to a
//! new heartbeat, or by the query itself. `docs/internals/elections.md` has the proof.

use openraft::async_runtime::WatchReceiver;
use proto::MemberId;
use proto::limits::LEADERSHIP_PROOF_TIMEOUT;
#[cfg(any(test, feature = "simulation"))]
use runtime::injected_bugs::{Bug, is_injected};
use storage::raft::types::{LogId, term_of};
use tokio::time::timeout;

use super::Election;
use crate::apply::Raft;
use crate::raft::quorum::VoterSets;

/// This member could not prove that it leads.
#[derive(Debug, thiserror::Error)]
#[error("leadership not confirmed: {0}")]
pub(crate) struct Unconfirmed(&'static str);

impl Election {
    /// The term in which this member would accept a heartbeat of `leader` now, and count for its
    /// quorum. `None` if that is in doubt.
    pub(crate) fn term_of_following(&self, leader: MemberId) -> Option<u64> {
        // This is read before the term, because a member leaves the old terms before it ends its
        // abstention.
        let abstains = self.voter_recovery.abstains();
        let term = self.active_leader().filter(|heartbeat| heartbeat.leader == leader)?.term;

        let longest_log = LogId::new_term_index(term, u64::MAX);
        (!abstains && self.keeps_commits(leader, Some(longest_log))).then_some(term)
    }

    /// Proves that no leader of a later term than `term` had been elected when a read arrived.
    /// Returns the read index: a log index at or after every entry that was committed by then.
    ///
    /// `follower` is a member that was [in this term](Self::term_of_following) after that arrival.
    pub(crate) async fn confirm_leadership(
        &self,
        raft: &Raft,
        term: u64,
        follower: Option<MemberId>,
    ) -> Result<u64, Unconfirmed> {
        #[cfg(any(test, feature = "simulation"))]
        if is_injected(Bug::AcknowledgementsMisdated) {
            return read_index_after_any_reply(raft).await.ok_or(Unconfirmed("no reply"));
        }

        if follower.is_some_and(|follower| self.early_commit.has_majority_with(follower, term))
            && let Some(index) = self.read_index(term)?
        {
            return Ok(index);
        }

        let proof = timeout(LEADERSHIP_PROOF_TIMEOUT, self.confirm_by_heartbeats(raft, term)).await;
        proof.unwrap_or(Err(Unconfirmed("no quorum has answered in time")))
    }

    async fn confirm_by_heartbeats(&self, raft: &Raft, term: u64) -> Result<u64, Unconfirmed> {
        let asked_after = self.heartbeat_acks.request_heartbeats();

        let mut metrics = raft.metrics();
        let index = loop {
            match self.read_index(term)? {
                Some(index) => break index,
                None => metrics.changed().await.map_err(|_| Unconfirmed("Raft has stopped"))?,
            }
        };

        let voters = VoterSets::of(metrics.borrow_watched().membership_config.membership());
        self.heartbeat_acks.wait_for_quorum(self.own, &voters, term, asked_after).await;
        Ok(index)
    }

    /// The last entry that any member may have committed under this leader. `None` until that is an
    /// entry of its own term, because earlier leaders may have committed more than it knows.
    fn read_index(&self, term: u64) -> Result<Option<u64>, Unconfirmed> {
        // Raft sends a commit index before it tells the log, so `announced` includes those too.
        let announced = self.unapplied.announced();
        #[cfg(any(test, feature = "simulation"))]
        let announced = announced.filter(|_| !is_injected(Bug::ReadIndexIgnoresAnnouncement));

        let last = announced.max(self.log.committed());
        if self.led_term() != Some(term) {
            return Err(Unconfirmed("the term has ended"));
        }
        Ok(last.filter(|_| term_of(last) == term).map(|last| last.index()))
    }
}

/// Implements [`Bug::AcknowledgementsMisdated`].
#[cfg(any(test, feature = "simulation"))]
async fn read_index_after_any_reply(raft: &Raft) -> Option<u64> {
    let linearizer = raft.get_read_linearizer(openraft::LinearizerOption::new(None, false)).await.ok()?;
    let mut metrics = raft.metrics();
    let before = metrics.borrow_watched().last_quorum_acked;
    let reply = metrics.wait_for(|now| now.last_quorum_acked > before);
    drop(timeout(LEADERSHIP_PROOF_TIMEOUT, reply).await.ok()?.ok()?);
    Some(linearizer.read_log_id().log_id().index())
}
