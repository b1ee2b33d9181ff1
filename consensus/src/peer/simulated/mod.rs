//! Simulates the network between members.
//!
//! It has delays, losses, duplicates, one-way and two-way partitions, closed ports, limited
//! bandwidth, and links that carry only small messages.
//!
//! Messages are encoded by the same code as between real members; only HTTP/2 and TCP are left out.
//! As with those, the messages of one call arrive in order or the call fails, and a connection to a
//! silent peer times out. As with tonic, both the caller and the receiver end a call at the
//! deadline in its header.

mod name_service;
mod transport;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use http_body_util::{BodyStream, StreamBody};
use parking_lot::Mutex;
use proto::limits::HEARTBEATS_IN_FLIGHT_MAX;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::body::Body;
use tonic::service::Routes;

pub(crate) use name_service::{Lookups, NameService};
use transport::SimTransport;

use super::resolver::Resolver;
use super::transport::Transport;
use runtime::invariant_checker::InvariantChecker;
use runtime::rng::{SimRng, sleep_unless_zero};
use runtime::sim_process::SimProcess;
use runtime::spawn_unowned;
use runtime::watch_channel;

/// The largest message that passes a link with a wrong MTU: an append request without entries.
const SMALL_MESSAGE_BYTES: usize = 104;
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
    names: NameService,
    /// Counts closed connections, to wake the tasks that depend on one.
    closed_count: watch_channel::Sender<u64>,
}

struct NetworkState {
    faults: NetworkFaults,
    listening: BTreeMap<u64, (Arc<SimProcess>, Routes)>,
    /// Directions in which no message gets through, as (from, to).
    partitions: BTreeSet<(u64, u64)>,
    /// The extra latency between two members, keyed by their ids in ascending order.
    distances: BTreeMap<(u64, u64), Duration>,
    /// Partitioned directions in which replies get through nevertheless.
    open_for_replies: BTreeSet<(u64, u64)>,
    /// Directions in which only small messages get through.
    wrong_mtu: BTreeSet<(u64, u64)>,
    /// Calls that a firewall drops together with their replies, as (caller, callee).
    closed_ports: BTreeSet<(u64, u64)>,
    /// The members that can send only so many bytes per second in streams, with that rate and when
    /// each will have sent what is queued.
    bandwidths: BTreeMap<u64, (u64, Instant)>,
    /// The machines that have lost power, and neither close nor refuse a connection.
    powerless: BTreeSet<u64>,
    /// Whether a proxy answers the keep-alive requests, so that silence closes no connection.
    has_proxies: bool,
    /// How many messages of a stream of entries, proposals or snapshot parts can be in flight.
    bulk_in_flight: usize,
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
            open_for_replies: BTreeSet::new(),
            wrong_mtu: BTreeSet::new(),
            closed_ports: BTreeSet::new(),
            bandwidths: BTreeMap::new(),
            powerless: BTreeSet::new(),
            has_proxies: false,
            bulk_in_flight: 1,
            times_closed: BTreeMap::new(),
        };
        Self(Arc::new(SimNetworkInner {
            rng,
            checker,
            state: Mutex::new(state),
            names: NameService::default(),
            closed_count: watch_channel::Sender::new(0),
        }))
    }

    /// The network interface of a member that starts.
    pub(crate) fn transport_of(&self, member: u64) -> Arc<dyn Transport> {
        self.restore_power(member);
        Arc::new(SimTransport { network: self.clone(), member, resolver: Resolver::default() })
    }

    pub(crate) fn set_faults(&self, faults: NetworkFaults) {
        self.0.state.lock().faults = faults;
    }

    /// Sets the round trip between two members.
    pub(crate) fn set_round_trip(&self, one: u64, other: u64, time: Duration) {
        self.0.state.lock().distances.insert((one.min(other), one.max(other)), time / 2);
    }

    /// Puts an HTTP/2 proxy in front of each member. Calls to a machine without power then hang.
    pub(crate) fn add_proxies(&self) {
        self.0.state.lock().has_proxies = true;
    }

    /// Lets this many messages of later streams follow each other closely, as a TCP window does.
    pub(crate) fn pipeline_streams(&self, messages: usize) {
        self.0.state.lock().bulk_in_flight = messages;
    }

    /// The time without an answer after which a connection is closed.
    fn silence_max(&self) -> Duration {
        if self.0.state.lock().has_proxies { Duration::MAX } else { SILENCE_MAX }
    }

    /// The names of the members.
    pub(crate) fn names(&self) -> NameService {
        self.0.names.clone()
    }

    /// Stalls large messages in exactly these directions from now on, each as (from, to).
    pub(crate) fn stall_large_messages(&self, directions: impl IntoIterator<Item = (u64, u64)>) {
        self.0.state.lock().wrong_mtu = directions.into_iter().collect();
    }

    /// Drops exactly these calls from now on, each as (caller, callee). The calls in the other
    /// direction and their replies pass.
    pub(crate) fn close_ports(&self, calls: impl IntoIterator<Item = (u64, u64)>) {
        self.0.state.lock().closed_ports = calls.into_iter().collect();
    }

    /// Limits what exactly these members can send from now on, in bytes per second.
    pub(crate) fn limit_bandwidth(&self, members: impl IntoIterator<Item = u64>, bytes_per_second: u64) {
        let limits = members.into_iter().map(|member| (member, (bytes_per_second, Instant::now())));
        self.0.state.lock().bandwidths = limits.collect();
    }

    /// Lets the replies of `from` reach `to` through the current partition. Its calls stay blocked.
    pub(crate) fn release_replies(&self, from: u64, to: u64) {
        self.0.state.lock().open_for_replies.insert((from, to));
    }

    /// Blocks exactly these directions from now on, each as (from, to).
    pub(crate) fn partition(&self, directions: impl IntoIterator<Item = (u64, u64)>) {
        let directions: BTreeSet<_> = directions.into_iter().collect();
        {
            let mut state = self.0.state.lock();
            state.partitions = directions.clone();
            state.open_for_replies.clear();
        }

        // A connection that has been silent for this long is closed.
        let network = self.clone();
        spawn_unowned(async move {
            sleep(SILENCE_MAX).await;
            let still_cut: Vec<_> = {
                let state = network.0.state.lock();
                directions.into_iter().filter(|direction| state.partitions.contains(direction)).collect()
            };
            still_cut.into_iter().for_each(|(from, to)| network.close_connections(from, to));
        });
    }

    /// Forgets the services of all members. They refer to this network, so neither would be freed.
    pub(crate) fn clear(&self) {
        let _dropped_without_the_lock = std::mem::take(&mut self.0.state.lock().listening);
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

    /// A member's machine falls silent, until the member starts again.
    pub(crate) fn cut_power(&self, member: u64) {
        let mut state = self.0.state.lock();
        state.listening.remove(&member);
        state.powerless.insert(member);
    }

    /// A machine that has started again resets the connections of its last run.
    fn restore_power(&self, member: u64) {
        if self.0.state.lock().powerless.remove(&member) {
            self.crash(member);
        }
    }

    /// Closes all connections between two machines.
    pub(crate) fn close_connections(&self, one: u64, other: u64) {
        *self.0.state.lock().times_closed.entry((one.min(other), one.max(other))).or_default() += 1;
        self.0.closed_count.send_modify(|closed_count| *closed_count += 1);
    }

    /// How often the connections between these two members were closed.
    fn times_closed(&self, one: u64, other: u64) -> u64 {
        self.0.state.lock().times_closed.get(&(one.min(other), one.max(other))).copied().unwrap_or(0)
    }

    fn connection(&self, from: u64, to: u64) -> OneWayConnection {
        let number = self.times_closed(from, to);
        OneWayConnection { network: self.clone(), from, to, number, carries_replies: false }
    }
}

/// One direction of an open connection.
#[derive(Clone)]
struct OneWayConnection {
    network: SimNetwork,
    from: u64,
    to: u64,
    /// How often the connections between the two had been closed when this one was opened. It is
    /// open until that count changes.
    number: u64,
    carries_replies: bool,
}

/// How the messages of a stream travel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StreamKind {
    /// One after the other, and their size counts.
    Bulk,
    /// Many at a time, and so small that they pass every link, like single calls.
    Urgent,
}

/// The connection was closed.
#[derive(Debug)]
struct ConnectionClosed;

impl OneWayConnection {
    fn reverse(&self) -> Self {
        Self { from: self.to, to: self.from, carries_replies: !self.carries_replies, ..self.clone() }
    }

    fn is_blocked(&self, size: usize) -> bool {
        let state = self.network.0.state.lock();
        let direction = (self.from, self.to);
        let is_released = self.carries_replies && state.open_for_replies.contains(&direction);
        let call = if self.carries_replies { (self.to, self.from) } else { direction };

        (state.partitions.contains(&direction) && !is_released)
            || state.powerless.contains(&self.to)
            || state.closed_ports.contains(&call)
            || (size > SMALL_MESSAGE_BYTES && state.wrong_mtu.contains(&direction))
    }

    /// Queues a message at its sender, and returns the time until it has left.
    fn queue_time(&self, size: usize) -> Duration {
        let mut state = self.network.0.state.lock();
        // A host without a member refuses the connection before any message is sent.
        let is_sent = size > 0 && state.listening.contains_key(&self.to);
        let Some((bytes_per_second, free_at)) = state.bandwidths.get_mut(&self.from).filter(|_| is_sent)
        else {
            return Duration::ZERO;
        };

        let now = Instant::now();
        *free_at = now.max(*free_at) + Duration::from_micros(size as u64 * 1_000_000 / *bytes_per_second);
        *free_at - now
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

    /// Returns when one end can know that the other is gone.
    async fn notice_end(&self) {
        let is_powerless = |machine| self.network.0.state.lock().powerless.contains(machine);
        if is_powerless(&self.from) || is_powerless(&self.to) {
            let _ = timeout(self.network.silence_max(), self.wait_until_closed()).await;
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
        let mut time = distance + rng.millis(delay) + self.queue_time(size);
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
            if !self.is_blocked(size) {
                checker.record("messages delivered", &[self.from, self.to, size as u64]);
                return Ok(());
            }
            if since.elapsed() > self.network.silence_max() {
                break;
            }
            sleep(POLL_INTERVAL).await;
        }
        Err(ConnectionClosed)
    }

    /// Carries a body frame by frame. The received body ends with an error if the connection is
    /// closed. If the receiver drops the body, the sender learns of that only after `reset`.
    fn transmit_body(
        self,
        body: Body,
        kind: StreamKind,
        reset: CancellationToken,
        spawn: impl FnOnce(BoxFuture<'static, ()>),
    ) -> Body {
        // The channel carries `Some(frame)`, and `None` for the regular end. If it closes without
        // that, the connection has broken.
        let (sender, receiver) = mpsc::channel(4);
        let connection = self.clone();
        spawn(Box::pin(async move {
            let this = &self;
            let transmissions = BodyStream::new(body).map(|frame| {
                let data = frame.as_ref().ok().and_then(|frame| frame.data_ref());
                let size = data.filter(|_| kind == StreamKind::Bulk).map_or(0, bytes::Bytes::len);
                async move { this.transmit(size).await.map(|()| frame) }
            });
            let bulk_in_flight = self.network.0.state.lock().bulk_in_flight;
            let in_flight = if kind == StreamKind::Bulk { bulk_in_flight } else { HEARTBEATS_IN_FLIGHT_MAX };
            let mut arrivals = transmissions.buffered(in_flight).boxed();

            let deliver_frames = async {
                while let Some(arrival) = arrivals.next().await {
                    let Ok(frame) = arrival else { return };
                    let is_error = frame.is_err();
                    let _ = sender.send(Some(frame)).await;
                    if is_error {
                        return;
                    }
                }
                if self.transmit(0).await.is_ok() {
                    let _ = sender.send(None).await;
                }
            };
            let receiver_left = async {
                tokio::join!(sender.closed(), reset.cancelled());
                self.notice_end().await;
            };

            tokio::select! {
                biased;
                () = self.wait_until_closed() => {}
                () = deliver_frames => {}
                () = receiver_left => {}
            }
        }));

        let frames = futures_util::stream::unfold(Some((receiver, connection)), |open| async {
            let (mut receiver, connection) = open?;
            let Some(frame) = receiver.recv().await else {
                connection.notice_end().await;
                return Some((Err(Status::unavailable("the connection broke")), None));
            };
            Some((frame?, Some((receiver, connection))))
        });
        Body::new(StreamBody::new(frames.boxed()))
    }
}
