//! Replaces a connection on which the peer itself no longer answers.
//!
//! An open connection proves nothing. A stale name may lead to another member, to a member of
//! another ensemble, or to any other server, which rejects each call. An HTTP/2 proxy answers the
//! keep-alive requests itself, and passes calls on to the address that was dialled, even if the
//! peer has left it. In both cases nothing would close the connection, and the name would never be
//! resolved again. So only the answer to a call counts.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use proto::limits::PEER_KEEP_ALIVE_TIMEOUT;
#[cfg(any(test, feature = "simulation"))]
use runtime::injected_bugs::{Bug, is_injected};
use tokio::runtime::Handle;
use tokio::time::Instant;
use tonic::codegen::StdError;
use tonic::{Code, Status};

use crate::peer::transport::{PeerChannel, PeerConnection, Request, Response};

/// The age below which a connection is kept. The right member rejects calls too, for example those
/// of a member with an empty disk, and each new connection costs a lookup and a handshake.
const AGE_MIN: Duration = Duration::from_millis(500);

/// A connection that is opened again if its calls are rejected or stay unanswered. Clones share it.
#[derive(Clone)]
pub(super) struct ReopeningConnection(Arc<Shared>);

struct Shared {
    open: Box<dyn Fn() -> Option<PeerChannel> + Send + Sync>,
    /// The runtime that serves the connection.
    runtime: Handle,
    current: Mutex<Arc<ObservedConnection>>,
}

impl ReopeningConnection {
    /// Calls `open` now and for each replacement, on the current runtime.
    pub(super) fn new(open: impl Fn() -> Option<PeerChannel> + Send + Sync + 'static) -> Option<Self> {
        let current = Mutex::new(ObservedConnection::new(open()?));
        Some(Self(Arc::new(Shared { open: Box::new(open), runtime: Handle::current(), current })))
    }

    /// The connection for the next call. Calls in flight end on the old one.
    ///
    /// A suspect connection is replaced before the call and not after it, because the wrong party
    /// may hang by now.
    pub(super) fn channel(&self) -> PeerChannel {
        let mut current = self.0.current.lock();
        if current.is_suspect() {
            let _guard = self.0.runtime.enter();
            if let Some(channel) = (self.0.open)() {
                *current = ObservedConnection::new(channel);
            }
        }
        PeerChannel(current.clone())
    }
}

impl fmt::Debug for ReopeningConnection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.current.lock().channel.fmt(f)
    }
}

/// One connection, and what has become of its calls.
#[derive(Debug)]
struct ObservedConnection {
    channel: PeerChannel,
    created_at: Instant,
    calls: Arc<Mutex<CallOutcomes>>,
}

#[derive(Clone, Copy, Debug, Default)]
struct CallOutcomes {
    /// Whether the last response may have come from someone other than the peer.
    is_rejected: bool,
    /// When the first call since the last response began.
    unanswered_since: Option<Instant>,
}

impl ObservedConnection {
    fn new(channel: PeerChannel) -> Arc<Self> {
        Arc::new(Self { channel, created_at: Instant::now(), calls: Arc::default() })
    }

    /// Whether a new connection may do better.
    ///
    /// The timeout of a single call is not enough. The handshakes with a distant peer can outlast
    /// it, and would restart forever.
    fn is_suspect(&self) -> bool {
        let calls = *self.calls.lock();

        let is_rejected = calls.is_rejected && self.created_at.elapsed() >= AGE_MIN;
        let is_silent =
            calls.unanswered_since.is_some_and(|since| since.elapsed() >= PEER_KEEP_ALIVE_TIMEOUT);
        #[cfg(any(test, feature = "simulation"))]
        let is_rejected = is_rejected && !is_injected(Bug::WrongPartyKept);
        #[cfg(any(test, feature = "simulation"))]
        let is_silent = is_silent && !is_injected(Bug::SilentConnectionKept);

        is_rejected || is_silent
    }
}

impl PeerConnection for ObservedConnection {
    fn send(&self, request: Request) -> BoxFuture<'static, Result<Response, StdError>> {
        self.calls.lock().unanswered_since.get_or_insert_with(Instant::now);

        let sending = self.channel.0.send(request);
        let calls = self.calls.clone();
        Box::pin(async move {
            let response = sending.await?;
            *calls.lock() =
                CallOutcomes { is_rejected: may_be_wrong_party(&response), unanswered_since: None };
            Ok(response)
        })
    }
}

/// Whether this response may come from a server other than the intended one.
fn may_be_wrong_party(response: &Response) -> bool {
    let code = Status::from_header_map(response.headers()).map_or(Code::Ok, |status| status.code());
    // A member gives these answers to a caller that it has admitted: it does not lead, its term has
    // ended, or it was too slow.
    let is_admitted = matches!(
        code,
        Code::Ok | Code::FailedPrecondition | Code::Aborted | Code::Cancelled | Code::DeadlineExceeded
    );
    !(response.status().is_success() && is_admitted)
}

#[cfg(test)]
mod tests {
    use tonic::body::Body;
    use tonic::codegen::http::StatusCode;

    use super::*;

    /// A server that answers each call with this code.
    #[derive(Debug)]
    struct Answers(Code);

    impl PeerConnection for Answers {
        fn send(&self, _: Request) -> BoxFuture<'static, Result<Response, StdError>> {
            Box::pin(std::future::ready(Ok(Status::new(self.0, "").into_http())))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn rejected_connection_gets_no_call_once_it_is_old_enough() {
        let parties = Mutex::new([Code::NotFound, Code::Ok, Code::NotFound].into_iter());
        let open = move || Some(PeerChannel(Arc::new(Answers(parties.lock().next()?))));
        let connection = ReopeningConnection::new(open).unwrap();

        for (pause, is_rejected) in
            [(Duration::ZERO, true), (AGE_MIN / 2, true), (AGE_MIN, false), (AGE_MIN, false)]
        {
            tokio::time::advance(pause).await;
            let response = connection.channel().0.send(Request::new(Body::empty())).await.unwrap();
            assert_eq!(may_be_wrong_party(&response), is_rejected);
        }
    }

    /// A proxy whose backend has gone.
    #[derive(Debug)]
    struct NeverAnswers;

    impl PeerConnection for NeverAnswers {
        fn send(&self, _: Request) -> BoxFuture<'static, Result<Response, StdError>> {
            Box::pin(std::future::pending())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn silent_connection_is_replaced_after_the_keep_alive_timeout_and_an_idle_one_is_kept() {
        let parties: [Arc<dyn PeerConnection>; 3] =
            [Arc::new(NeverAnswers), Arc::new(Answers(Code::Ok)), Arc::new(NeverAnswers)];
        let parties = Mutex::new(parties.into_iter());
        let connection = ReopeningConnection::new(move || parties.lock().next().map(PeerChannel)).unwrap();
        let is_answered = async || {
            let call = connection.channel().0.send(Request::new(Body::empty()));
            tokio::time::timeout(PEER_KEEP_ALIVE_TIMEOUT / 2, call).await.is_ok()
        };

        assert_eq!([is_answered().await, is_answered().await, is_answered().await], [false, false, true]);

        tokio::time::advance(10 * PEER_KEEP_ALIVE_TIMEOUT).await;
        assert!(is_answered().await);
    }

    #[test]
    fn rejection_by_any_other_server_is_recognised() {
        let rows = [
            (Status::not_found("another member"), true),
            (Status::permission_denied("a member of another ensemble"), true),
            (Status::unimplemented("another gRPC server"), true),
            (Status::unauthenticated("another gRPC server with logins"), true),
            (Status::unavailable("a proxy without a backend"), true),
            (Status::failed_precondition("not the leader"), false),
            (Status::aborted("leadership has changed"), false),
        ];

        for (status, expected) in rows {
            assert_eq!(may_be_wrong_party(&status.clone().into_http()), expected, "{status}");
        }

        let mut response = Response::new(Body::empty());
        assert!(!may_be_wrong_party(&response));
        *response.status_mut() = StatusCode::NOT_FOUND;
        assert!(may_be_wrong_party(&response), "a web server");
    }
}
