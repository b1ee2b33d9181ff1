//! Answers a stream of heartbeats, and reports when it breaks.
//!
//! When a leader's process dies, its kernel closes the stream, and this member can start an
//! election without waiting for a timeout. So the election timer is told of every end of the
//! stream, unless it has ended *on purpose*: the requests have ended regularly, or this member has
//! rejected one.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;

use futures_util::stream::{self, BoxStream, StreamExt};
use parking_lot::Mutex;
use proto::limits::HEARTBEATS_IN_FLIGHT_MAX;
use proto::peer::{AppendReply, AppendRequest};
use tokio::time::Instant;
use tonic::{Request, Status, Streaming};

use super::PeerService;
use crate::peer::fence::IncarnationFence;

/// Returns the replies. A heartbeat that must wait for Raft delays no other.
pub(super) fn answer_all(
    service: PeerService,
    call: Request<Streaming<AppendRequest>>,
) -> Result<BoxStream<'static, Result<AppendReply, Status>>, Status> {
    let fence = service.identity_check.fence(&call)?;
    let (metadata, extensions, requests) = call.into_parts();
    let requests = requests.take_until(service.stopping.clone().cancelled_owned());
    let call = Arc::new(HeartbeatCall {
        service,
        head: Request::from_parts(metadata, extensions, ()),
        fence,
        heard_at: Mutex::new(Instant::now()),
        has_ended_on_purpose: AtomicBool::new(false),
    });

    // An empty stream after the replies, which is polled only if they end regularly.
    let ended = call.clone();
    let end = stream::poll_fn(move |_| {
        ended.end_on_purpose();
        Poll::Ready(None)
    });
    let replies = requests.map(move |request| call.clone().answer(request));
    Ok(replies.buffer_unordered(HEARTBEATS_IN_FLIGHT_MAX).chain(end).boxed())
}

/// An open stream. When its connection closes, tonic drops it without reading an error first.
struct HeartbeatCall {
    service: PeerService,
    /// The identity of the caller.
    head: Request<()>,
    fence: IncarnationFence,
    heard_at: Mutex<Instant>,
    has_ended_on_purpose: AtomicBool,
}

impl HeartbeatCall {
    async fn answer(self: Arc<Self>, request: Result<AppendRequest, Status>) -> Result<AppendReply, Status> {
        let request = request?;

        // This member may have learned of a copy or a replacement of the caller in the meantime.
        let reply = match self.service.identity_check.admit(&self.head) {
            Ok(()) => self.service.answer_heartbeat(&self.fence, request).await,
            Err(rejection) => Err(rejection),
        };

        *self.heard_at.lock() = Instant::now();
        reply.inspect_err(|_| self.end_on_purpose())
    }

    fn end_on_purpose(&self) {
        self.has_ended_on_purpose.store(true, Ordering::Relaxed);
    }
}

impl Drop for HeartbeatCall {
    fn drop(&mut self) {
        if !*self.has_ended_on_purpose.get_mut() {
            let election = &self.service.parts.node.election;
            election.heartbeat_stream_broke(self.fence.peer, *self.heard_at.get_mut());
        }
    }
}
