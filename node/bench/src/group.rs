//! Lets many sessions send the same request, and waits for all of them.

use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use proto::Op;
use rustix::event::epoll::{self, EventData, EventFlags};
use rustix::time::Timespec;

use crate::client::{Client, read_buffer};
use crate::measurements::Measurements;
use crate::mix::SampleKind;
use crate::open;
use crate::servers::Servers;

/// Time within which all clients must receive their reply or event.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Clients that act together.
#[derive(Debug)]
pub struct ClientGroup {
    clients: Vec<Client>,
    read_buffer: Box<[u8]>,
    epoll: OwnedFd,
    /// Only its error codes are used.
    replies: Measurements,
}

impl ClientGroup {
    /// Opens `count` sessions, `threads` at a time, and spreads them over the servers.
    ///
    /// # Errors
    /// If a session cannot be opened.
    pub fn open(servers: &Servers, count: u32, threads: u32) -> io::Result<Self> {
        let clients = open::clients(servers, count, threads, 0)?;
        let epoll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
        for (index, client) in clients.iter().enumerate() {
            epoll::add(&epoll, client.socket(), EventData::new_u64(index as u64), EventFlags::IN)?;
        }
        Ok(Self { clients, read_buffer: read_buffer(), epoll, replies: Measurements::new(Instant::now()) })
    }

    /// Sends a request from each client, and waits for all replies. The request must be small
    /// enough for the socket's buffer.
    ///
    /// # Errors
    /// If a connection breaks, or a reply has an error code.
    pub fn call(&mut self, request: &Op) -> io::Result<()> {
        let now = Instant::now();
        for client in &mut self.clients {
            client.queue(SampleKind::Get, request, now);
            client.send(now)?;
        }
        self.receive_from_each("reply", |replies, _| replies)?;

        match self.replies.errors_by_code.pop_first() {
            Some((code, count)) => Err(io::Error::other(format!("error code {code}: {count} replies"))),
            None => Ok(()),
        }
    }

    /// Waits until each client has received a watch event. Calls `on_event` for each.
    pub(crate) fn wait_for_events(&mut self, mut on_event: impl FnMut()) -> io::Result<()> {
        self.receive_from_each("watch event", |_, events| {
            (0..events).for_each(|_| on_event());
            events
        })
    }

    /// Closes all sessions at the same time, and waits until the servers have confirmed that.
    ///
    /// # Errors
    /// If a server does not confirm it.
    pub fn close(self) -> io::Result<()> {
        let connections = Vec::from_iter(self.clients.into_iter().map(Client::request_close));
        connections.into_iter().try_for_each(|connection| connection.wait_until_closed().map(drop))
    }

    /// Receives until one message for each client has been counted. `count` gets the numbers of
    /// replies and events of each read.
    fn receive_from_each(&mut self, what: &str, mut count: impl FnMut(u64, u64) -> u64) -> io::Result<()> {
        let end = Instant::now() + TIMEOUT;
        let mut ready = Vec::with_capacity(self.clients.len());
        let mut counted = 0;

        while counted < self.clients.len() as u64 {
            if Instant::now() >= end {
                return Err(io::Error::new(
                    ErrorKind::TimedOut,
                    format!("not all clients received a {what}"),
                ));
            }

            ready.clear();
            let timeout = Timespec { tv_sec: 1, tv_nsec: 0 };
            epoll::wait(&self.epoll, rustix::buffer::spare_capacity(&mut ready), Some(&timeout))?;
            for event in &ready {
                let data = event.data;
                let client = &mut self.clients[data.u64() as usize];
                let (replies, events) = client.receive(&mut self.read_buffer, &mut self.replies)?;
                counted += count(replies, events);
            }
        }
        Ok(())
    }
}
