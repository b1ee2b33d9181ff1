//! Keeps the connections to the other members.
//!
//! There are up to four connections to each peer: for urgent messages (heartbeats, votes and
//! queries), for log entries, for snapshots, and for proposals. On a single TCP connection, a
//! heartbeat would queue behind a snapshot or a batch of entries (head-of-line blocking).

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use proto::MemberId;
use proto::limits::{PEER_MESSAGE_BYTES_MAX, PEER_REPLY_TIMEOUT};
use proto::peer::ensemble_client::EnsembleClient;
use proto::peer::raft_client::RaftClient;
use proto::peer::recollection_client::RecollectionClient;
use proto::peer::{AppendRequest, LogStateReply, LogStateRequest, ReadIndexRequest};
use runtime::Config;
use runtime::log_limiter::LogLimiter;
use runtime::watch_channel;
use storage::cluster_id::KnownClusterId;
use storage::incarnations::Incarnation;
use storage::log::{LogStart, LogStore};
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::time::timeout;
use tonic::service::interceptor::InterceptedService;

use crate::election::Election;
use crate::membership::addresses::PeerAddresses;
use crate::membership::feature_levels::FeatureLevels;
use crate::membership::processes::Processes;
use crate::peer::call_stream::CallStream;
use crate::peer::divergence_check::DivergenceCheck;
use crate::peer::failed_calls::FailedCalls;
use crate::peer::fence::IncarnationFence;
use crate::peer::heartbeat_times::HeartbeatTimes;
use crate::peer::identity::{CallIdentity, IdentifiedChannel, MemberIdentity};
use crate::peer::keep_alive::StreamKeepAlive;
use crate::peer::log_holds::LogHolds;
use crate::peer::measured_connection::MeasuredConnection;
use crate::peer::receive_snapshot::SnapshotSlot;
use crate::peer::reopen::ReopeningConnection;
use crate::peer::transport::{PeerChannel, Transport};
use crate::timeouts::AdaptiveTimeouts;

/// The other members and the connections to them. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct Peers {
    shared: Arc<PeersInner>,
}

#[derive(Debug)]
struct PeersInner {
    network: Arc<dyn Transport>,
    identity: Arc<MemberIdentity>,
    divergence_check: DivergenceCheck,
    log_start: LogStart,
    addresses: PeerAddresses,
    election: Election,
    /// The connections to each member, with the host that they lead to.
    connections: Mutex<HashMap<MemberId, (Destination, MemberConnections)>>,
    /// The connections for proposals, with the hosts that they lead to.
    proposal_connections: Mutex<HashMap<MemberId, (Destination, ReopeningConnection)>>,
    /// The member's own runtime, which serves the connections, whichever thread opens them.
    runtime: Handle,
    log_limiter: LogLimiter<MemberId>,
    failed_calls: FailedCalls,
    heartbeat_times: HeartbeatTimes,
    heartbeat_stream_broke: Arc<Notify>,
    /// The number of the last query for a read index.
    read_index_queries: AtomicU64,
    /// Entries before this index are about to be purged; 0 if none are.
    replication_floor: watch_channel::Sender<u64>,
    holds: LogHolds,
    snapshot_slot: SnapshotSlot,
}

/// The host that a connection leads to. A new host may have the name of the old one,
/// while connections to the old one are still open.
#[derive(Debug, PartialEq, Eq)]
struct Destination {
    address: String,
    incarnation: Incarnation,
}

/// The connections to one member. Each is opened on first use and reopened after a failure, or
/// when the peer no longer answers. The name is resolved each time, because a member may move,
/// and may not have a DNS entry yet when this one starts.
#[derive(Clone, Debug)]
struct MemberConnections {
    /// Heartbeats, votes and queries: short and urgent.
    urgent: ReopeningConnection,
    /// Two streaming calls on the urgent connection.
    heartbeats: CallStream<AppendRequest>,
    read_indexes: CallStream<ReadIndexRequest>,
    /// Log entries from the leader to a follower.
    log: ReopeningConnection,
    /// Snapshots: large and not urgent.
    snapshot: ReopeningConnection,
}

impl Peers {
    /// Creates the connections of the configured member, which owns this log.
    pub(crate) fn new(
        network: Arc<dyn Transport>,
        config: &Config,
        log: &LogStore,
        addresses: PeerAddresses,
        election: Election,
        feature_levels: FeatureLevels,
    ) -> Self {
        let cluster_id = log.known_cluster_id().clone();
        let incarnations = log.incarnations().clone();
        let member = config.member;
        let processes = Processes::new(config.boot);

        let shared = PeersInner {
            network,
            identity: Arc::new(MemberIdentity {
                member,
                cluster_id,
                feature_levels,
                incarnations,
                processes,
            }),
            divergence_check: DivergenceCheck::new(log),
            log_start: log.log_start(),
            addresses,
            election,
            connections: Mutex::default(),
            proposal_connections: Mutex::default(),
            runtime: Handle::current(),
            log_limiter: LogLimiter::default(),
            failed_calls: FailedCalls::default(),
            heartbeat_times: HeartbeatTimes::default(),
            heartbeat_stream_broke: Arc::default(),
            read_index_queries: AtomicU64::default(),
            replication_floor: watch_channel::Sender::new(0),
            holds: LogHolds::default(),
            snapshot_slot: SnapshotSlot::new(),
        };
        Self { shared: Arc::new(shared) }
    }

    /// This member's part in elections.
    pub(crate) fn election(&self) -> &Election {
        &self.shared.election
    }

    /// The election timeouts and the round trips.
    pub(crate) fn timeouts(&self) -> &AdaptiveTimeouts {
        self.shared.election.timeouts()
    }

    /// Why the last call to this member failed. `None` if it has answered since.
    pub(crate) fn failure(&self, peer: MemberId) -> Option<String> {
        self.shared.failed_calls.reason(peer)
    }

    /// The members that can connect to this one but are unreachable from it, and for how long.
    pub(crate) fn one_way_links(&self) -> BTreeMap<MemberId, Duration> {
        self.shared.failed_calls.one_way_links()
    }

    /// Records a request from this peer.
    pub(super) fn record_call_from(&self, peer: MemberId) {
        self.shared.failed_calls.record_call_from(peer);
    }

    /// When openraft has sent its heartbeats.
    pub(super) fn heartbeat_times(&self) -> &HeartbeatTimes {
        &self.shared.heartbeat_times
    }

    /// The stream of heartbeats to a member. `None` if its address is unknown.
    pub(super) fn heartbeat_stream(&self, peer: MemberId) -> Option<CallStream<AppendRequest>> {
        self.connections(peer).map(|connections| connections.heartbeats)
    }

    /// The stream of read index queries to a member, and a new number for a query. `None` if its
    /// address is unknown.
    pub(super) fn read_index_stream(&self, peer: MemberId) -> Option<(CallStream<ReadIndexRequest>, u64)> {
        let number = self.shared.read_index_queries.fetch_add(1, Ordering::Relaxed) + 1;
        self.connections(peer).map(|connections| (connections.read_indexes, number))
    }

    /// Notified when any heartbeat stream ends.
    pub(super) fn heartbeat_stream_broke(&self) -> &Arc<Notify> {
        &self.shared.heartbeat_stream_broke
    }

    /// Records a reply in a heartbeat stream. The connection itself measures only unary calls.
    pub(super) fn record_streamed_reply(&self, peer: MemberId, round_trip: Duration) {
        self.timeouts().record_reply(peer, round_trip);
        self.shared.failed_calls.record_answer(peer, None);
    }

    /// The members' addresses.
    pub(crate) fn addresses(&self) -> &PeerAddresses {
        &self.shared.addresses
    }

    /// The cluster id that the members must have.
    pub(super) fn cluster_id(&self) -> &KnownClusterId {
        &self.shared.identity.cluster_id
    }

    /// The feature levels of this member and its peers.
    pub(crate) fn feature_levels(&self) -> &FeatureLevels {
        &self.shared.identity.feature_levels
    }

    /// This member's identity in calls.
    pub(crate) fn identity(&self) -> &Arc<MemberIdentity> {
        &self.shared.identity
    }

    /// The check that compares this member's lineage with those of its peers.
    pub(crate) fn divergence_check(&self) -> &DivergenceCheck {
        &self.shared.divergence_check
    }

    /// The fence for a call to this peer that begins now.
    pub(super) fn fence(&self, peer: MemberId) -> IncarnationFence {
        let incarnations = self.identity().incarnations.clone();
        IncarnationFence { peer, incarnation: incarnations.of(peer), incarnations }
    }

    /// The start of this member's log.
    pub(super) fn log_start(&self) -> LogStart {
        self.shared.log_start.clone()
    }

    /// The rate limit for log messages about a member.
    pub(super) fn log_limiter(&self) -> &LogLimiter<MemberId> {
        &self.shared.log_limiter
    }

    /// Stops replication to members that need entries before `floor`, until this is
    /// called with another index. openraft can then purge these entries, and sends a snapshot to
    /// those members.
    pub(crate) fn stop_replication_below(&self, floor: u64) {
        self.shared.replication_floor.send_replace(floor);
    }

    /// Watches the index below which replication is stopped.
    pub(super) fn replication_floor(&self) -> watch_channel::Receiver<u64> {
        self.shared.replication_floor.subscribe()
    }

    /// The log entries that are kept while members receive snapshots.
    pub(crate) fn holds(&self) -> &LogHolds {
        &self.shared.holds
    }

    /// The slot for the snapshot that this member is receiving.
    pub(crate) fn snapshot_slot(&self) -> &SnapshotSlot {
        &self.shared.snapshot_slot
    }

    /// A client for queries about the ensemble. `None` if the member's address is unknown.
    ///
    /// This and all other clients stay on one connection, so take a new client for each attempt.
    pub(crate) fn ensemble_client(&self, peer: MemberId) -> Option<EnsembleClient<IdentifiedChannel>> {
        self.urgent_channel(peer).map(new_ensemble_client)
    }

    /// Like [`Self::ensemble_client`], but on the connection for snapshots, where a large answer
    /// delays no heartbeat.
    pub(crate) fn bulk_client(&self, peer: MemberId) -> Option<EnsembleClient<IdentifiedChannel>> {
        Some(new_ensemble_client(self.identify(peer, self.connections(peer)?.snapshot.channel())))
    }

    /// The log state of a member that answers at this `host:port`, unless it belongs to another
    /// ensemble.
    pub(crate) async fn log_state_at(&self, peer: MemberId, address: &str) -> Option<LogStateReply> {
        let mut client =
            RecollectionClient::new(self.identify(peer, self.shared.network.connect(peer, address)?));
        let call =
            client.recall(LogStateRequest { is_intact: true, is_probe: true, ..LogStateRequest::default() });
        Some(timeout(PEER_REPLY_TIMEOUT, call).await.ok()?.ok()?.into_inner())
    }

    /// A client for the calls that need no cluster id. `None` if the member's address is unknown.
    pub(crate) fn recovery_client(&self, peer: MemberId) -> Option<RecollectionClient<IdentifiedChannel>> {
        self.urgent_channel(peer).map(RecollectionClient::new)
    }

    /// A client for proposals. It has a connection of its own, which belongs to the runtime of the
    /// first caller. `None` if the member's address is unknown.
    pub(crate) fn proposal_client(
        &self,
        peer: MemberId,
    ) -> Option<(EnsembleClient<IdentifiedChannel>, StreamKeepAlive)> {
        let open = |address: &str| self.open(peer, address);
        let connection = self.get_or_connect(&self.shared.proposal_connections, peer, open)?;
        let (channel, keep_alive) = self.stream_channel(peer, &connection);
        Some((new_ensemble_client(channel), keep_alive))
    }

    /// A client for votes and heartbeats.
    pub(crate) fn urgent_client(&self, peer: MemberId) -> Option<RaftClient<IdentifiedChannel>> {
        self.urgent_channel(peer).map(new_raft_client)
    }

    /// A client for log entries.
    pub(super) fn log_client(
        &self,
        peer: MemberId,
    ) -> Option<(RaftClient<IdentifiedChannel>, StreamKeepAlive)> {
        let (channel, keep_alive) = self.stream_channel(peer, &self.connections(peer)?.log);
        Some((new_raft_client(channel), keep_alive))
    }

    /// A client for queries on the connection for log entries.
    pub(super) fn log_probe(&self, peer: MemberId) -> Option<EnsembleClient<IdentifiedChannel>> {
        Some(new_ensemble_client(self.identify(peer, self.connections(peer)?.log.channel())))
    }

    /// A client for snapshots.
    pub(super) fn snapshot_client(
        &self,
        peer: MemberId,
    ) -> Option<(RaftClient<IdentifiedChannel>, StreamKeepAlive)> {
        let (channel, keep_alive) = self.stream_channel(peer, &self.connections(peer)?.snapshot);
        Some((new_raft_client(channel), keep_alive))
    }

    fn urgent_channel(&self, peer: MemberId) -> Option<IdentifiedChannel> {
        let measured = MeasuredConnection {
            connection: self.connections(peer)?.urgent.channel(),
            member: peer,
            timeouts: self.timeouts().clone(),
            failed_calls: self.shared.failed_calls.clone(),
        };
        Some(self.identify(peer, PeerChannel(Arc::new(measured))))
    }

    fn stream_channel(
        &self,
        peer: MemberId,
        connection: &ReopeningConnection,
    ) -> (IdentifiedChannel, StreamKeepAlive) {
        let channel = self.identify(peer, connection.channel());
        (channel.clone(), StreamKeepAlive(new_ensemble_client(channel)))
    }

    fn connections(&self, peer: MemberId) -> Option<MemberConnections> {
        self.get_or_connect(&self.shared.connections, peer, |address| {
            let _guard = self.shared.runtime.enter();
            Some(MemberConnections {
                urgent: self.open(peer, address)?,
                heartbeats: CallStream::default(),
                read_indexes: CallStream::default(),
                log: self.open(peer, address)?,
                snapshot: self.open(peer, address)?,
            })
        })
    }

    /// Returns the connection to the member's current address, and opens it if necessary.
    fn get_or_connect<T: Clone>(
        &self,
        connections: &Mutex<HashMap<MemberId, (Destination, T)>>,
        peer: MemberId,
        make: impl FnOnce(&str) -> Option<T>,
    ) -> Option<T> {
        let address = self.shared.addresses.address(peer)?;
        let destination = Destination { address, incarnation: self.identity().incarnations.of(peer) };

        let mut connections = connections.lock();
        if let Some((connected_to, connection)) = connections.get(&peer)
            && *connected_to == destination
        {
            return Some(connection.clone());
        }

        let connection = make(&destination.address)?;
        // This also drops the connections to an old host.
        connections.insert(peer, (destination, connection.clone()));
        Some(connection)
    }

    fn open(&self, peer: MemberId, address: &str) -> Option<ReopeningConnection> {
        let network = self.shared.network.clone();
        let address = address.to_owned();
        ReopeningConnection::new(move || network.connect(peer, &address))
    }

    fn identify(&self, peer: MemberId, channel: PeerChannel) -> IdentifiedChannel {
        InterceptedService::new(channel, CallIdentity { own: self.identity().clone(), to: peer })
    }
}

fn new_raft_client(channel: IdentifiedChannel) -> RaftClient<IdentifiedChannel> {
    RaftClient::new(channel)
        .max_decoding_message_size(PEER_MESSAGE_BYTES_MAX)
        .max_encoding_message_size(PEER_MESSAGE_BYTES_MAX)
}

fn new_ensemble_client(channel: IdentifiedChannel) -> EnsembleClient<IdentifiedChannel> {
    EnsembleClient::new(channel)
        .max_decoding_message_size(PEER_MESSAGE_BYTES_MAX)
        .max_encoding_message_size(PEER_MESSAGE_BYTES_MAX)
}
