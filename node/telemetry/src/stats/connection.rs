//! Counts the traffic of one connection, and publishes it to the shared statistics.
//!
//! [`ConnectionTraffic`] belongs to the connection, and counts in its own fields.
//! [`ConnectionTraffic::publish`] adds these counts to the member's totals and to the
//! [`PublishedStats`] that other threads read.
//!
//! A *namespace* is a top-level znode, by which ZooKeeper counts bytes. The *cxid* is the xid of a
//! client's request. The [`Trace`] is the connection's record for `corral explain`.
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use proto::{OpCode, SessionId, Xid, Zxid};

use super::namespaces::{top_level_name, zookeeper_bytes};
use super::trace::Trace;
use super::{Namespace, Stats};
use crate::metrics::Distribution;
use crate::recorder::connections::{SentEvent, WatchListing};

/// The length field in front of each packet.
const LENGTH_BYTES: u64 = 4;

/// The facts about a request that its reply needs for statistics.
#[derive(Clone, Copy, Debug)]
pub struct RequestInfo {
    /// When it was received.
    pub arrived: Instant,
    /// Its operation code, as the client sent it.
    pub op: i32,
}

/// Traffic since the last publication.
#[derive(Debug, Default)]
pub(super) struct UnpublishedTraffic {
    /// Whether bytes have arrived, even if they complete no packet.
    pub(super) has_heard: bool,
    /// The number of packets received, and of packets sent.
    pub(super) received: u64,
    pub(super) sent: u64,
    pub(super) bytes_received: u64,
    /// The bytes of replies, except those to pings.
    pub(super) reply_bytes: u64,
    /// Reply sizes in bytes.
    pub(super) reply_sizes: Distribution,
    /// The size of the last reply in bytes.
    pub(super) last_reply: u64,
    pub(super) event_bytes: u64,
    /// The watch events that were encoded.
    pub(super) events: Vec<SentEvent>,
    /// The number of replies with an error.
    pub(super) errors: u64,
    /// Latencies of requests. Requests that arrive together and are answered together have the same
    /// latency.
    pub(super) runs: Vec<LatencyCount>,
    /// Bytes read, by namespace.
    pub(super) namespaces: Vec<(Namespace, Distribution)>,
}

/// A number of requests of one kind with the same latency.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LatencyCount {
    pub(super) kind: Kind,
    pub(super) micros: u64,
    pub(super) times: u64,
}

/// A kind of request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Answered by this member alone.
    Read,
    /// Sent through the log.
    Update,
    /// Counts as a read in ZooKeeper's metrics, but not as load.
    Ping,
}

/// The published statistics of a connection.
#[derive(Debug)]
pub(super) struct PublishedStats {
    address: SocketAddr,
    established_ms: i64,
    /// The number of requests without a reply yet.
    queued: usize,
    received: u64,
    sent: u64,
    /// The session, with its timeout in milliseconds.
    session: Option<(SessionId, u32)>,
    is_four_letter_word: bool,
    uses_tls: bool,
    /// When the last packet was received.
    last_received: Instant,
    last: Option<LastReply>,
    last_cxid: Option<i32>,
    latency: Distribution,
    /// Present while the connection has a session.
    pub(super) trace: Option<Box<Trace>>,
}

/// The latest request with a reply.
#[derive(Clone, Copy, Debug)]
struct LastReply {
    op: &'static str,
    zxid: Zxid,
    at: Instant,
    micros: u64,
}

/// Counts the traffic of one connection. When it is dropped, the connection is removed from the
/// statistics.
#[derive(Debug)]
pub struct ConnectionTraffic {
    pub(super) stats: Arc<Stats>,
    connection_id: u64,
    /// Counts reads, to sample their paths.
    pub(super) reads: u64,
    /// Whether events were encoded that the socket has not accepted yet.
    pub(super) has_unsent_events: bool,
    /// Whether the events that the client had missed have been encoded.
    pub(super) is_caught_up: bool,
    pub(super) listing: WatchListing,
    pub(super) published: Arc<Mutex<PublishedStats>>,
    pub(super) unpublished: UnpublishedTraffic,
    last: Option<LastReply>,
    last_cxid: Option<i32>,
    queued: usize,
    /// Caches the namespace of the last read, because the next read usually has the same one.
    namespace: Option<(Box<str>, Namespace)>,
}

/// Statistics of one connection, as shown to operators.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectionStats {
    /// The client's address.
    pub address: SocketAddr,
    /// Number of requests without a reply yet.
    pub queued: usize,
    /// Number of packets received.
    pub received: u64,
    /// Number of packets sent.
    pub sent: u64,
    /// Statistics of its session, if it has one.
    pub session: Option<SessionStats>,
    /// When it was accepted, in milliseconds since 1970.
    pub established_ms: i64,
    /// Time since the last packet from the client.
    pub silent: Duration,
    /// Whether it sent a four-letter word.
    pub is_four_letter_word: bool,
    /// Whether the client uses TLS.
    pub uses_tls: bool,
}

/// Statistics of a session on its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionStats {
    /// The session id.
    pub id: SessionId,
    /// Its timeout, in milliseconds.
    pub timeout_ms: u32,
    /// The latest operation, in ZooKeeper's abbreviation.
    pub last_op: &'static str,
    /// The latest xid of a request by the application.
    pub last_cxid: Option<i32>,
    /// The zxid in the latest reply.
    pub last_zxid: Option<Zxid>,
    /// When that reply was sent, in milliseconds since the member started.
    pub last_response_ms: u64,
    /// Latencies in milliseconds: latest, minimum, mean, maximum.
    pub latency_ms: [u64; 4],
}

impl PublishedStats {
    pub(super) fn new(address: SocketAddr, established_ms: i64) -> Self {
        Self {
            address,
            established_ms,
            queued: 0,
            received: 0,
            sent: 0,
            session: None,
            is_four_letter_word: false,
            uses_tls: false,
            last_received: Instant::now(),
            last: None,
            last_cxid: None,
            latency: Distribution::default(),
            trace: None,
        }
    }

    pub(super) fn reset(&mut self) {
        self.received = 0;
        self.sent = 0;
        self.last = None;
        self.last_cxid = None;
        self.latency = Distribution::default();
    }

    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a mean is never negative")]
    pub(super) fn snapshot(&self, started: Instant) -> ConnectionStats {
        let millis = |micros: u64| micros / 1_000;
        let session = self.session.map(|(id, timeout_ms)| SessionStats {
            id,
            timeout_ms,
            last_op: self.last.map_or("NA", |last| last.op),
            last_cxid: self.last_cxid,
            last_zxid: self.last.map(|last| last.zxid),
            last_response_ms: self.last.map_or(0, |last| {
                u64::try_from(last.at.saturating_duration_since(started).as_millis()).unwrap_or(u64::MAX)
            }),
            latency_ms: [
                self.last.map_or(0, |last| millis(last.micros)),
                millis(self.latency.min_or_zero()),
                (self.latency.mean() / 1_000.0) as u64,
                millis(self.latency.max),
            ],
        });

        ConnectionStats {
            address: self.address,
            queued: self.queued,
            received: self.received,
            sent: self.sent,
            session,
            established_ms: self.established_ms,
            silent: self.last_received.elapsed(),
            is_four_letter_word: self.is_four_letter_word,
            uses_tls: self.uses_tls,
        }
    }
}

impl ConnectionTraffic {
    pub(super) fn new(stats: Arc<Stats>, id: u64, published: Arc<Mutex<PublishedStats>>) -> Self {
        Self {
            stats,
            connection_id: id,
            reads: id,
            has_unsent_events: false,
            is_caught_up: false,
            listing: WatchListing::default(),
            published,
            unpublished: UnpublishedTraffic::default(),
            last: None,
            last_cxid: None,
            queued: 0,
            namespace: None,
        }
    }

    /// Records whether the client uses TLS.
    pub fn set_uses_tls(&self, uses_tls: bool) {
        self.published.lock().uses_tls = uses_tls;
    }

    /// Records that the connection has a session. For a new session, `new` holds the latency and
    /// the zxid of the connect response, which then shows up as the latest operation, as in
    /// ZooKeeper.
    pub fn session_opened(&mut self, session: SessionId, timeout_ms: u32, new: Option<(Duration, Zxid)>) {
        self.published.lock().session = Some((session, timeout_ms));
        if let Some((took, zxid)) = new {
            self.count("SESS", Kind::Update, Some(0), zxid, took, Instant::now());
        }
        self.publish(0);
    }

    /// Records a four-letter word, which is the only request of its connection.
    pub fn four_letter_word_received(&mut self) {
        self.published.lock().is_four_letter_word = true;
        self.packet_received(0);
        self.publish(0);
    }

    /// Records that bytes were read from the socket.
    pub const fn bytes_arrived(&mut self) {
        self.unpublished.has_heard = true;
    }

    /// Counts a received packet of `bytes` bytes, without its length field.
    pub const fn packet_received(&mut self, bytes: usize) {
        self.unpublished.has_heard = true;
        self.unpublished.received += 1;
        self.unpublished.bytes_received += bytes as u64 + LENGTH_BYTES;
    }

    /// Counts a sent reply of `bytes` bytes, with its length field.
    pub fn reply_sent(&mut self, xid: Xid, bytes: usize) {
        self.other_packet_sent();
        self.unpublished.last_reply = bytes as u64 - LENGTH_BYTES;
        self.unpublished.reply_sizes.add(self.unpublished.last_reply, 1);
        // ZooKeeper counts replies to pings in the sizes, but not in the bytes.
        if xid != Xid::PING {
            self.unpublished.reply_bytes += self.unpublished.last_reply;
        }
    }

    /// Counts a sent packet that is not a reply to a request: a connect response, or the answer to
    /// a four-letter word.
    pub const fn other_packet_sent(&mut self) {
        self.unpublished.sent += 1;
    }

    /// Counts sent watch events and their bytes.
    pub const fn events_sent(&mut self, count: usize, bytes: usize) {
        self.unpublished.sent += count as u64;
        self.unpublished.event_bytes += bytes as u64 - LENGTH_BYTES * count as u64;
    }

    /// Records the latency of a request whose reply was queued at `now` with `zxid`.
    pub fn request_answered(&mut self, xid: Xid, request: RequestInfo, zxid: Zxid, now: Instant) {
        let Some((name, kind)) = OpCode::from_any_dialect(request.op).and_then(operation) else { return };
        let cxid = xid.get();
        let took = now.saturating_duration_since(request.arrived);
        self.count(name, kind, (cxid >= 0).then_some(cxid), zxid, took, now);
    }

    /// Returns a mark for [`Self::reads_took`], which selects the requests answered after this
    /// call.
    pub fn mark_reads(&self) -> usize {
        self.unpublished.runs.len()
    }

    /// Adds `took` to the latency of the reads since `mark`, whose replies are sent together.
    /// Reading the clock for each of them would be a large part of the cost of a short read.
    pub fn reads_took(&mut self, mark: usize, took: Duration) {
        let micros = u64::try_from(took.as_nanos().div_ceil(1_000)).unwrap_or(u64::MAX);
        for run in self.unpublished.runs.iter_mut().skip(mark) {
            run.micros = run.micros.saturating_add(micros);
        }
    }

    /// Counts an answered request, and remembers it as the latest operation.
    fn count(
        &mut self,
        op: &'static str,
        kind: Kind,
        cxid: Option<i32>,
        zxid: Zxid,
        took: Duration,
        now: Instant,
    ) {
        let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        match self.unpublished.runs.last_mut() {
            Some(run) if run.micros == micros && run.kind == kind => run.times += 1,
            _ => self.unpublished.runs.push(LatencyCount { kind, micros, times: 1 }),
        }

        self.last = Some(LastReply { op, zxid, at: now, micros });
        self.last_cxid = cxid.or(self.last_cxid);
    }

    /// Counts a read of `data` bytes at `path`.
    pub fn znode_read(&mut self, path: &str, data: usize) {
        self.sample_read(path);
        let Some(name) = top_level_name(path) else { return };
        let namespace = match &self.namespace {
            Some((last, namespace)) if **last == *name => *namespace,
            _ => {
                let Some(namespace) = self.stats.namespaces().namespace(name) else { return };
                self.namespace = Some((name.into(), namespace));
                namespace
            }
        };

        let bytes = zookeeper_bytes(path, data, true);
        match self.unpublished.namespaces.last_mut() {
            Some((last, distribution)) if *last == namespace => distribution.add(bytes, 1),
            _ => {
                let mut distribution = Distribution::default();
                distribution.add(bytes, 1);
                self.unpublished.namespaces.push((namespace, distribution));
            }
        }
    }

    /// Publishes the traffic since the last call, and the number of requests without a reply.
    pub fn publish(&mut self, queued: usize) {
        if self.queued != queued {
            // The subtraction may wrap around, and the addition then wraps back.
            self.stats.outstanding.fetch_add(queued.wrapping_sub(self.queued), Relaxed);
            self.queued = queued;
            self.published.lock().queued = queued;
        }

        let unpublished = &mut self.unpublished;
        let has_traffic = unpublished.has_heard || unpublished.sent > 0 || !unpublished.runs.is_empty();
        if !has_traffic {
            return;
        }
        self.stats.publish(self.connection_id, unpublished);

        let published = &mut *self.published.lock();
        published.received += unpublished.received;
        published.sent += unpublished.sent;
        if unpublished.has_heard {
            published.last_received = Instant::now();
        }
        for run in &unpublished.runs {
            published.latency.add(run.micros, run.times);
        }
        published.last = self.last.take().or(published.last);
        published.last_cxid = self.last_cxid.take().or(published.last_cxid);

        if let Some(trace) = &mut published.trace {
            trace.add(unpublished, &self.stats.recorder);
        }
        unpublished.clear();
    }
}

impl Drop for ConnectionTraffic {
    fn drop(&mut self) {
        self.publish(0);

        // Hand the record over under the lock, so that a reader finds it either here or in the
        // recorder.
        let mut published = self.published.lock();
        if let Some(trace) = published.trace.take() {
            trace.finish(&self.stats.recorder);
        }
        drop(published);
        self.stats.remove_connection(self.connection_id);
    }
}

impl UnpublishedTraffic {
    fn clear(&mut self) {
        self.has_heard = false;
        self.received = 0;
        self.sent = 0;
        self.bytes_received = 0;
        self.reply_bytes = 0;
        self.event_bytes = 0;
        self.reply_sizes = Distribution::default();
        self.runs.clear();
        self.errors = 0;
        self.events.clear();
        self.events.shrink_to(4);
        self.namespaces.clear();
    }
}

/// ZooKeeper's abbreviation of an operation, and whether it goes through the log
/// (`proto/protocol.md`, "Connection line"). `None` for authentication, whose latency ZooKeeper
/// does not count.
const fn operation(op: OpCode) -> Option<(&'static str, Kind)> {
    Some(match op {
        OpCode::Create
        | OpCode::Create2
        | OpCode::CreateContainer
        | OpCode::CreateTtl
        | OpCode::CreateIfNotExists => ("CREA", Kind::Update),
        OpCode::Delete | OpCode::RemoveRecursive => ("DELE", Kind::Update),
        OpCode::SetData => ("SETD", Kind::Update),
        OpCode::RaiseCounters => ("RAIS", Kind::Update),
        OpCode::SetAcl => ("SETA", Kind::Update),
        OpCode::Check | OpCode::CheckNotExists | OpCode::CheckStat => ("CHEC", Kind::Update),
        OpCode::Multi | OpCode::KeeperMulti => ("MULT", Kind::Update),
        OpCode::Reconfig => ("RECO", Kind::Update),
        OpCode::CloseSession => ("CLOS", Kind::Update),
        OpCode::Exists => ("EXIS", Kind::Read),
        OpCode::GetData => ("GETD", Kind::Read),
        OpCode::GetAcl => ("GETA", Kind::Read),
        OpCode::GetChildren | OpCode::GetChildren2 | OpCode::FilteredList | OpCode::ListWithDetails => {
            ("GETC", Kind::Read)
        }
        OpCode::GetAllChildrenNumber => ("GETACN", Kind::Read),
        OpCode::GetEphemerals => ("GETE", Kind::Read),
        OpCode::MultiRead => ("MLTR", Kind::Read),
        OpCode::Sync => ("SYNC", Kind::Read),
        OpCode::Ping => ("PING", Kind::Ping),
        OpCode::SetWatches => ("SETW", Kind::Read),
        OpCode::SetWatches2 => ("STW2", Kind::Read),
        OpCode::AddWatch => ("ADDW", Kind::Read),
        OpCode::CheckWatches => ("CHKW", Kind::Read),
        OpCode::RemoveWatches => ("REMW", Kind::Read),
        OpCode::WhoAmI => ("HOMI", Kind::Read),
        OpCode::Auth | OpCode::Sasl => return None,
    })
}
