//! Serves the calls that are also open to members with an empty log.
//!
//! This is the gRPC service `Recollection`, for the questions of [`bootstrap`](crate::bootstrap):
//! what is on this disk (`Recall`), and what this member has committed (`LastCommit`). It also
//! receives the server lines of a peer's configuration (`Announce`).

use prost::Message;
use proto::peer::recollection_server::Recollection;
use proto::{MemberId, peer};
#[cfg(any(test, feature = "simulation"))]
use runtime::injected_bugs::{Bug, is_injected};
use storage::incarnations::Incarnation;
use tonic::{Request, Response, Status};
use tracing::info;

use super::{PeerService, PeerServiceParts, raft_stopped};
use crate::node::RaftNode;
use crate::peer::identity::{caller_id, cluster_id_of};
use crate::peer::log_state_reply;

#[tonic::async_trait]
impl Recollection for PeerService {
    async fn recall(
        &self,
        request: Request<peer::LogStateRequest>,
    ) -> Result<Response<peer::LogStateReply>, Status> {
        let PeerServiceParts { node, log, peers, .. } = &*self.parts;
        let RaftNode { raft, addresses, .. } = &**node;
        let from = caller_id(&request)?;
        let claim = *request.get_ref();
        let is_probe = claim.is_probe;
        #[cfg(any(test, feature = "simulation"))]
        let is_probe = is_probe && !is_injected(Bug::ProbeCountsAsCall);

        // A call shows that this member's address leads here, and lets an empty machine claim the
        // id. After a mere probe, that would lock out the machine that the peers still use.
        let admitted = if is_probe {
            self.identity_check.check_ensemble(&request).map(drop)
        } else {
            self.identity_check.admit_ensemble(&request).map(|()| self.record_claim(from, &claim))
        };

        let reply = log_state_reply::describe(raft, log, peers, &addresses.lines().voters()).await;
        let reply = reply.ok_or_else(|| raft_stopped("Raft has stopped"))?;
        let Err(rejection) = admitted else { return Ok(Response::new(reply)) };

        // A rejected caller receives the reply too, in the details of the rejection.
        let details = reply.encode_to_vec().into();
        let metadata = rejection.metadata().clone();
        Err(Status::with_details_and_metadata(rejection.code(), rejection.message(), details, metadata))
    }

    async fn last_commit(
        &self,
        request: Request<peer::LastCommitRequest>,
    ) -> Result<Response<peer::LastCommitReply>, Status> {
        let cluster = cluster_id_of(request.metadata())?;
        if cluster.is_none() || cluster != self.parts.peers.identity().cluster_id.get() {
            return Ok(Response::new(peer::LastCommitReply::default()));
        }
        Ok(Response::new(log_state_reply::last_commit(&self.parts.peers, request.into_inner())))
    }

    async fn announce(
        &self,
        request: Request<peer::Announcement>,
    ) -> Result<Response<peer::AnnouncementReply>, Status> {
        self.identity_check.admit_ensemble(&request)?;
        let from = caller_id(&request)?;
        self.parts.node.announcements.record(from, request.into_inner());
        Ok(Response::new(peer::AnnouncementReply {}))
    }
}

impl PeerService {
    /// Records what an admitted caller says about its own log. If that log is new, the caller
    /// *claims* a higher incarnation, so that its earlier logs are rejected.
    fn record_claim(&self, caller: MemberId, claim: &peer::LogStateRequest) {
        let peers = &self.parts.peers;
        let election = &self.parts.node.election;
        let identity = peers.identity();
        if claim.is_intact {
            peers.record_call_from(caller);
            return;
        }

        election.recovering_peers().record_request(caller);
        let is_for_this_ensemble = identity.cluster_id.get().is_none_or(|own| own.get() == claim.cluster);
        if is_for_this_ensemble && identity.incarnations.raise(caller, Incarnation(claim.incarnation)) {
            info!(
                peer = caller.get(),
                "a member has started with a new disk; its earlier disks can no longer join"
            );
        }
    }
}
