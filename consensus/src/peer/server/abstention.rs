//! Lets a voter with a new log follow a leader without counting toward its quorum.
//!
//! A *new log* is that of a member which started with an empty disk, and may have forgotten its
//! votes ([`recovery`](crate::recovery)). Until enough peers have answered it, it must not help to
//! commit anything.
//!
//! openraft sends further entries only to a follower that acknowledges, and counts every
//! acknowledgement from a voter. But acknowledging an entry that is already committed decides
//! nothing. So this member *abstains*: it holds back each acknowledgement until the others have
//! committed the entry.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use proto::peer::append_reply::Result as Reply;
use proto::peer::{AppendReply, Matched};
#[cfg(any(test, feature = "simulation"))]
use runtime::injected_bugs::{Bug, is_injected};
use tokio::time::timeout;
use tonic::Status;

use super::{PeerService, raft_stopped};

/// How often a held acknowledgement checks whether this member still abstains.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

impl PeerService {
    /// Rejects entries and heartbeats that this member may not accept.
    pub(super) fn check_may_follow(&self) -> Result<(), Status> {
        let recovery = self.parts.node.election.voter_recovery();
        if !recovery.abstains() || recovery.may_learn() {
            return Ok(());
        }
        Err(Status::failed_precondition(
            "the peer is recovering its vote and has not heard from enough peers yet",
        ))
    }

    /// Returns the reply to the leader of `term` as soon as that is harmless.
    pub(super) async fn hold_back(self, reply: AppendReply, term: u64) -> Result<AppendReply, Status> {
        let Some(Reply::Matched(Matched { upto: Some(upto) })) = reply.result else { return Ok(reply) };
        let election = &self.parts.node.election;
        let mut metrics = self.parts.node.raft.metrics();

        loop {
            let committed = metrics.borrow_watched().cluster_committed.map(|log_id| log_id.index());
            let is_harmless = committed >= Some(upto.index) || !election.voter_recovery().abstains();
            #[cfg(any(test, feature = "simulation"))]
            let is_harmless = is_harmless || is_injected(Bug::LearnerCompletesQuorum);

            // The term is read last, because a member leaves the old terms before it ends its
            // abstention.
            if election.log().vote().leader_id.term > term {
                return Err(Status::aborted("the term has ended"));
            }
            if is_harmless {
                return Ok(reply);
            }

            if let Ok(changed) = timeout(CHECK_INTERVAL, metrics.changed()).await {
                changed.map_err(raft_stopped)?;
            }
        }
    }
}
