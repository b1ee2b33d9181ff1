//! Replaces a connection that has led to the wrong party.
//!
//! A stale name may lead to another member, to a member of another ensemble, or to any other
//! server. That server rejects each call, but the connection is healthy. So nothing else would
//! close it, and the name would never be resolved again.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::time::Instant;
use tonic::codegen::StdError;
use tonic::{Code, Status};

use crate::peer::transport::{PeerChannel, PeerConnection, Request, Response};
#[cfg(any(test, feature = "simulation"))]
use crate::runtime::injected_bugs::{Bug, is_injected};

/// The age below which a connection is kept. The right member rejects calls too, for example those
/// of a member with an empty disk, and each new connection costs a lookup and a handshake.
const AGE_MIN: Duration = Duration::from_millis(500);

/// A connection that is opened again after the other side has rejected the caller.
#[derive(Clone)]
pub(super) struct ReopeningConnection(Arc<Shared>);

struct Shared {
    open: Box<dyn Fn() -> Option<PeerChannel> + Send + Sync>,
    /// The runtime that serves the connection.
    runtime: Handle,
    current: Mutex<CurrentConnection>,
}

struct CurrentConnection {
    channel: PeerChannel,
    created_at: Instant,
    /// Whether its last call was rejected.
    is_suspect: bool,
}

impl CurrentConnection {
    fn new(channel: PeerChannel) -> Self {
        Self { channel, created_at: Instant::now(), is_suspect: false }
    }
}

impl ReopeningConnection {
    /// Calls `open` now and for each replacement, on the current runtime.
    pub(super) fn new(open: impl Fn() -> Option<PeerChannel> + Send + Sync + 'static) -> Option<Self> {
        let current = Mutex::new(CurrentConnection::new(open()?));
        Some(Self(Arc::new(Shared { open: Box::new(open), runtime: Handle::current(), current })))
    }

    /// The connection for the next call. Calls in flight end on the old one.
    ///
    /// A suspect connection is replaced before the call and not after it, because the wrong party
    /// may hang by now.
    fn channel(&self) -> PeerChannel {
        let mut current = self.0.current.lock();
        let must_reopen = current.is_suspect && current.created_at.elapsed() >= AGE_MIN;
        #[cfg(any(test, feature = "simulation"))]
        let must_reopen = must_reopen && !is_injected(Bug::WrongPartyKept);

        if must_reopen {
            let _guard = self.0.runtime.enter();
            if let Some(channel) = (self.0.open)() {
                *current = CurrentConnection::new(channel);
            }
        }
        current.channel.clone()
    }

    fn record_response(&self, channel: &PeerChannel, response: &Response) {
        let mut current = self.0.current.lock();
        if Arc::ptr_eq(&current.channel.0, &channel.0) {
            current.is_suspect = may_be_wrong_party(response);
        }
    }
}

impl fmt::Debug for ReopeningConnection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.current.lock().channel.fmt(f)
    }
}

impl PeerConnection for ReopeningConnection {
    fn send(&self, request: Request) -> BoxFuture<'static, Result<Response, StdError>> {
        let channel = self.channel();
        let sending = channel.0.send(request);
        let this = self.clone();
        Box::pin(async move {
            let response = sending.await?;
            this.record_response(&channel, &response);
            Ok(response)
        })
    }
}

/// Whether this response may come from another server than the one that was meant.
fn may_be_wrong_party(response: &Response) -> bool {
    let code = Status::from_header_map(response.headers()).map_or(Code::Ok, |status| status.code());
    // A member has these answers for a caller that it has admitted: it does not lead, its term has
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
            let response = connection.send(Request::new(Body::empty())).await.unwrap();
            assert_eq!(may_be_wrong_party(&response), is_rejected);
        }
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
