//! Serves the calls outside Raft: forwarded writes, sessions, membership and digests.

use std::num::NonZeroU64;

use futures_util::stream::BoxStream;
use openraft::async_runtime::WatchReceiver;
use proto::MemberId;
use proto::peer;
use proto::peer::ensemble_server::Ensemble;
use storage::state::digest::Marker;
use tokio::time::timeout;
use tonic::{Request, Response, Status, Streaming};
use tracing::debug;

use super::{PeerService, raft_stopped};
use crate::election::stall::UnfinishedWork;
use crate::leader;
use crate::peer::message;

#[tonic::async_trait]
impl Ensemble for PeerService {
    type ReadIndexesStream = BoxStream<'static, Result<peer::ReadIndexReply, Status>>;

    async fn forward(
        &self,
        request: Request<Streaming<peer::Proposals>>,
    ) -> Result<Response<peer::ForwardReply>, Status> {
        // Followers connect to a new leader just as its first heartbeats are answered. A
        // refusal would make them pause. The wait is short, because proposals that their member
        // has withdrawn meanwhile must not enter the log much later.
        let wait = self.parts.node.election.timeouts().near().heartbeat;
        let Ok(Ok(sender)) = timeout(wait, self.parts.leader.sequencer.sender()).await else {
            return Err(Status::failed_precondition("not the leader"));
        };

        let mut proposals = request.into_inner();
        let receive = async {
            while let Some(proposals) = proposals.message().await? {
                for transaction in proposals.transactions {
                    sender.push(transaction).await.map_err(|ended| Status::aborted(ended.to_string()))?;
                }
            }
            Ok(Response::new(peer::ForwardReply {}))
        };

        tokio::select! {
            biased;
            () = self.stopping.cancelled() => Err(Status::unavailable("stopping")),
            () = sender.ended() => Err(Status::aborted("leadership has changed")),
            received = receive => received,
        }
    }

    async fn touch(&self, request: Request<peer::Touches>) -> Result<Response<peer::TouchReply>, Status> {
        let from = self.record_call(&request)?;
        let report = request.into_inner();
        debug!(sessions = report.sessions.len(), "session heartbeats received from a peer");
        self.parts.leader.disk_limit.record(from, report.low_disk);
        let answer = self.parts.leader.session_tracker.report(from, &report);
        let answer = answer.ok_or_else(|| Status::failed_precondition("not the leader"))?;

        let raft = &self.parts.node.raft;
        let committed = raft.metrics().borrow_watched().cluster_committed.map_or(0, |log_id| log_id.index());
        Ok(Response::new(peer::TouchReply { committed, ..answer }))
    }

    async fn read_index(
        &self,
        request: Request<peer::ReadIndexRequest>,
    ) -> Result<Response<peer::ReadIndexReply>, Status> {
        let fence = self.identity_check.fence(&request)?;
        self.answer_read_index(&fence, request.into_inner()).await.map(Response::new)
    }

    async fn read_indexes(
        &self,
        request: Request<Streaming<peer::ReadIndexRequest>>,
    ) -> Result<Response<Self::ReadIndexesStream>, Status> {
        self.answer_read_indexes(request).map(Response::new)
    }

    /// Reports this member's readiness. Peers also use this call as a ping.
    async fn standing(
        &self,
        request: Request<peer::FitnessRequest>,
    ) -> Result<Response<peer::FitnessReply>, Status> {
        self.record_call(&request)?;
        if self.parts.leader.disk_limit.is_own_disk_full() {
            return Err(Status::resource_exhausted("this member is waiting for disk space"));
        }

        // Read the metrics, because Raft may be waiting for the disk, and a silent member counts as
        // stopped.
        self.parts.node.raft.metrics().borrow_watched().running_state.clone().map_err(raft_stopped)?;

        let unfinished = UnfinishedWork {
            log_sync: self.parts.node.election.stall_detector().log_sync_age(),
            state_write: self.parts.node.store.unfinished_for(),
            ..UnfinishedWork::default()
        };

        let status = self.parts.node.status.borrow();
        Ok(Response::new(peer::FitnessReply {
            recovering: status.is_recovering(),
            overdue: unfinished.overdue().map(message::encode_overdue),
            process: self.parts.peers.identity().processes.own().map_or(0, NonZeroU64::get),
            diverged_peers: status.diverged_peers.iter().map(|member| member.get()).collect(),
        }))
    }

    async fn mark(
        &self,
        request: Request<peer::MarkerRequest>,
    ) -> Result<Response<peer::MarkerReply>, Status> {
        let marker = parse_marker(request.into_inner().marker)?;
        let appended = leader::append_digest_marker(&self.parts.node.raft, marker).await;
        let index = appended.map_err(Status::failed_precondition)?;
        Ok(Response::new(peer::MarkerReply { index }))
    }

    async fn report_comparison(
        &self,
        request: Request<peer::ComparisonReport>,
    ) -> Result<Response<peer::ComparisonReply>, Status> {
        let differing = request.into_inner().differing.into_iter().map(MemberId::new).collect();
        let appended = leader::append_comparison(&self.parts.node.raft, differing).await;
        appended.map(|()| Response::new(peer::ComparisonReply {})).map_err(Status::failed_precondition)
    }

    async fn feature_levels(
        &self,
        request: Request<peer::FeatureLevelsRequest>,
    ) -> Result<Response<peer::FeatureLevelsReply>, Status> {
        if !self.parts.node.leadership.borrow().is_self {
            return Err(Status::failed_precondition("not the leader"));
        }
        let raise = &self.parts.leader.feature_level_raise;
        Ok(Response::new(if request.into_inner().raise { raise.request().await } else { raise.report() }))
    }

    async fn inspect(
        &self,
        request: Request<peer::Inspection>,
    ) -> Result<Response<peer::Inspection>, Status> {
        self.parts.inspections.answer(request.into_inner()).await.map(Response::new)
    }

    async fn digest(
        &self,
        request: Request<peer::DigestRequest>,
    ) -> Result<Response<peer::DigestReply>, Status> {
        let peer::DigestRequest { marker, index } = request.into_inner();
        let marker = Marker { id: parse_marker(marker)?, index };

        let digest = tokio::select! {
            biased;
            () = self.stopping.cancelled() => return Err(Status::unavailable("stopping")),
            digest = self.parts.node.digests.wait_for(marker) => digest.map_err(Status::not_found)?,
        };
        Ok(Response::new(peer::DigestReply {
            at: Some(proto::state::Position { term: digest.term, index: digest.index }),
            zxid: digest.zxid.get(),
            digest: digest.digest,
            records: digest.records,
        }))
    }
}

fn parse_marker(marker: u64) -> Result<NonZeroU64, Status> {
    NonZeroU64::new(marker).ok_or_else(|| Status::invalid_argument("a digest marker must not be 0"))
}
