//! Transports calls between members: HTTP/2 over TCP, or a simulated network in tests.

use std::fmt;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use proto::MemberId;
use proto::limits::{LISTEN_BACKLOG, PEER_KEEP_ALIVE_TIMEOUT, PEER_RESET_STREAMS_MAX};
use runtime::Fault;
use runtime::log_limiter::LogLimiter;
use runtime::socket;
use runtime::tasks::Tasks;
use tokio::sync::mpsc;
use tokio::time::sleep;
use tokio_stream::wrappers::ReceiverStream;
use tonic::body::Body;
use tonic::codegen::{Service, StdError, http};
use tonic::service::Routes;
use tonic::transport::{Channel, Endpoint, Server};
use tracing::error;

use crate::peer::handshake::{Connector, PeerHandshake, accept_all};
use crate::peer::resolver::Resolver;
use crate::peer::tcp_connector::TcpConnector;

/// Interval of the keep-alive requests on an outgoing connection. A member that has lost power
/// sends no reset, and the operating system notices that only while it has bytes to deliver.
const KEEP_ALIVE: Duration = Duration::from_secs(1);
/// Flow control windows for one call and for one connection. HTTP/2 starts with 64 KiB, which would
/// slow down a member that has to catch up.
const STREAM_WINDOW_BYTES: u32 = 8 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;
/// Largest frame. With HTTP/2's 16 KiB, a large entry takes one system call per frame. Nothing can
/// overtake a frame, so it must cross the slowest link well within the keep-alive timeout.
const FRAME_BYTES_MAX: u32 = 64 << 10;
/// How long to wait at shutdown until the peers have closed their connections.
const CLOSE_WAIT_MAX: Duration = Duration::from_secs(1);

/// A call between members, and its reply.
pub(crate) type Request = http::Request<Body>;
pub(crate) type Response = http::Response<Body>;

/// The transport between members.
pub(crate) trait Transport: fmt::Debug + Send + Sync + 'static {
    /// A connection to `peer` at `address` (`host:port`). It is opened on first use and reopened
    /// after a failure, or when it stops making progress. `None` if the address is invalid.
    fn connect(&self, peer: MemberId, address: &str) -> Option<PeerChannel>;

    /// Serves `routes` at the address `listen` until the tasks are shut down.
    fn listen<'a>(
        &'a self,
        tasks: &'a Tasks,
        listen: &'a str,
        routes: Routes,
    ) -> BoxFuture<'a, Result<(), Fault>>;
}

/// A connection to one member.
pub(crate) trait PeerConnection: fmt::Debug + Send + Sync + 'static {
    /// Sends a call and returns its reply.
    fn send(&self, request: Request) -> BoxFuture<'static, Result<Response, StdError>>;
}

/// Makes a [`PeerConnection`] usable for tonic. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct PeerChannel(pub(crate) Arc<dyn PeerConnection>);

impl Service<Request> for PeerChannel {
    type Response = Response;
    type Error = StdError;
    type Future = BoxFuture<'static, Result<Response, StdError>>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), StdError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request) -> Self::Future {
        self.0.send(request)
    }
}

/// HTTP/2 over TCP.
#[derive(Clone, Debug)]
pub(crate) struct TcpTransport {
    resolver: Resolver,
    handshake: Option<Arc<dyn PeerHandshake>>,
    log_limiter: LogLimiter<(MemberId, String)>,
}

impl TcpTransport {
    /// Without a handshake, connections are plain text and open to every caller.
    pub(crate) fn new(handshake: Option<Arc<dyn PeerHandshake>>) -> Self {
        Self { resolver: Resolver::default(), handshake, log_limiter: LogLimiter::default() }
    }
}

impl Transport for TcpTransport {
    fn connect(&self, peer: MemberId, address: &str) -> Option<PeerChannel> {
        let endpoint = Endpoint::from_shared(format!("http://{address}")).ok()?;
        let endpoint = endpoint
            .http2_keep_alive_interval(KEEP_ALIVE)
            .keep_alive_timeout(PEER_KEEP_ALIVE_TIMEOUT)
            .keep_alive_while_idle(true)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES);

        let tcp = TcpConnector::new(self.resolver.clone());
        let channel = match self.handshake.clone() {
            None => endpoint.connect_with_connector_lazy(tcp),
            Some(handshake) => {
                let log_limiter = self.log_limiter.clone();
                endpoint.connect_with_connector_lazy(Connector { peer, tcp, handshake, log_limiter })
            }
        };
        Some(PeerChannel(Arc::new(channel)))
    }

    fn listen<'a>(
        &'a self,
        tasks: &'a Tasks,
        listen: &'a str,
        routes: Routes,
    ) -> BoxFuture<'a, Result<(), Fault>> {
        Box::pin(async move {
            let listener = socket::listen(listen, LISTEN_BACKLOG).await.map_err(|error| {
                Fault::Other(format!(
                    "cannot listen for peers on {listen}: {error}. Check `myid`, and this member's server \
                     line"
                ))
            })?;

            let server = Server::builder()
                .http2_keepalive_interval(Some(PEER_KEEP_ALIVE_TIMEOUT))
                .http2_keepalive_timeout(Some(PEER_KEEP_ALIVE_TIMEOUT))
                .max_frame_size(FRAME_BYTES_MAX)
                .http2_max_pending_accept_reset_streams(Some(PEER_RESET_STREAMS_MAX))
                .initial_stream_window_size(STREAM_WINDOW_BYTES)
                .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
                .add_routes(routes);

            let (accepted, incoming) = mpsc::channel(1);
            tasks.spawn("accept peers", accept_all(listener, self.handshake.clone(), accepted));
            let incoming = ReceiverStream::new(incoming);
            let stopping = tasks.stopping();

            tasks.spawn_uncancelled("serve peers", async move {
                // Connections outlive the listener until they are asked to close, and so does
                // everything that a call holds.
                let serving = server.serve_with_incoming_shutdown(incoming, stopping.cancelled());
                let limit = async {
                    stopping.cancelled().await;
                    sleep(CLOSE_WAIT_MAX).await;
                };
                tokio::select! {
                    biased;
                    served = serving => {
                        if let Err(error) = served {
                            error!(%error, "peer listener failed; restart this member to make it reachable");
                        }
                    }
                    () = limit => {}
                }
            });
            Ok(())
        })
    }
}

impl PeerConnection for Channel {
    fn send(&self, request: Request) -> BoxFuture<'static, Result<Response, StdError>> {
        let mut channel = self.clone();
        Box::pin(async move {
            poll_fn(|cx| channel.poll_ready(cx)).await?;
            Ok(channel.call(request).await?)
        })
    }
}

#[cfg(test)]
mod tests {
    use proto::peer::FitnessRequest;
    use proto::peer::ensemble_client::EnsembleClient;
    use tokio::net::TcpSocket;

    use super::*;

    /// A little more than Linux waits before it retransmits a SYN.
    const BUSY_TIME: Duration = Duration::from_millis(1_100);

    /// The kernel drops SYNs while the listener's queue is full. The clock is paused, so
    /// that a stall of the machine does not trigger the connector's timeout.
    #[tokio::test(start_paused = true)]
    async fn connection_survives_a_lost_request() {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let listener = socket.listen(1).unwrap().into_std().unwrap();
        listener.set_nonblocking(false).unwrap();
        let address = listener.local_addr().unwrap();

        // Linux queues one connection more than the backlog.
        let _queued = [address; 2].map(|address| std::net::TcpStream::connect(address).unwrap());

        let channel = TcpTransport::new(None).connect(MemberId::new(2), &address.to_string()).unwrap();
        let call =
            tokio::spawn(async move { EnsembleClient::new(channel).standing(FitnessRequest {}).await });
        sleep(BUSY_TIME).await;
        assert!(!call.is_finished(), "the call failed before the request was repeated");

        // The paused clock does not advance during blocking work.
        let third = tokio::task::spawn_blocking(move || listener.incoming().nth(2));
        drop(third.await.unwrap().unwrap().expect("the connection of the call"));
        assert!(call.await.unwrap().is_err(), "the listener is not a member");
    }
}
