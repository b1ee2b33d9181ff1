//! Feeds the recorder from the traffic statistics.
//!
//! Each open connection keeps its own record in a [`Trace`], which it hands to the recorder when it
//! ends. [`SecondTraffic`] collects the metrics of the current second.
use std::net::SocketAddr;

use hdrhistogram::Histogram;
use machine::Millis;
use proto::limits::READS_PER_SAMPLE;
use proto::{Attachment, Id, SessionId, Zxid};

use super::connection::{ConnectionTraffic, Kind, UnpublishedTraffic};
use super::{Stats, TrafficTotals};
use crate::recorder::Recorder;
use crate::recorder::authors::user_names;
use crate::recorder::connections::{
    ConnectionRecord, Disconnect, Load, SampledRead, SentEvent, SessionLoad, WatchListing,
};
use crate::recorder::series::Second;

/// The record of an open connection, and the load that it has not passed to the recorder yet.
#[derive(Debug)]
pub(super) struct Trace {
    record: ConnectionRecord,
    unrecorded: SessionLoad,
    load_recorded_at: Millis,
}

/// The number of events, and the latencies in microseconds of requests other than pings, in the
/// current second.
#[derive(Debug)]
pub(super) struct SecondTraffic {
    events: u64,
    reads: Histogram<u32>,
    writes: Histogram<u32>,
}

impl Trace {
    /// Adds the traffic of one pass of the connection's loop.
    pub(super) fn add(&mut self, traffic: &UnpublishedTraffic, recorder: &Recorder) {
        let now = runtime::wall();
        if traffic.has_heard {
            self.record.last_packet = now;
        }
        for event in &traffic.events {
            recorder.event_encoded(&mut self.record, SentEvent { time: now, ..*event });
        }

        let count = |kind| traffic.runs.iter().filter(|run| run.kind == kind).map(|run| run.times).sum();
        let bytes = traffic.bytes_received + traffic.reply_bytes + traffic.event_bytes;
        let errors = traffic.errors;
        let events = traffic.events.len() as u64;
        let load = Load { reads: count(Kind::Read), writes: count(Kind::Update), errors, events, bytes };

        if now - self.load_recorded_at >= 1_000 {
            self.record_load(recorder);
            self.load_recorded_at = now;
        }
        // The bytes of a large request arrive before its reply.
        self.unrecorded.load += load;
        if load.is_active() {
            self.unrecorded.time = now;
        }
    }

    /// Hands the record over to the recorder.
    pub(super) fn finish(mut self, recorder: &Recorder) {
        self.record_load(recorder);
        recorder.connection_ended(self.record);
    }

    fn record_load(&mut self, recorder: &Recorder) {
        if self.unrecorded.load.is_active() {
            recorder.connections().loads.push(self.unrecorded);
        }
        self.unrecorded.load = Load::default();
    }
}

impl ConnectionTraffic {
    /// Starts the record of the connection. `zxid` is this member's last zxid.
    pub fn begin_record(&self, session: SessionId, attachment: Attachment, peer: SocketAddr, zxid: Zxid) {
        let now = runtime::wall();
        let record = ConnectionRecord {
            session,
            attachment,
            peer,
            users: String::new(),
            attached_at: zxid,
            began: Some(now),
            last_packet: now,
            is_caught_up: false,
            listing: WatchListing::default(),
            events: Default::default(),
            unsent_events: 0,
            dropped_until: Zxid::ZERO,
            end: None,
        };

        let unrecorded = SessionLoad { time: now, session, address: peer.ip(), load: Load::default() };
        self.published.lock().trace = Some(Box::new(Trace { record, unrecorded, load_recorded_at: now }));
    }

    /// Records the users of the connection.
    pub fn set_users(&self, identities: &[Id]) {
        self.update_record(|record| record.users = user_names(identities));
    }

    /// Records that the events that the client had missed have been encoded.
    pub fn set_caught_up(&mut self) {
        if !std::mem::replace(&mut self.is_caught_up, true) {
            self.update_record(|record| record.is_caught_up = true);
        }
    }

    /// Records what the client has said about the watches of its earlier connections.
    pub fn set_listing(&mut self, listing: WatchListing) {
        if std::mem::replace(&mut self.listing, listing) != listing {
            self.update_record(|record| record.listing = listing);
        }
    }

    /// Records how the connection ends.
    pub fn set_end(&self, end: Disconnect) {
        self.update_record(|record| record.end = Some(end));
    }

    /// Records an encoded event. Its time is set when it is published.
    pub fn event_encoded(&mut self, event: SentEvent) {
        self.unpublished.events.push(event);
        self.has_unsent_events = true;
    }

    /// Records that the socket has accepted everything that was encoded and published.
    pub fn all_sent(&mut self) {
        if std::mem::take(&mut self.has_unsent_events) {
            self.update_record(|record| record.unsent_events = 0);
        }
    }

    /// Counts a reply with an error.
    pub const fn error_sent(&mut self) {
        self.unpublished.errors += 1;
    }

    /// Counts a read, and records its path if it is sampled.
    pub(super) fn sample_read(&mut self, path: &str) {
        // The count starts at the connection's id, so that short-lived connections are sampled too.
        self.reads += 1;
        // Multiples of the golden ratio are spread evenly, and cannot fall into step with a
        // client's loop.
        if self.reads.wrapping_mul(0x9e37_79b9_7f4a_7c15) < u64::MAX / READS_PER_SAMPLE {
            self.stats
                .recorder
                .connections()
                .reads
                .push(SampledRead { time: runtime::wall(), path: path.into() });
        }
    }

    fn update_record(&self, update: impl FnOnce(&mut ConnectionRecord)) {
        if let Some(trace) = &mut self.published.lock().trace {
            update(&mut trace.record);
        }
    }
}

impl Stats {
    /// The records of at most `count` open connections.
    pub fn open_records(
        &self,
        is_wanted: impl Fn(&ConnectionRecord) -> bool,
        count: usize,
    ) -> Vec<ConnectionRecord> {
        self.traces(|trace| is_wanted(&trace.record).then(|| trace.record.clone())).take(count).collect()
    }

    /// The load of open connections that the recorder does not have yet.
    pub fn unrecorded_loads(&self) -> Vec<SessionLoad> {
        self.traces(|trace| trace.unrecorded.load.is_active().then_some(trace.unrecorded)).collect()
    }

    /// The rates and latencies since the last call, which was `seconds` ago.
    pub fn take_second(&self, seconds: f32) -> Second {
        let mut all = SecondTraffic::default();
        for shard in self.all_shards() {
            let TrafficTotals { second, .. } = &mut *shard.0.lock();
            all.events += std::mem::take(&mut second.events);
            for (sum, part) in [(&mut all.reads, &mut second.reads), (&mut all.writes, &mut second.writes)] {
                if !part.is_empty() {
                    // This cannot fail, because histograms resize themselves.
                    let _ = sum.add(&*part);
                    part.reset();
                }
            }
        }

        let quantile = |of: &Histogram<u32>, fraction| {
            if of.is_empty() { 0.0 } else { of.value_at_quantile(fraction) as f32 }
        };
        Second {
            reads: all.reads.len() as f32 / seconds,
            writes: all.writes.len() as f32 / seconds,
            events: all.events as f32 / seconds,
            connections: self.connections.lock().open.len() as f32,
            read_median: quantile(&all.reads, 0.5),
            read_p99: quantile(&all.reads, 0.99),
            write_median: quantile(&all.writes, 0.5),
            write_p99: quantile(&all.writes, 0.99),
            write_mean: all.writes.mean() as f32,
            ..Second::default()
        }
    }

    fn traces<T>(&self, read: impl Fn(&Trace) -> Option<T>) -> impl Iterator<Item = T> {
        let open: Vec<_> = self.connections.lock().open.values().cloned().collect();
        open.into_iter().filter_map(move |published| read(published.lock().trace.as_ref()?))
    }
}

impl SecondTraffic {
    pub(super) fn add(&mut self, traffic: &UnpublishedTraffic) {
        self.events += traffic.events.len() as u64;
        for run in &traffic.runs {
            let histogram = match run.kind {
                Kind::Read => &mut self.reads,
                Kind::Update => &mut self.writes,
                Kind::Ping => continue,
            };
            // This cannot fail, because the histogram resizes itself.
            let _ = histogram.record_n(run.micros.clamp(1, u32::MAX.into()), run.times as u32);
        }
    }
}

impl Default for SecondTraffic {
    fn default() -> Self {
        #[expect(clippy::expect_used, reason = "up to five digits are valid")]
        let histogram = || Histogram::new(1).expect("a valid number of digits");
        Self { events: 0, reads: histogram(), writes: histogram() }
    }
}
