//! Measures how fast one change reaches many watchers.
//!
//! The measurement repeats these steps until its time is up:
//!
//! 1. Every watcher reads the same znode, and sets a watch on it.
//! 2. One writer changes that znode.
//! 3. Each watcher receives an event, whose latency is measured from the start of the write.

use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use proto::{Op, Version};
use rustix::event::epoll::{self, EventData, EventFlags};
use rustix::time::Timespec;

use crate::client::{Client, ClientSettings, read_buffer};
use crate::measurements::Measurements;
use crate::mix::SampleKind;
use crate::open;
use crate::options::BenchOptions;

/// Time within which all watchers must receive the event.
const EVENT_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs the measurement. Counts the events in `done`, for a progress display.
pub(crate) fn run(
    servers: &[SocketAddr],
    options: &BenchOptions,
    settings: &ClientSettings,
    done: &AtomicU64,
) -> io::Result<Measurements> {
    let watchers = open::clients(servers, options.connections(), options.threads, settings.seed)?;
    let mut watchers = ClientGroup::new(watchers)?;
    let mut writer = ClientGroup::new(vec![Client::open(options.connections(), servers[0], settings.seed)?])?;
    let path = settings.znodes.znode(0);
    let read = Op::get_data(&path, true);
    let write = Op::set_data(&path, &settings.data, Version::ANY.get());
    let watcher_count = u64::from(options.connections());

    let start = Instant::now() + options.warmup;
    let mut measurements = Measurements::new(start);
    // Receives the replies to the reads and writes, whose latencies are not part of the result.
    let mut unreported = Measurements::new(start);
    while Instant::now() < start + options.seconds {
        watchers.send(SampleKind::Get, &read)?;
        watchers.wait(&mut unreported, |replies, _| replies == watcher_count, |_| {})?;

        let sent_at = Instant::now();
        writer.send(SampleKind::Set, &write)?;
        let on_events = |count| {
            done.fetch_add(count, Ordering::Relaxed);
            for _ in 0..count {
                measurements.record_reply(SampleKind::WatchEvent, sent_at, Instant::now(), 0);
            }
        };
        watchers.wait(&mut unreported, |_, events| events == watcher_count, on_events)?;
        measurements.record_reply(SampleKind::LastWatchEvent, sent_at, Instant::now(), 0);
        writer.wait(&mut unreported, |replies, _| replies == 1, |_| {})?;
    }

    measurements.events = unreported.events;
    watchers.close();
    writer.close();
    Ok(measurements)
}

/// Clients that act together.
struct ClientGroup {
    clients: Vec<Client>,
    read_buffer: Box<[u8]>,
    epoll: OwnedFd,
}

impl ClientGroup {
    fn new(clients: Vec<Client>) -> io::Result<Self> {
        let epoll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
        for (index, client) in clients.iter().enumerate() {
            epoll::add(&epoll, client.stream(), EventData::new_u64(index as u64), EventFlags::IN)?;
        }
        Ok(Self { clients, read_buffer: read_buffer(), epoll })
    }

    /// Sends the same request from all clients.
    fn send(&mut self, kind: SampleKind, request: &Op) -> io::Result<()> {
        let now = Instant::now();
        self.clients.iter_mut().try_for_each(|client| {
            client.queue(kind, request, now);
            client.send(now)
        })
    }

    /// Receives until `is_complete(replies, events)` returns true. Calls `on_events` with the
    /// number of new events after each read that had any.
    fn wait(
        &mut self,
        measurements: &mut Measurements,
        is_complete: impl Fn(u64, u64) -> bool,
        mut on_events: impl FnMut(u64),
    ) -> io::Result<()> {
        let end = Instant::now() + EVENT_TIMEOUT;
        let mut replies = 0;
        let mut events = 0;
        let mut ready = Vec::with_capacity(self.clients.len());

        while !is_complete(replies, events) {
            if Instant::now() >= end {
                return Err(io::Error::new(
                    io::ErrorKind::TimedOut,
                    "not all clients received the watch event",
                ));
            }

            ready.clear();
            let timeout = Timespec { tv_sec: 1, tv_nsec: 0 };
            epoll::wait(&self.epoll, rustix::buffer::spare_capacity(&mut ready), Some(&timeout))?;
            for event in &ready {
                let data = event.data;
                let Some(client) =
                    usize::try_from(data.u64()).ok().and_then(|index| self.clients.get_mut(index))
                else {
                    continue;
                };

                let (new_replies, new_events) = client.receive(&mut self.read_buffer, measurements)?;
                replies += new_replies;
                events += new_events;
                measurements.events += new_events;
                if new_events > 0 {
                    on_events(new_events);
                }
            }
        }
        Ok(())
    }

    fn close(self) {
        self.clients.into_iter().for_each(Client::close);
    }
}
