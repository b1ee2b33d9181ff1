//! Carries the calls of one member over the simulated network.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, TryFutureExt};
use http_body_util::{BodyExt, Full};
use parking_lot::Mutex;
use proto::MemberId;
use runtime::Fault;
use runtime::rng::sleep_unless_zero;
use runtime::spawn_unowned;
use runtime::tasks::Tasks;
use runtime::{invariant_checker, sim_process};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic::codegen::{Service, StdError, http};
use tonic::service::Routes;

use super::{ConnectionClosed, OneWayConnection, SimNetwork, StreamKind};
use crate::peer::resolver::Resolver;
use crate::peer::transport::{PeerChannel, PeerConnection, Request, Response, Transport};

/// The network interface of one member process.
#[derive(Clone)]
pub(super) struct SimTransport {
    pub(super) network: SimNetwork,
    pub(super) member: u64,
    pub(super) resolver: Resolver,
}

impl fmt::Debug for SimTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "network interface of member {}", self.member)
    }
}

impl Transport for SimTransport {
    fn connect(&self, _peer: MemberId, address: &str) -> Option<PeerChannel> {
        // The host `member4` is machine 4, whatever the id of the member there.
        let (host, _port) = address.strip_prefix("member")?.split_once(':')?;
        let connection = SimConnection {
            transport: self.clone(),
            host: host.parse().ok()?,
            open: Arc::default(),
            was_answered: Arc::default(),
        };
        Some(PeerChannel(Arc::new(connection)))
    }

    fn listen<'a>(
        &'a self,
        _tasks: &'a Tasks,
        _listen: &'a str,
        routes: Routes,
    ) -> BoxFuture<'a, Result<(), Fault>> {
        Box::pin(async move {
            let process = sim_process::current()
                .ok_or_else(|| Fault::Other("listen outside a simulated member".to_owned()))?;
            self.network.0.state.lock().listening.insert(self.member, (process, routes));
            Ok(())
        })
    }
}

/// The connection to one peer. As with TCP, it stays with the machine that the peer's name led to
/// when it was opened.
#[derive(Clone)]
struct SimConnection {
    transport: SimTransport,
    /// The number in the host name of the peer.
    host: u64,
    open: Arc<Mutex<Option<OneWayConnection>>>,
    /// Whether a call was answered since the connection was last opened.
    was_answered: Arc<AtomicBool>,
}

impl fmt::Debug for SimConnection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "connection from member {} to member {}", self.transport.member, self.host)
    }
}

impl SimConnection {
    async fn get_or_open(&self) -> Result<OneWayConnection, StdError> {
        if let Some(open) = self.open.lock().clone().filter(OneWayConnection::is_open) {
            return Ok(open);
        }

        let SimTransport { network, member, resolver } = &self.transport;
        // The port of an address is the number of the machine.
        let address = |machine| vec![SocketAddr::from(([0; 4], u16::try_from(machine).unwrap_or(0)))];
        let look_up = network.names().look_up(*member, self.host).map_ok(address);
        let is_reconnect = self.was_answered.swap(false, Ordering::Relaxed);
        let addresses = resolver.resolve(&format!("member{}", self.host), is_reconnect, look_up).await?;

        let machine = addresses[0].port().into();
        Ok(self.open.lock().insert(network.connection(*member, machine)).clone())
    }
}

impl PeerConnection for SimConnection {
    fn send(&self, request: Request) -> BoxFuture<'static, Result<Response, StdError>> {
        let connection = self.clone();
        let limit = time_limit(&request);
        let sending = async move {
            let answer = call(connection.get_or_open().await?, request).await;
            connection.was_answered.fetch_or(answer.is_ok(), Ordering::Relaxed);
            answer.inspect_err(|_| *connection.open.lock() = None)
        };
        Box::pin(async move { timeout(limit, sending).await.unwrap_or(Err("timed out".into())) })
    }
}

/// `None` if the call is one request and one reply.
fn stream_kind(call: &http::Uri) -> Option<StreamKind> {
    match call.path().rsplit('/').next()? {
        "Append" | "Forward" | "InstallSnapshot" => Some(StreamKind::Bulk),
        "Heartbeats" | "ReadIndexes" => Some(StreamKind::Urgent),
        _ => None,
    }
}

async fn call(connection: OneWayConnection, request: Request) -> Result<Response, StdError> {
    let (head, body) = request.into_parts();

    // As in HTTP/2, a caller that drops the replies resets the call only when its requests end.
    let requests_ended = CancellationToken::new();
    let body = if let Some(kind) = stream_kind(&head.uri) {
        let guard = requests_ended.clone().drop_guard();
        let run = |transmission: BoxFuture<'static, ()>| {
            drop(runtime::spawn(transmission.map(|()| drop(guard))));
        };
        let at_once = CancellationToken::new();
        at_once.cancel();
        connection.clone().transmit_body(body, kind, at_once, run)
    } else {
        let bytes = body.collect().await?.to_bytes();
        let rng = &connection.network.0.rng;
        let duplicates = connection.network.0.state.lock().faults.duplicated;
        if rng.chance(duplicates) {
            connection.network.0.checker.record("messages doubled", &[connection.from, connection.to]);
            let mut duplicate = http::Request::new(Body::new(Full::new(bytes.clone())));
            *duplicate.uri_mut() = head.uri.clone();
            *duplicate.headers_mut() = head.headers.clone();
            *duplicate.method_mut() = head.method.clone();
            let connection = connection.clone();
            let delay = rng.millis(0..300);
            spawn_unowned(async move {
                sleep_unless_zero(delay).await;
                let _ = deliver(&connection, duplicate, CancellationToken::new()).await;
            });
        }
        Body::new(Full::new(bytes))
    };

    let kind = invariant_checker::hash_bytes(head.uri.path().as_bytes());
    let request = Request::from_parts(head, body);
    connection.network.0.checker.record("calls", &[connection.from, connection.to, kind]);

    let back = connection.reverse();
    let answer = tokio::select! {
        biased;
        () = connection.wait_until_closed() => return Err("the connection broke".into()),
        answer = deliver(&connection, request, requests_ended) => answer?,
    };
    back.transmit(0).await.map_err(|ConnectionClosed| "the connection broke")?;
    Ok(answer)
}

/// Delivers a request and returns the response. The body of a stream follows frame by frame.
async fn deliver(
    connection: &OneWayConnection,
    request: Request,
    requests_ended: CancellationToken,
) -> Result<Response, StdError> {
    connection.transmit(0).await.map_err(|ConnectionClosed| "the connection broke")?;
    let listening = connection.network.0.state.lock().listening.get(&connection.to).cloned();
    let Some((process, mut routes)) = listening else { return Err("no member listens there".into()) };

    let back = connection.reverse();
    let process_of_body = process.clone();
    let kind = stream_kind(request.uri());
    let answered = process.spawn(async move {
        let response = match timeout(time_limit(&request), routes.call(request)).await {
            Ok(Ok(response)) => response,
            Ok(Err(never)) => match never {},
            Err(_) => return Err("the receiver ended the call at its deadline".into()),
        };
        let (head, body) = response.into_parts();
        let body = if let Some(kind) = kind {
            back.transmit_body(body, kind, requests_ended, |transmission| {
                drop(process_of_body.spawn(transmission));
            })
        } else {
            Body::new(body.collect().await?)
        };
        Ok(Response::from_parts(head, body))
    });
    answered.await.unwrap_or_else(|_| Err("the other member crashed".into()))
}

/// The timeout in the header of a call.
fn time_limit(request: &Request) -> Duration {
    let header = request.headers().get("grpc-timeout").and_then(|limit| limit.to_str().ok());
    header.and_then(parse_timeout).unwrap_or(Duration::MAX)
}

/// Parses a gRPC timeout: a number and its unit.
fn parse_timeout(text: &str) -> Option<Duration> {
    let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let number: u64 = number.parse().ok()?;
    Some(match unit {
        "n" => Duration::from_nanos(number),
        "u" => Duration::from_micros(number),
        "m" => Duration::from_millis(number),
        "S" => Duration::from_secs(number),
        "M" => Duration::from_secs(number * 60),
        "H" => Duration::from_secs(number * 3_600),
        _ => return None,
    })
}
