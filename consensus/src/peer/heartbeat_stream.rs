//! Carries the heartbeats to one follower in a single call.
//!
//! A message in a stream costs much less than a separate call, and the follower sees the stream
//! break when this process dies. But the stream is only a shortcut. It opens after the follower has
//! answered a unary call, and ends on any error. So it is the unary calls that handle rejections,
//! wrong addresses, changed identities and older builds.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use futures_util::StreamExt;
use parking_lot::Mutex;
use proto::limits::HEARTBEATS_IN_FLIGHT_MAX;
use proto::peer::raft_client::RaftClient;
use proto::peer::{AppendReply, AppendRequest};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::peer::identity::IdentifiedChannel;
use crate::runtime;

/// The callers that wait for a reply, by the numbers of their heartbeats.
type Callers = Mutex<BTreeMap<u64, oneshot::Sender<AppendReply>>>;

/// The stream to one follower, which may be closed. Clones share it.
#[derive(Clone, Debug, Default)]
pub(super) struct HeartbeatStream(Arc<Mutex<Option<OpenedStream>>>);

#[derive(Debug)]
struct OpenedStream {
    requests: mpsc::Sender<AppendRequest>,
    /// The task that reads the replies owns them, so its end fails all callers.
    callers: Weak<Callers>,
    _ends_call: DropGuard,
}

impl HeartbeatStream {
    /// Opens the stream, unless it is open. `broke` is notified when a working stream ends.
    pub(super) fn open(&self, mut client: RaftClient<IdentifiedChannel>, broke: Arc<Notify>) {
        let mut opened = self.0.lock();
        if opened.as_ref().is_some_and(|stream| stream.callers.strong_count() > 0) {
            return;
        }

        let (requests, queued) = mpsc::channel(HEARTBEATS_IN_FLIGHT_MAX);
        let callers = Arc::<Callers>::default();
        let end = CancellationToken::new();
        *opened = Some(OpenedStream {
            requests,
            callers: Arc::downgrade(&callers),
            _ends_call: end.clone().drop_guard(),
        });

        runtime::spawn(async move {
            // A call lasts until both of its directions have ended.
            let _ends_requests = end.clone().drop_guard();
            let requests = ReceiverStream::new(queued).take_until(end.clone().cancelled_owned());
            let Some(Ok(replies)) = end.run_until_cancelled(client.heartbeats(requests)).await else {
                return;
            };

            end.run_until_cancelled(deliver(replies.into_inner(), callers)).await;
            broke.notify_one();
        });
    }

    /// Sends a heartbeat and waits for its reply. `None` if the stream is closed, or ends first.
    pub(super) async fn call(&self, request: &AppendRequest) -> Option<AppendReply> {
        let (caller, reply) = oneshot::channel();
        {
            let opened = self.0.lock();
            let stream = opened.as_ref()?;
            let slot = stream.requests.try_reserve().ok()?;
            stream.callers.upgrade()?.lock().insert(request.number, caller);
            slot.send(request.clone());
        }
        reply.await.ok()
    }

    /// Ends the stream.
    pub(super) fn close(&self) {
        *self.0.lock() = None;
    }
}

async fn deliver(mut replies: tonic::Streaming<AppendReply>, callers: Arc<Callers>) {
    while let Ok(Some(reply)) = replies.message().await {
        if let Some(caller) = callers.lock().remove(&reply.number) {
            // The caller's term may have ended.
            let _ = caller.send(reply);
        }
    }
}
