//! Answers another member's queries for a read index, one by one or in a stream.

use std::sync::Arc;

use futures_util::stream::{BoxStream, StreamExt};
use proto::limits::READ_INDEXES_IN_FLIGHT_MAX;
use proto::peer::{ReadIndexReply, ReadIndexRequest};
use tonic::{Request, Status, Streaming};

use super::PeerService;
use crate::peer::fence::IncarnationFence;

impl PeerService {
    /// Answers a caller that has passed the identity check.
    pub(super) async fn answer_read_index(
        &self,
        caller: &IncarnationFence,
        request: ReadIndexRequest,
    ) -> Result<ReadIndexReply, Status> {
        let node = &self.parts.node;
        let leadership = *node.leadership.borrow();
        if !leadership.is_self {
            return Err(Status::failed_precondition("not the leader"));
        }

        // The query counts like the answer to a heartbeat, so it must pass the same checks.
        let has_diverged = self.parts.peers.divergence_check().differences.contains(caller.peer);
        let follower = (request.term == Some(leadership.term) && !has_diverged).then_some(caller.peer);
        let confirmed = node.election.confirm_leadership(&node.raft, leadership.term, follower).await;
        caller.check()?;

        let index = confirmed.map_err(|unconfirmed| Status::failed_precondition(unconfirmed.to_string()))?;
        Ok(ReadIndexReply { index, number: request.number })
    }

    /// Returns the replies to a stream of queries. The first error ends it.
    pub(super) fn answer_read_indexes(
        &self,
        call: Request<Streaming<ReadIndexRequest>>,
    ) -> Result<BoxStream<'static, Result<ReadIndexReply, Status>>, Status> {
        let fence = self.identity_check.fence(&call)?;
        let (metadata, extensions, requests) = call.into_parts();
        let shared = Arc::new((self.clone(), Request::from_parts(metadata, extensions, ()), fence));

        let replies = requests.map(move |request| {
            let shared = shared.clone();
            async move {
                let (service, head, fence) = &*shared;
                // This member may have learned of a copy or a replacement of the caller meanwhile.
                service.identity_check.admit(head)?;
                service.answer_read_index(fence, request?).await
            }
        });
        let stopping = self.stopping.clone().cancelled_owned();
        Ok(replies.buffer_unordered(READ_INDEXES_IN_FLIGHT_MAX).take_until(stopping).boxed())
    }
}
