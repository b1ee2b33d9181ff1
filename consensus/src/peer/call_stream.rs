//! Carries many short calls to one peer in a single stream: heartbeats, or read index queries.
//!
//! A message in a stream costs much less than a separate call, and a follower sees the stream of
//! heartbeats break when its leader dies. But the stream is only a shortcut. It opens after the
//! peer has answered a unary call, and ends on any error. So it is the unary calls that handle
//! rejections, wrong addresses and changed identities.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::{Arc, Weak};

use futures_util::StreamExt;
use futures_util::stream::TakeUntil;
use parking_lot::Mutex;
use proto::limits::HEARTBEATS_IN_FLIGHT_MAX;
use proto::peer::{AppendReply, AppendRequest, ReadIndexReply, ReadIndexRequest};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::{CancellationToken, DropGuard, WaitForCancellationFutureOwned};
use tonic::{Response, Status, Streaming};

/// A request whose reply repeats its number.
pub(super) trait Numbered: Clone + Send + 'static {
    type Reply: Debug + Send + 'static;

    fn number(&self) -> u64;
    fn number_of(reply: &Self::Reply) -> u64;
}

impl Numbered for AppendRequest {
    type Reply = AppendReply;

    fn number(&self) -> u64 {
        self.number
    }

    fn number_of(reply: &AppendReply) -> u64 {
        reply.number
    }
}

impl Numbered for ReadIndexRequest {
    type Reply = ReadIndexReply;

    fn number(&self) -> u64 {
        self.number
    }

    fn number_of(reply: &ReadIndexReply) -> u64 {
        reply.number
    }
}

/// The callers that wait for a reply, by the numbers of their requests.
type Callers<R> = Mutex<BTreeMap<u64, oneshot::Sender<<R as Numbered>::Reply>>>;

/// The stream to one peer, which may be closed. Clones share it.
#[derive(Clone, Debug, Default)]
pub(super) struct CallStream<R: Numbered>(Arc<Mutex<Option<OpenedStream<R>>>>);

#[derive(Debug)]
struct OpenedStream<R: Numbered> {
    requests: mpsc::Sender<R>,
    /// The task that reads the replies owns them, so its end fails all callers.
    callers: Weak<Callers<R>>,
    _ends_call: DropGuard,
}

impl<R: Numbered> CallStream<R> {
    /// Opens the stream with `connect`, unless it is open. `on_break` runs when a working stream
    /// ends.
    pub(super) fn open<F>(
        &self,
        connect: impl FnOnce(TakeUntil<ReceiverStream<R>, WaitForCancellationFutureOwned>) -> F,
        on_break: impl FnOnce() + Send + 'static,
    ) where
        F: Future<Output = Result<Response<Streaming<R::Reply>>, Status>> + Send + 'static,
    {
        let mut opened = self.0.lock();
        if opened.as_ref().is_some_and(|stream| stream.callers.strong_count() > 0) {
            return;
        }

        let (requests, queued) = mpsc::channel(HEARTBEATS_IN_FLIGHT_MAX);
        let callers = Arc::<Callers<R>>::default();
        let end = CancellationToken::new();
        *opened = Some(OpenedStream {
            requests,
            callers: Arc::downgrade(&callers),
            _ends_call: end.clone().drop_guard(),
        });

        let connecting = connect(ReceiverStream::new(queued).take_until(end.clone().cancelled_owned()));
        runtime::spawn(async move {
            // A call lasts until both of its directions have ended.
            let _ends_requests = end.clone().drop_guard();
            let Some(Ok(replies)) = end.run_until_cancelled(connecting).await else { return };

            end.run_until_cancelled(deliver::<R>(replies.into_inner(), callers)).await;
            on_break();
        });
    }

    /// Sends a request and waits for its reply. `None` if the stream is closed, or ends first.
    pub(super) async fn call(&self, request: &R) -> Option<R::Reply> {
        let (caller, reply) = oneshot::channel();
        {
            let opened = self.0.lock();
            let stream = opened.as_ref()?;
            let slot = stream.requests.try_reserve().ok()?;
            stream.callers.upgrade()?.lock().insert(request.number(), caller);
            slot.send(request.clone());
        }
        reply.await.ok()
    }

    /// Ends the stream.
    pub(super) fn close(&self) {
        *self.0.lock() = None;
    }
}

async fn deliver<R: Numbered>(mut replies: Streaming<R::Reply>, callers: Arc<Callers<R>>) {
    while let Ok(Some(reply)) = replies.message().await {
        if let Some(caller) = callers.lock().remove(&R::number_of(&reply)) {
            // The caller's term may have ended.
            let _ = caller.send(reply);
        }
    }
}
