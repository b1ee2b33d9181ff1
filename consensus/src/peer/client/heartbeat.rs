//! Sends one heartbeat to a follower, and records its answer.
//!
//! The heartbeat travels in the open stream to that follower if there is one, and otherwise in a
//! call of its own. It also says whether the leader has lost its quorum, and whether a
//! quorum has much faster disks than this follower.

use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use proto::peer::{AppendReply, AppendRequest};
use storage::raft::types::TypeConfig;
use tokio::time::{Instant, timeout};
use tonic::Status;

use super::{PeerClient, RpcError, with_deadline};
use crate::peer::call_stream::CallStream;
use crate::peer::message;

impl PeerClient {
    /// Sends a heartbeat, and records its answer. A late answer counts too: it shows a slow link.
    pub(in crate::peer) async fn heartbeat(
        &self,
        rpc: AppendEntriesRequest<TypeConfig>,
    ) -> Result<AppendResult<TypeConfig>, RpcError> {
        let election = self.peers.election();
        let divergence_check = self.peers.divergence_check();
        let fence = self.peers.fence(self.target);
        let stream = self.peers.heartbeat_stream(self.target).ok_or_else(|| self.no_address())?;

        let term = rpc.vote.leader_id.term;
        let sent = election.next_heartbeat(rpc.leader_commit);
        let request = AppendRequest {
            number: sent.number,
            has_no_quorum: election.leader_contact().reports_no_quorum(),
            is_spare: election.quorum(term).is_spare(self.target),
            ..divergence_check
                .with_hashed_log_ids(message::encode_append(rpc, self.peers.cluster_id().claimed()))
        };

        let limit = election.timeouts().sync_limit();
        let reply = timeout(limit, self.exchange_heartbeat(&stream, request)).await.unwrap_or_else(|_| {
            stream.close();
            Err(Status::deadline_exceeded(format!("no answer within {limit:?}")))
        });

        let (response, health) = divergence_check
            .check_append_reply(self.target, reply)
            .and_then(message::decode_heartbeat_reply)
            .map_err(|status| self.call_failed(&status))?;

        // A conflict counts too: the follower lacks entries, but it has accepted the term.
        if !matches!(response, Err(AppendError::HigherVote(_))) && fence.check().is_ok() {
            divergence_check.differences.clear(self.target);
            election.heartbeat_answered(self.target, term, sent, health);
        }
        Ok(self.result_for_raft(response))
    }

    /// Uses the stream, or else a unary call. A successful call opens the stream for the next one.
    async fn exchange_heartbeat(
        &self,
        stream: &CallStream<AppendRequest>,
        request: AppendRequest,
    ) -> Result<AppendReply, Status> {
        let sent_at = Instant::now();
        if let Some(reply) = stream.call(&request).await {
            self.peers.record_streamed_reply(self.target, sent_at.elapsed());
            return Ok(reply);
        }

        let mut client = self.urgent_client().map_err(|error| Status::unavailable(error.to_string()))?;
        let request = with_deadline(request, self.peers.timeouts().sync_limit());
        let reply = client.heartbeat(request).await?.into_inner();

        let broke = self.peers.heartbeat_stream_broke().clone();
        stream.open(|requests| async move { client.heartbeats(requests).await }, move || broke.notify_one());
        Ok(reply)
    }
}
