//! Collects traffic statistics of this member and of each connection.
//!
//! A connection counts locally, and publishes once in each pass of its loop. A request therefore
//! costs a few additions, and a pass takes two locks that are rarely contended.
//!
//! [`Stats`] has the totals, which four-letter words such as `mntr` and `cons` show. Each
//! connection counts in a [`ConnectionTraffic`].

mod connection;
pub mod leadership;
mod namespaces;
pub mod quota;
mod trace;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

pub use connection::ConnectionStats;
pub use connection::SessionStats;
pub use connection::{ConnectionTraffic, RequestInfo};
use connection::{Kind, PublishedStats, UnpublishedTraffic};
use hashbrown::HashMap;
pub use namespaces::{Namespace, Namespaces};
use parking_lot::Mutex;
use proto::Zxid;
use runtime::random::Hashing;

use crate::metrics::{Detail, Distribution, Sample, Unit, Value, WindowedDistribution};
use crate::recorder::Recorder;

/// The number of shards for the totals, so that connections that publish at the same time mostly
/// take different locks.
const SHARDS: usize = 16;

/// Statistics of all traffic since the start or the last reset, and of each connection.
#[derive(Debug)]
pub struct Stats {
    started: Instant,
    shards: [Shard; SHARDS],
    connections: Mutex<Connections>,
    namespaces: Namespaces,
    /// The number of requests without a reply yet.
    outstanding: AtomicUsize,
    /// The sizes of the log entries that this member has proposed.
    proposals: Mutex<Option<Sizes>>,
    last_flush: Mutex<Option<Flush>>,
    slow_syncs: AtomicU64,
    /// Size of the latest reply in bytes.
    last_reply: AtomicU64,
    recorder: Arc<Recorder>,
}

/// One shard of the totals, aligned so that no two shards share a cache line.
#[derive(Debug, Default)]
#[repr(align(128))]
struct Shard(Mutex<TrafficTotals>);

/// The published totals of some connections.
#[derive(Debug, Default)]
struct TrafficTotals {
    received: u64,
    sent: u64,
    bytes_received: u64,
    reply_bytes: u64,
    /// Reply sizes in bytes.
    reply_sizes: Distribution,
    event_bytes: u64,
    /// Time from a request to its reply in microseconds: of all requests, of reads, and of writes.
    latency: Distribution,
    reads: WindowedDistribution,
    updates: WindowedDistribution,
    /// Bytes read, by [`Namespace`].
    namespaces: Vec<Distribution>,
    second: trace::SecondTraffic,
}

#[derive(Debug, Default)]
struct Connections {
    last_id: u64,
    /// The traffic of the current second, for the recorder.
    open: HashMap<u64, Arc<Mutex<PublishedStats>>, Hashing>,
}

/// A flush of the state on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flush {
    /// The last zxid that the flush covers.
    pub zxid: Zxid,
    /// Wall-clock time in milliseconds since 1970.
    pub wall: i64,
}

/// Sizes in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sizes {
    /// The latest.
    pub last: u64,
    /// The smallest.
    pub min: u64,
    /// The largest.
    pub max: u64,
}

/// Request latencies.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct RequestLatency {
    /// The shortest.
    pub min: Duration,
    /// The mean, in milliseconds.
    pub average_ms: f64,
    /// The longest.
    pub max: Duration,
}

impl Stats {
    /// Creates empty statistics.
    pub fn new(recorder: Arc<Recorder>) -> Self {
        Self {
            started: Instant::now(),
            shards: std::array::from_fn(|_| Shard::default()),
            connections: Mutex::default(),
            namespaces: Namespaces::default(),
            outstanding: AtomicUsize::new(0),
            proposals: Mutex::default(),
            last_flush: Mutex::default(),
            slow_syncs: AtomicU64::new(0),
            last_reply: AtomicU64::new(0),
            recorder,
        }
    }

    /// Adds a connection that was accepted at `wall`, in milliseconds since 1970.
    pub fn add_connection(self: &Arc<Self>, address: SocketAddr, wall: i64) -> ConnectionTraffic {
        let published = Arc::new(Mutex::new(PublishedStats::new(address, wall)));
        let mut connections = self.connections.lock();
        connections.last_id += 1;
        let id = connections.last_id;
        connections.open.insert(id, published.clone());
        drop(connections);
        ConnectionTraffic::new(self.clone(), id, published)
    }

    /// Time since the process started.
    pub fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    /// Numbers of packets received and sent.
    pub fn packets(&self) -> (u64, u64) {
        self.all_shards().fold((0, 0), |(received, sent), shard| {
            let totals = shard.0.lock();
            (received + totals.received, sent + totals.sent)
        })
    }

    /// Number of requests without a reply yet.
    pub fn outstanding(&self) -> usize {
        self.outstanding.load(Relaxed)
    }

    /// Counts an fsync of the log that exceeded the warning threshold.
    pub fn record_slow_sync(&self) {
        self.slow_syncs.fetch_add(1, Relaxed);
    }

    /// Number of slow fsyncs of the log since the start.
    pub fn slow_syncs(&self) -> u64 {
        self.slow_syncs.load(Relaxed)
    }

    /// Latencies of all requests.
    pub fn latency(&self) -> RequestLatency {
        let mut latency = Distribution::default();
        self.all_shards().for_each(|shard| latency.merge(&shard.0.lock().latency));
        RequestLatency {
            min: Duration::from_micros(latency.min_or_zero()),
            average_ms: latency.mean() / 1_000.0,
            max: Duration::from_micros(latency.max),
        }
    }

    /// Samples of these statistics under ZooKeeper's metric names, without those that four-letter
    /// words report themselves.
    pub fn samples(&self) -> Vec<Sample> {
        let now = Instant::now();
        let mut reads = WindowedDistribution::default();
        let mut updates = WindowedDistribution::default();
        let mut namespaces: Vec<Distribution> = Vec::new();
        let mut received = 0;
        let mut events = 0;
        let mut replies = 0;

        for shard in self.all_shards() {
            let totals = shard.0.lock();
            reads.merge(&totals.reads, now);
            updates.merge(&totals.updates, now);
            merge_each(&mut namespaces, &totals.namespaces);
            received += totals.bytes_received;
            events += totals.event_bytes;
            replies += totals.reply_bytes;
        }

        let count = |name, help, count| Sample { name, help, value: Value::Count(count) };
        let summary = |name, help, measured: &WindowedDistribution| {
            let unit = Unit::Micros;
            let detail = Detail::Advanced;
            Sample { name, help, value: Value::Summary { unit, detail, distribution: measured.get(now) } }
        };
        let keyed = |name, help, distributions| Sample {
            name,
            help,
            value: Value::KeyedSummary { unit: Unit::Plain, distributions },
        };

        vec![
            count("bytes_received_count", "Bytes received from clients", received),
            count("response_bytes", "Bytes of replies, except to pings", replies),
            count("watch_bytes", "Bytes of watch events", events),
            summary("readlatency", "Milliseconds from a read to its reply", &reads),
            summary("updatelatency", "Milliseconds from a write to its reply", &updates),
            keyed(
                "read_per_namespace",
                "Bytes read below each top-level znode",
                self.namespaces.with_names(namespaces),
            ),
            keyed(
                "write_per_namespace",
                "Bytes written below each top-level znode, through all members",
                self.namespaces.with_names(self.namespaces.written_bytes()),
            ),
        ]
    }

    /// Records the size of a log entry that this member proposed.
    pub fn record_proposal(&self, bytes: usize) {
        let last = bytes as u64;
        let mut proposals = self.proposals.lock();
        let (min, max) = proposals.map_or((last, last), |known| (known.min.min(last), known.max.max(last)));
        *proposals = Some(Sizes { last, min, max });
    }

    /// Records a flush of the state on disk.
    pub fn record_flush(&self, flush: Flush) {
        *self.last_flush.lock() = Some(flush);
    }

    /// The latest flush.
    pub fn last_flush(&self) -> Option<Flush> {
        *self.last_flush.lock()
    }

    /// Sizes of replies.
    pub fn reply_sizes(&self) -> Option<Sizes> {
        let mut replies = Distribution::default();
        self.all_shards().for_each(|shard| replies.merge(&shard.0.lock().reply_sizes));
        let Distribution { count, min, max, .. } = replies;
        (count > 0).then(|| Sizes { last: self.last_reply.load(Relaxed), min, max })
    }

    /// Sizes of log entries that this member proposed.
    pub fn proposal_sizes(&self) -> Option<Sizes> {
        *self.proposals.lock()
    }

    /// The top-level znodes by which reads and writes are counted.
    pub const fn namespaces(&self) -> &Namespaces {
        &self.namespaces
    }

    /// Resets the totals.
    pub fn reset(&self) {
        self.all_shards().for_each(|shard| *shard.0.lock() = TrafficTotals::default());
        self.namespaces.reset();
        *self.proposals.lock() = None;
    }

    /// Resets the statistics of each connection.
    pub fn reset_connections(&self) {
        self.connections.lock().open.values().for_each(|connection| connection.lock().reset());
    }

    /// Number of open connections.
    pub fn connection_count(&self) -> usize {
        self.connections.lock().open.len()
    }

    /// Statistics of all connections, oldest first.
    pub fn connections(&self) -> Vec<ConnectionStats> {
        let mut open: Vec<_> =
            self.connections.lock().open.iter().map(|(id, connection)| (*id, connection.clone())).collect();
        open.sort_unstable_by_key(|(id, _)| *id);
        open.into_iter().map(|(_, connection)| connection.lock().snapshot(self.started)).collect()
    }

    fn all_shards(&self) -> impl Iterator<Item = &Shard> {
        self.shards.iter()
    }

    fn publish(&self, connection: u64, traffic: &UnpublishedTraffic) {
        let totals = &mut *self.shards[usize::try_from(connection).unwrap_or(0) % SHARDS].0.lock();
        totals.received += traffic.received;
        totals.sent += traffic.sent;
        totals.bytes_received += traffic.bytes_received;
        totals.reply_bytes += traffic.reply_bytes;
        totals.reply_sizes.merge(&traffic.reply_sizes);
        if traffic.reply_sizes.count > 0 {
            self.last_reply.store(traffic.last_reply, Relaxed);
        }
        totals.event_bytes += traffic.event_bytes;

        if self.recorder.is_on() {
            totals.second.add(traffic);
        }

        if !traffic.runs.is_empty() {
            let now = Instant::now();
            for run in &traffic.runs {
                totals.latency.add(run.micros, run.times);
                match run.kind {
                    Kind::Read | Kind::Ping => totals.reads.add(run.micros, run.times, now),
                    Kind::Update => totals.updates.add(run.micros, run.times, now),
                }
            }
        }

        for (namespace, distribution) in &traffic.namespaces {
            namespace.entry_in(&mut totals.namespaces).merge(distribution);
        }
    }

    /// Removes a closed connection.
    fn remove_connection(&self, connection: u64) {
        self.connections.lock().open.remove(&connection);
    }
}

fn merge_each(totals: &mut Vec<Distribution>, parts: &[Distribution]) {
    totals.resize(totals.len().max(parts.len()), Distribution::default());
    for (totals, part) in totals.iter_mut().zip(parts) {
        totals.merge(part);
    }
}

#[cfg(test)]
mod tests;
