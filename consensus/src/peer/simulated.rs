//! Simulates the network between members, with delays, losses, duplicates and partitions in one or
//! both directions.
//!
//! The messages are encoded by the same code as between real members; only HTTP/2 and TCP are left
//! out. As with these, the messages of one call arrive in order or the call fails, and a silent
//! peer is given up after a time limit. As with tonic, caller and receiver both end a call at the
//! deadline in its header.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use http_body_util::{BodyExt, Full, StreamBody};
use parking_lot::Mutex;
use proto::MemberId;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::{Service, StdError, http};
use tonic::service::Routes;

use super::transport::{PeerChannel, PeerConnection, Request, Response, Transport};
use crate::Fault;
use crate::runtime::invariant_checker;
use crate::runtime::invariant_checker::InvariantChecker;
use crate::runtime::rng::{SimRng, sleep_unless_zero};
use crate::runtime::sim_process;
use crate::runtime::sim_process::SimProcess;
use crate::runtime::tasks::Tasks;
use crate::runtime::watch_channel;

/// Time without an answer after which a connection is closed, like the keep-alive of a real one.
const SILENCE_MAX: Duration = Duration::from_secs(2);
/// How often a blocked message checks whether the partition has healed.
const POLL_INTERVAL: Duration = Duration::from_millis(7);

/// The network between all members. Clones share it.
#[derive(Clone)]
pub(crate) struct SimNetwork(Arc<SimNetworkInner>);

struct SimNetworkInner {
    rng: SimRng,
    checker: Arc<InvariantChecker>,
    state: Mutex<NetworkState>,
    /// Counts closed connections, to wake the tasks that depend on one.
    closed_count: watch_channel::Sender<u64>,
}

struct NetworkState {
    faults: NetworkFaults,
    listening: BTreeMap<u64, (Arc<SimProcess>, Routes)>,
    /// Directions in which no message gets through, as (from, to).
    partitions: BTreeSet<(u64, u64)>,
    /// Time that each message between two members takes in addition, by their ids in order.
    distances: BTreeMap<(u64, u64), Duration>,
    /// The machine that a caller reaches under a member id, by caller and id. Without an entry it
    /// is the machine with that number.
    routes: BTreeMap<(u64, u64), u64>,
    /// How often the connections between two members were closed.
    times_closed: BTreeMap<(u64, u64), u64>,
}

/// The faults of the network that need no partition.
#[derive(Clone, Debug)]
pub(crate) struct NetworkFaults {
    /// Range of the delay of a message, in milliseconds.
    pub(crate) delay: Range<u64>,
    /// Late messages per thousand; they take up to 400 ms longer.
    pub(crate) late: u64,
    /// Lost messages per thousand. The connection is closed with each.
    pub(crate) lost: u64,
    /// Duplicated requests per thousand.
    pub(crate) duplicated: u64,
}

impl SimNetwork {
    pub(crate) fn new(rng: SimRng, checker: Arc<InvariantChecker>, faults: NetworkFaults) -> Self {
        let state = NetworkState {
            faults,
            listening: BTreeMap::new(),
            partitions: BTreeSet::new(),
            distances: BTreeMap::new(),
            routes: BTreeMap::new(),
            times_closed: BTreeMap::new(),
        };
        Self(Arc::new(SimNetworkInner {
            rng,
            checker,
            state: Mutex::new(state),
            closed_count: watch_channel::Sender::new(0),
        }))
    }

    /// The network interface of one member.
    pub(crate) fn transport_of(&self, member: u64) -> Arc<dyn Transport> {
        Arc::new(SimTransport { network: self.clone(), member })
    }

    pub(crate) fn set_faults(&self, faults: NetworkFaults) {
        self.0.state.lock().faults = faults;
    }

    /// Sets the round trip between two members.
    #[cfg(test)]
    pub(crate) fn set_round_trip(&self, one: u64, other: u64, time: Duration) {
        self.0.state.lock().distances.insert((one.min(other), one.max(other)), time / 2);
    }

    /// Leads new calls of `from` for `member` to this machine, like a changed DNS entry.
    #[cfg(test)]
    pub(crate) fn set_route(&self, from: u64, member: u64, machine: u64) {
        self.0.state.lock().routes.insert((from, member), machine);
    }

    /// Blocks exactly these directions from now on, each as (from, to).
    pub(crate) fn partition(&self, directions: impl IntoIterator<Item = (u64, u64)>) {
        let directions: BTreeSet<_> = directions.into_iter().collect();
        self.0.state.lock().partitions = directions.clone();
        // A connection that has been silent for this long is closed.
        let network = self.clone();
        tokio::spawn(async move {
            sleep(SILENCE_MAX).await;
            let still_cut: Vec<_> = {
                let state = network.0.state.lock();
                directions.into_iter().filter(|direction| state.partitions.contains(direction)).collect()
            };
            still_cut.into_iter().for_each(|(from, to)| network.close_connections(from, to));
        });
    }

    /// A member has crashed: its operating system closes its connections.
    pub(crate) fn crash(&self, member: u64) {
        let others: Vec<u64> = {
            let mut state = self.0.state.lock();
            state.listening.remove(&member);
            state.listening.keys().copied().collect()
        };
        others.into_iter().for_each(|other| self.close_connections(member, other));
    }

    fn close_connections(&self, one: u64, other: u64) {
        *self.0.state.lock().times_closed.entry((one.min(other), one.max(other))).or_default() += 1;
        self.0.closed_count.send_modify(|closed_count| *closed_count += 1);
    }

    /// How often the connections between these two members were closed.
    fn times_closed(&self, one: u64, other: u64) -> u64 {
        self.0.state.lock().times_closed.get(&(one.min(other), one.max(other))).copied().unwrap_or(0)
    }

    fn connection(&self, from: u64, to: u64) -> OneWayConnection {
        OneWayConnection { network: self.clone(), from, to, number: self.times_closed(from, to) }
    }
}

/// One direction of an open connection.
#[derive(Clone)]
struct OneWayConnection {
    network: SimNetwork,
    from: u64,
    to: u64,
    number: u64,
}

/// The connection was closed.
#[derive(Debug)]
struct ConnectionClosed;

impl OneWayConnection {
    fn reverse(&self) -> Self {
        Self { from: self.to, to: self.from, ..self.clone() }
    }

    fn is_open(&self) -> bool {
        self.network.times_closed(self.from, self.to) == self.number
    }

    async fn wait_until_closed(&self) {
        let mut closed_count = self.network.0.closed_count.subscribe();
        while self.is_open() {
            if closed_count.changed().await.is_err() {
                return;
            }
        }
    }

    /// Delivers one message, or fails if the connection is closed first.
    async fn transmit(&self, size: usize) -> Result<(), ConnectionClosed> {
        let (NetworkFaults { delay, late: late_per_mille, lost: lost_per_mille, .. }, distance) = {
            let state = self.network.0.state.lock();
            let pair = (self.from.min(self.to), self.from.max(self.to));
            (state.faults.clone(), state.distances.get(&pair).copied().unwrap_or_default())
        };
        let rng = &self.network.0.rng;
        let mut time = distance + rng.millis(delay);
        if rng.chance(late_per_mille) {
            time += rng.millis(20..400);
        }
        let is_lost = rng.chance(lost_per_mille);
        sleep_unless_zero(time).await;
        let checker = &self.network.0.checker;
        if is_lost {
            checker.record("messages lost", &[self.from, self.to]);
            self.network.close_connections(self.from, self.to);
        }
        let since = Instant::now();
        while self.is_open() {
            if !self.network.0.state.lock().partitions.contains(&(self.from, self.to)) {
                checker.record("messages delivered", &[self.from, self.to, size as u64]);
                return Ok(());
            }
            if since.elapsed() > SILENCE_MAX {
                break;
            }
            sleep(POLL_INTERVAL).await;
        }
        Err(ConnectionClosed)
    }

    /// Carries a body frame by frame. The received body ends with an error if the connection is
    /// closed.
    fn transmit_body(self, mut body: Body, spawn: impl FnOnce(BoxFuture<'static, ()>)) -> Body {
        let (sender, receiver) = mpsc::channel(4);
        spawn(Box::pin(async move {
            let deliver_frames = async {
                while let Some(frame) = body.frame().await {
                    let size =
                        frame.as_ref().ok().and_then(|frame| frame.data_ref()).map_or(0, bytes::Bytes::len);
                    if self.transmit(size).await.is_err() {
                        return;
                    }
                    let is_error = frame.is_err();
                    if sender.send(Some(frame)).await.is_err() || is_error {
                        return;
                    }
                }
                if self.transmit(0).await.is_ok() {
                    let _ = sender.send(None).await;
                }
            };
            tokio::select! {
                biased;
                () = self.wait_until_closed() => {}
                () = deliver_frames => {}
                () = sender.closed() => {}
            }
        }));
        let frames = futures_util::stream::unfold(Some(receiver), |receiver| async {
            let mut receiver = receiver?;
            match receiver.recv().await {
                Some(Some(frame)) => Some((frame, Some(receiver))),
                Some(None) => None,
                None => Some((Err(Status::unavailable("the connection broke")), None)),
            }
        });
        Body::new(StreamBody::new(frames.boxed()))
    }
}

/// The network interface of one member.
struct SimTransport {
    network: SimNetwork,
    member: u64,
}

impl fmt::Debug for SimTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "network interface of member {}", self.member)
    }
}

impl Transport for SimTransport {
    fn connect(&self, peer: MemberId, _address: &str, _keep_alive_timeout: Duration) -> Option<PeerChannel> {
        let (network, from, to) = (self.network.clone(), self.member, peer.get());
        Some(PeerChannel(Arc::new(SimConnection { network, from, to })))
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

/// The path from one member to another.
struct SimConnection {
    network: SimNetwork,
    from: u64,
    to: u64,
}

impl fmt::Debug for SimConnection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "path from member {} to member {}", self.from, self.to)
    }
}

impl PeerConnection for SimConnection {
    fn send(&self, request: Request) -> BoxFuture<'static, Result<Response, StdError>> {
        let route = self.network.0.state.lock().routes.get(&(self.from, self.to)).copied();
        let connection = self.network.connection(self.from, route.unwrap_or(self.to));
        let limit = time_limit(&request);
        Box::pin(async move {
            match timeout(limit, call(connection, request)).await {
                Ok(answer) => answer,
                Err(_) => Err("no answer in time".into()),
            }
        })
    }
}

/// Whether the call is a stream, whose messages travel one by one. All others are one request and
/// one reply.
fn is_stream(call: &http::Uri) -> bool {
    ["/Append", "/Forward", "/InstallSnapshot"].iter().any(|stream| call.path().ends_with(stream))
}

async fn call(connection: OneWayConnection, request: Request) -> Result<Response, StdError> {
    let (head, body) = request.into_parts();
    let body = if is_stream(&head.uri) {
        let run = |transmission| drop(crate::runtime::spawn(transmission));
        connection.clone().transmit_body(body, run)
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
            let (connection, delay) = (connection.clone(), rng.millis(0..300));
            tokio::spawn(async move {
                sleep_unless_zero(delay).await;
                let _ = deliver(&connection, duplicate).await;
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
        answer = deliver(&connection, request) => answer?,
    };
    back.transmit(0).await.map_err(|ConnectionClosed| "the connection broke")?;
    Ok(answer)
}

/// Delivers a request and returns the response. The body of a stream follows frame by frame.
async fn deliver(connection: &OneWayConnection, request: Request) -> Result<Response, StdError> {
    connection.transmit(0).await.map_err(|ConnectionClosed| "the connection broke")?;
    let listening = connection.network.0.state.lock().listening.get(&connection.to).cloned();
    let Some((process, mut routes)) = listening else { return Err("no member listens there".into()) };
    let back = connection.reverse();
    let (process_of_body, is_stream) = (process.clone(), is_stream(request.uri()));
    let answered = process.spawn(async move {
        let response = match timeout(time_limit(&request), routes.call(request)).await {
            Ok(Ok(response)) => response,
            Ok(Err(never)) => match never {},
            Err(_) => return Err("the receiver ended the call at its deadline".into()),
        };
        let (head, body) = response.into_parts();
        let body = if is_stream {
            back.transmit_body(body, |transmission| drop(process_of_body.spawn(transmission)))
        } else {
            Body::new(body.collect().await?)
        };
        Ok(Response::from_parts(head, body))
    });
    answered.await.unwrap_or_else(|_| Err("the other member crashed".into()))
}

/// The time limit in the header of a call.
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
