//! Receives a leader's stream of log entries, and acknowledges them.
//!
//! Each request passes through these stages:
//!
//! 1. It is decoded and checked, for example for a diverged log. The first error ends the stream.
//! 2. The [`EarlyCommitter`] raises its commit index to what both members have on disk.
//! 3. It is merged with other queued requests, and passed to Raft, which replies after the fsync.
//! 4. If this member *abstains*, because it is recovering from a lost log, the reply is held back
//!    until the others have committed the entries.
//! 5. The reply is sent, unless it repeats the last one or another machine has taken over the
//!    leader's id (the `fence`).

use std::future::ready;
use std::sync::{Arc, OnceLock};

use futures_util::stream::{self, BoxStream, Stream, StreamExt, TryStreamExt};
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use parking_lot::Mutex;
use proto::ClusterId;
use proto::MemberId;
use proto::peer::{AppendReply, AppendRequest};
#[cfg(any(test, feature = "simulation"))]
use runtime::injected_bugs::{Bug, is_injected};
use storage::raft::convert;
use storage::raft::types::TypeConfig;
use tonic::{Request, Status, Streaming};

use super::early_committer::EarlyCommitter;
use super::{PeerService, raft_stopped};
use crate::peer::append_pipeline::append_all;
use crate::peer::coalesce::{coalesce, skip_repeated};
use crate::peer::divergence_check::DivergenceCheck;
use crate::peer::identity::caller_id;
use crate::peer::message::{self, AnnouncedEntries};

/// What the requests and the replies of one stream share.
struct AppendCall {
    leader: MemberId,
    /// Whether this member abstained when the stream began.
    abstains: bool,
    /// The term of the first request. It is recorded only if this member abstains.
    term: OnceLock<u64>,
    /// The error that has ended the requests.
    error: Mutex<Option<Status>>,
}

impl PeerService {
    /// Passes the requests to Raft, and returns the replies.
    pub(super) fn answer_appends(
        &self,
        request: Request<Streaming<AppendRequest>>,
    ) -> Result<BoxStream<'static, Result<AppendReply, Status>>, Status> {
        self.check_may_follow()?;
        let abstains = self.parts.node.election.voter_recovery().abstains();
        let leader = caller_id(&request)?;
        let fence = self.identity_check.fence(&request)?;
        let call = Arc::new(AppendCall { leader, abstains, term: OnceLock::new(), error: Mutex::new(None) });

        // Both directions must end at shutdown: openraft waits for more requests otherwise, and a
        // call lasts until both are closed.
        let requests = self.clone().admit_until_error(call.clone(), request.into_inner());
        let requests = requests.take_until(self.stopping.clone().cancelled_owned());

        let committer = EarlyCommitter::new(&self.parts.node.election, fence.clone());
        let results = append_all(self.parts.node.raft.clone(), coalesce(committer.commit_in(requests)));

        let service = self.clone();
        let replies = results.map_err(raft_stopped).map_ok(move |result| AppendReply {
            commits_early: service.can_commit_early(leader),
            ..encode_reply(service.parts.peers.divergence_check(), &result)
        });
        let replies = if abstains {
            self.clone().hold_all_back(call.clone(), replies).left_stream()
        } else {
            replies.right_stream()
        };
        let replies = replies.map(move |reply| fence.check().and(reply));

        // The error of a request follows the replies to all requests before it.
        let final_error = stream::once(async move { call.error.lock().take().map(Err) }).filter_map(ready);
        let stopping = self.stopping.clone().cancelled_owned();
        Ok(Box::pin(skip_repeated(replies).chain(final_error).take_until(stopping)))
    }

    /// Whether this member's fsync and that of `leader` commit an entry.
    fn can_commit_early(&self, leader: MemberId) -> bool {
        let election = &self.parts.node.election;
        !election.voter_recovery().abstains()
            && election.early_commit().has_majority_with(leader, election.log().vote().leader_id.term)
    }

    /// Decodes the requests and their announcements. The first error ends them, because skipping a
    /// request would leave a gap in the log.
    fn admit_until_error(
        self,
        call: Arc<AppendCall>,
        requests: Streaming<AppendRequest>,
    ) -> impl Stream<Item = (AppendEntriesRequest<TypeConfig>, AnnouncedEntries)> + Send {
        requests.scan((), move |(), request| {
            match request.and_then(|request| self.admit_streamed(&call, request)) {
                Ok(request) => ready(Some(request)),
                Err(status) => {
                    *call.error.lock() = Some(status);
                    ready(None)
                }
            }
        })
    }

    fn admit_streamed(
        &self,
        call: &AppendCall,
        request: AppendRequest,
    ) -> Result<(AppendEntriesRequest<TypeConfig>, AnnouncedEntries), Status> {
        if call.abstains {
            self.check_may_follow()?;
            call.term.get_or_init(|| request.vote.map_or(0, |vote| vote.term));
        }

        // This is checked for each request, because the call may have begun before either side knew
        // its cluster id.
        self.identity_check.check_cluster_id(call.leader, ClusterId::new(request.cluster))?;
        let announced = AnnouncedEntries {
            durable: request.durable.map(convert::decode_log_id),
            hint: request.hint.map(convert::decode_log_id),
        };
        Ok((self.admit_append(request)?, announced))
    }

    /// Delays each reply of an abstaining member until it cannot complete a quorum.
    fn hold_all_back(
        self,
        call: Arc<AppendCall>,
        replies: impl Stream<Item = Result<AppendReply, Status>> + Send + 'static,
    ) -> BoxStream<'static, Result<AppendReply, Status>> {
        let hold_back = move |reply| {
            let term = call.term.get().copied().unwrap_or(0);
            self.clone().hold_back(reply, term)
        };
        replies.and_then(hold_back).boxed()
    }
}

fn encode_reply(divergence_check: &DivergenceCheck, result: &AppendResult<TypeConfig>) -> AppendReply {
    match result {
        #[cfg(any(test, feature = "simulation"))]
        Err(AppendError::Conflict { log_id: gap, .. }) if is_injected(Bug::GapAcknowledged) => {
            message::encode_append_reply(&Ok(Some(*gap)))
        }
        // The leader must not step down for a member with a diverged log. The last commit reveals
        // such a log.
        Err(AppendError::HigherVote(_)) => {
            AppendReply { committed: divergence_check.committed(), ..message::encode_append_reply(result) }
        }
        _ => message::encode_append_reply(result),
    }
}
