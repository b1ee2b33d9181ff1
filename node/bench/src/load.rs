//! Sends a mix of requests over many connections.
//!
//! By default the load is a closed loop: each connection keeps a fixed number of requests in
//! flight. With a fixed rate it is an open loop: requests fall due on a schedule, and latency is
//! measured from that time, so that a slow server cannot hide its delay by holding back the load.
//!
//! The connections are divided among a few threads. Each thread runs a [`Driver`], an epoll loop
//! that reads replies, sends the requests that are due, and reconnects after a failure.

use std::io;
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use rustix::event::epoll::{self, EventData, EventFlags};
use rustix::time::Timespec;

use crate::client::{Client, ClientSettings, read_buffer};
use crate::measurements::Measurements;
use crate::open;
use crate::options::{BenchOptions, Workload};
use crate::progress::Progress;
use crate::servers::Servers;

/// Limit on the requests in flight per connection at a fixed rate. Once the server is this far
/// behind, further requests are not sent, and count as unanswered.
const REQUESTS_IN_FLIGHT_MAX: usize = 20_000;

/// Interval between attempts to reconnect.
const RECONNECT_INTERVAL: Duration = Duration::from_millis(100);

/// Time to wait for replies after the measurement.
const LAST_REPLIES_TIMEOUT: Duration = Duration::from_secs(10);

/// Longest time between two checks of the clock.
const POLL_TIMEOUT_MAX: Duration = Duration::from_millis(200);

/// The result of a load.
#[derive(Debug)]
pub(crate) struct LoadResult {
    pub(crate) measurements: Measurements,
    /// Paths that the clients have created and not deleted.
    pub(crate) left_paths: Vec<String>,
}

/// The parameters of a load.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LoadParameters {
    pub(crate) connections: u32,
    /// Requests in flight on each connection, in a closed loop.
    pub(crate) depth: u32,
    /// Requests per second on each connection; `None` for a closed loop.
    pub(crate) rate: Option<f64>,
    pub(crate) warmup: Duration,
    /// The duration of the measurement, which follows the warmup.
    pub(crate) seconds: Duration,
    pub(crate) threads: u32,
}

impl LoadParameters {
    /// Takes the parameters from the options, but overrides the number of connections.
    pub(crate) fn of(options: &BenchOptions, connections: u32) -> Self {
        Self {
            connections,
            depth: if options.workload == Workload::Idle { 0 } else { options.depth },
            rate: options.rate.map(|rate| rate / f64::from(connections)),
            warmup: options.warmup,
            seconds: options.seconds,
            threads: options.threads.min(connections),
        }
    }
}

/// Runs the load.
pub(crate) fn run(
    servers: &Servers,
    parameters: LoadParameters,
    settings: &ClientSettings,
    progress: &Progress,
) -> io::Result<LoadResult> {
    let mut groups: Vec<Vec<Client>> = (0..parameters.threads).map(|_| Vec::new()).collect();
    for client in open::clients(servers, parameters.connections, parameters.threads, settings.seed)? {
        groups[(client.number() % parameters.threads) as usize].push(client);
    }

    let start = progress.start_after(parameters.warmup);
    let drive = |clients| Driver::new(servers, parameters, settings, clients, start)?.run(progress);
    let outcomes: Vec<io::Result<LoadResult>> = std::thread::scope(|scope| {
        let threads: Vec<_> = groups.into_iter().map(|clients| scope.spawn(move || drive(clients))).collect();
        threads
            .into_iter()
            .map(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    });

    let mut all: Option<LoadResult> = None;
    for outcome in outcomes {
        let outcome = outcome?;
        match &mut all {
            None => all = Some(outcome),
            Some(all) => {
                all.measurements.add(&outcome.measurements);
                all.left_paths.extend(outcome.left_paths);
            }
        }
    }
    all.ok_or_else(|| io::Error::other("the number of connections is 0"))
}

/// One thread and its connections.
struct Driver<'a> {
    servers: &'a Servers,
    parameters: LoadParameters,
    settings: &'a ClientSettings,
    epoll: OwnedFd,
    slots: Vec<Slot>,
    read_buffer: Box<[u8]>,
    measurements: Measurements,
    /// When the measurement ends.
    end: Instant,
}

/// A connection and its schedule. The slot remains while the connection is broken.
struct Slot {
    client: Client,
    /// When the next request is due at a fixed rate.
    due: Instant,
    /// When the connection failed, or the last attempt to reconnect.
    broken_since: Option<Instant>,
    /// Whether epoll also waits for the socket to become writable.
    waits_to_send: bool,
    /// Number of reconnects. Each goes to the next server.
    reconnects: u32,
}

impl<'a> Driver<'a> {
    fn new(
        servers: &'a Servers,
        parameters: LoadParameters,
        settings: &'a ClientSettings,
        clients: Vec<Client>,
        start: Instant,
    ) -> io::Result<Self> {
        let epoll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
        let now = Instant::now();
        let count = clients.len().max(1) as f64;
        let mut slots = Vec::new();
        for (index, client) in clients.into_iter().enumerate() {
            epoll::add(&epoll, client.socket(), EventData::new_u64(index as u64), EventFlags::IN)?;
            // Spread the first requests over one interval.
            let due = now
                + parameters.rate.map_or(Duration::ZERO, |rate| interval(rate).mul_f64(index as f64 / count));
            slots.push(Slot { client, due, broken_since: None, waits_to_send: false, reconnects: 0 });
        }

        Ok(Self {
            servers,
            parameters,
            settings,
            epoll,
            slots,
            read_buffer: read_buffer(),
            measurements: Measurements::new(start),
            end: start + parameters.seconds,
        })
    }

    fn run(mut self, progress: &Progress) -> io::Result<LoadResult> {
        let mut events = Vec::with_capacity(self.slots.len().max(1));
        self.handle_all(progress);
        let mut checked_at = Instant::now();

        loop {
            let now = Instant::now();
            if self.is_finished(now) {
                break;
            }

            events.clear();
            let timeout = Timespec { tv_sec: 0, tv_nsec: i64::from(self.poll_timeout(now).subsec_nanos()) };
            match epoll::wait(&self.epoll, rustix::buffer::spare_capacity(&mut events), Some(&timeout)) {
                Ok(_) | Err(rustix::io::Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
            for event in &events {
                let data = event.data;
                let is_readable = true;
                self.handle(usize::try_from(data.u64()).unwrap_or_default(), progress, is_readable);
            }

            // A broken connection produces no events, and on a busy thread the wait may never time
            // out. So all slots are also polled periodically.
            let should_poll_all = self.parameters.rate.is_some()
                || events.is_empty()
                || checked_at.elapsed() >= RECONNECT_INTERVAL;
            if should_poll_all {
                self.handle_all(progress);
                checked_at = Instant::now();
            }
        }

        let left_paths =
            self.slots.iter().flat_map(|slot| slot.client.created_paths(&self.settings.znodes)).collect();
        for slot in &self.slots {
            self.measurements.unanswered +=
                slot.client.in_flight_count() as u64 + slot.unsent(self.parameters, self.end);
        }
        self.slots.into_iter().for_each(|slot| drop(slot.client.request_close()));
        Ok(LoadResult { measurements: self.measurements, left_paths })
    }

    /// Whether the measurement has ended, and its last replies have arrived or timed out.
    fn is_finished(&self, now: Instant) -> bool {
        let has_pending_requests = |slot: &Slot| {
            let is_behind = self.parameters.rate.is_some() && slot.due < self.end;
            !slot.is_broken() && (is_behind || slot.client.in_flight_count() > 0)
        };
        let is_pending = self.slots.iter().any(has_pending_requests);
        now >= self.end && (!is_pending || now >= self.end + LAST_REPLIES_TIMEOUT)
    }

    /// Returns the timeout for the next wait for events.
    fn poll_timeout(&self, now: Instant) -> Duration {
        if self.parameters.rate.is_none() {
            return POLL_TIMEOUT_MAX;
        }

        let due = self.slots.iter().map(|slot| slot.due).min();
        due.map_or(POLL_TIMEOUT_MAX, |due| due.saturating_duration_since(now).min(POLL_TIMEOUT_MAX))
    }

    /// Lets every slot reconnect and send, without reading from its socket.
    fn handle_all(&mut self, progress: &Progress) {
        let is_readable = false;
        for index in 0..self.slots.len() {
            self.handle(index, progress, is_readable);
        }
    }

    /// Does the work of one slot: reconnects if necessary, receives and sends, and then updates its
    /// registration with epoll.
    fn handle(&mut self, index: usize, progress: &Progress, is_readable: bool) {
        if self.slots.get(index).is_some_and(Slot::is_broken) {
            self.reconnect(index);
        }
        if self.slots.get(index).is_none_or(Slot::is_broken) {
            return;
        }

        let result = self.receive_and_send(index, progress, is_readable);

        let slot = &mut self.slots[index];
        let has_unsent_bytes = slot.client.has_unsent_bytes();
        if result.is_err() {
            let _deleted = epoll::delete(&self.epoll, slot.client.socket());
            self.measurements.broken_connections += 1;
            self.measurements.unanswered += slot.client.abandon_requests() as u64;
            slot.broken_since = Some(Instant::now());
        } else if has_unsent_bytes != slot.waits_to_send {
            slot.waits_to_send = has_unsent_bytes;
            let flags = if has_unsent_bytes { EventFlags::IN | EventFlags::OUT } else { EventFlags::IN };
            let _modified =
                epoll::modify(&self.epoll, slot.client.socket(), EventData::new_u64(index as u64), flags);
        }
    }

    /// Reads the replies of a slot if its socket is readable, and sends the requests that are due.
    fn receive_and_send(&mut self, index: usize, progress: &Progress, is_readable: bool) -> io::Result<()> {
        let slot = &mut self.slots[index];
        if is_readable {
            let (replies, events) = slot.client.receive(&mut self.read_buffer, &mut self.measurements)?;
            self.measurements.events += events;
            progress.add(replies);
        }

        let now = Instant::now();
        // At a fixed rate, requests that were due before the end are sent even after it.
        if now < self.end || self.parameters.rate.is_some() {
            slot.queue_due_requests(self.parameters, self.settings, now.min(self.end));
        }
        slot.client.send(now)
    }

    /// Reconnects to the next server, once [`RECONNECT_INTERVAL`] has passed.
    fn reconnect(&mut self, index: usize) {
        let Some(slot) = self.slots.get_mut(index) else { return };
        let now = Instant::now();
        let is_time =
            slot.broken_since.is_some_and(|since| now.saturating_duration_since(since) >= RECONNECT_INTERVAL);
        if !is_time || now >= self.end {
            return;
        }

        slot.reconnects += 1;
        let number = slot.client.number() + slot.reconnects;
        let opened = self.servers.open(number).and_then(|connection| {
            slot.client.reconnect(connection)?;
            let data = EventData::new_u64(index as u64);
            Ok(epoll::add(&self.epoll, slot.client.socket(), data, EventFlags::IN)?)
        });
        slot.broken_since = opened.is_err().then_some(now);
        slot.waits_to_send = false;
    }
}

impl Slot {
    fn is_broken(&self) -> bool {
        self.broken_since.is_some()
    }

    /// Returns the number of requests that were due before `end` at a fixed rate and never sent,
    /// because the server was too far behind or the connection was broken.
    fn unsent(&self, parameters: LoadParameters, end: Instant) -> u64 {
        let Some(rate) = parameters.rate else { return 0 };
        (end.saturating_duration_since(self.due).as_secs_f64() * rate) as u64
    }

    /// Encodes the requests that are due now.
    fn queue_due_requests(&mut self, parameters: LoadParameters, settings: &ClientSettings, now: Instant) {
        match parameters.rate {
            None => {
                while self.client.in_flight_count() < parameters.depth as usize {
                    self.client.queue_next(settings, now);
                }
            }
            Some(rate) => {
                while self.due <= now && self.client.in_flight_count() < REQUESTS_IN_FLIGHT_MAX {
                    self.client.queue_next(settings, self.due);
                    self.due += interval(rate);
                }
            }
        }
    }
}

fn interval(rate: f64) -> Duration {
    Duration::from_secs_f64(1.0 / rate.max(1e-3))
}
