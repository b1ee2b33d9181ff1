//! Replicates and fsyncs the writes of the [floor](super), on one thread for each member.
//!
//! The floor is a mock ensemble that does only the I/O of a replicated store. A write takes these
//! steps:
//!
//! 1. A follower sends it to the leader ([`FORWARD`]).
//! 2. The leader sends all waiting writes as one [`ENTRY`], and fsyncs it.
//! 3. Each follower fsyncs the entry, and replies with an [`ACK`].
//! 4. At the first of these, the leader sends a [`COMMIT`]. Each member then answers its own
//!    clients.
//!
//! The leader has one entry in flight. An entry is a sequence of frames, each with the member and
//! the connection of a request, and the request itself.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::FileExt as _;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use proto::jute::frame;
use rustix::event::epoll::{self, EventData, EventFlags};
use rustix::time::Timespec;

use super::clients::Clients;

/// The log is preallocated and reused, so that an fsync changes no metadata.
const LOG_BYTES: usize = 16 << 20;

/// The first byte of a message between members.
const FORWARD: u8 = 0;
const ENTRY: u8 = 1;
const ACK: u8 = 2;
const COMMIT: u8 = 3;

/// The number of the listener in epoll events. The peers have lower numbers, and clients higher
/// ones.
const LISTENER: u64 = 2;

/// A blocking socket with its buffers.
pub(super) struct Socket {
    stream: TcpStream,
    received: BytesMut,
    pub(super) out: BytesMut,
}

impl Socket {
    pub(super) fn new(stream: TcpStream) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        Ok(Self { stream, received: BytesMut::new(), out: BytesMut::new() })
    }

    /// Reads once. Call it when the socket is readable.
    pub(super) fn receive(&mut self, chunk: &mut [u8]) -> io::Result<()> {
        let count = self.stream.read(chunk)?;
        self.received.extend_from_slice(&chunk[..count]);
        if count == 0 { Err(ErrorKind::UnexpectedEof.into()) } else { Ok(()) }
    }

    pub(super) fn next_frame(&mut self) -> Option<Bytes> {
        frame::take(&mut self.received, LOG_BYTES).ok().flatten()
    }

    pub(super) fn send(&mut self) -> io::Result<()> {
        self.stream.write_all(&self.out)?;
        self.out.clear();
        Ok(())
    }

    fn queue(&mut self, kind: u8, body: &[u8]) {
        frame::put(&mut self.out, |out| {
            out.put_u8(kind);
            out.put_slice(body);
        });
    }
}

/// A leader or a follower.
pub(super) struct Member {
    id: u8,
    is_leader: bool,
    epoll: OwnedFd,
    listener: TcpListener,
    peers: Vec<Socket>,
    clients: Clients,
    /// The number of the newest client connection.
    last_client: u64,
    /// Requests that are neither forwarded nor in an entry.
    proposals: BytesMut,
    uncommitted: VecDeque<Bytes>,
    /// Number of entries so far.
    entries: u64,
    /// Entries that are not yet written to the log.
    unsynced: Vec<u8>,
    log: File,
    log_position: usize,
    syncs: i64,
}

impl Member {
    pub(super) fn leader(id: u8, followers: [TcpStream; 2]) -> io::Result<Self> {
        Self::new(id, true, followers.into())
    }

    pub(super) fn follower(id: u8, leader: TcpStream) -> io::Result<Self> {
        Self::new(id, false, vec![leader])
    }

    fn new(id: u8, is_leader: bool, peers: Vec<TcpStream>) -> io::Result<Self> {
        let epoll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        register(&epoll, &listener, LISTENER)?;
        (0..).zip(&peers).try_for_each(|(number, peer)| register(&epoll, peer, number))?;

        let log = tempfile::tempfile_in(harness::scratch_directory())?;
        // Page by page: after a large write, the kernel would flush large blocks of the page cache.
        (0..LOG_BYTES as u64).step_by(4_096).try_for_each(|at| log.write_all_at(&[0; 4_096], at))?;
        log.sync_all()?;

        Ok(Self {
            id,
            is_leader,
            epoll,
            listener,
            peers: peers.into_iter().map(Socket::new).collect::<io::Result<_>>()?,
            clients: Clients::default(),
            last_client: LISTENER,
            proposals: BytesMut::new(),
            uncommitted: VecDeque::new(),
            entries: 0,
            unsynced: Vec::new(),
            log,
            log_position: 0,
            syncs: 0,
        })
    }

    pub(super) fn address(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// Serves until `stop` is set. Returns the number of fsyncs.
    pub(super) fn run(mut self, stop: &AtomicBool) -> io::Result<i64> {
        let mut events = Vec::with_capacity(1_024);
        let mut chunk = vec![0; 256 << 10];
        while !stop.load(Ordering::SeqCst) {
            events.clear();
            let timeout = Timespec { tv_sec: 0, tv_nsec: 50_000_000 };
            match epoll::wait(&self.epoll, rustix::buffer::spare_capacity(&mut events), Some(&timeout)) {
                Ok(_) | Err(rustix::io::Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }

            let mut sources = events.iter().map(|event| event.data);
            let served = sources.try_for_each(|source| self.receive(source.u64(), &mut chunk));
            let served = served.and_then(|()| self.finish_pass());
            // A peer that has stopped first has closed its connection.
            if !stop.load(Ordering::SeqCst) {
                served?;
            }
        }
        Ok(self.syncs)
    }

    fn receive(&mut self, source: u64, chunk: &mut [u8]) -> io::Result<()> {
        match source {
            ..LISTENER => self.receive_from_peer(source as usize, chunk),
            LISTENER => {
                let (stream, _) = self.listener.accept()?;
                self.last_client += 1;
                register(&self.epoll, &stream, self.last_client)?;
                self.clients.add(self.last_client, stream)
            }
            _ => {
                self.clients.receive(source, chunk, |request| {
                    frame::put(&mut self.proposals, |out| {
                        out.put_u8(self.id);
                        out.put_u64(source);
                        out.put_slice(request);
                    });
                });
                Ok(())
            }
        }
    }

    fn receive_from_peer(&mut self, peer: usize, chunk: &mut [u8]) -> io::Result<()> {
        self.peers[peer].receive(chunk)?;
        while let Some(mut message) = self.peers[peer].next_frame() {
            match message.get_u8() {
                FORWARD => self.proposals.put(message),
                ENTRY => self.append(message),
                // The leader has fsynced the entry too, so the first follower makes a majority.
                ACK if message.get_u64() == self.entries && !self.uncommitted.is_empty() => {
                    self.peers.iter_mut().for_each(|peer| peer.queue(COMMIT, &[]));
                    self.commit();
                }
                COMMIT => self.commit(),
                _ => {}
            }
        }
        Ok(())
    }

    fn append(&mut self, entry: Bytes) {
        self.unsynced.extend_from_slice(&entry);
        self.uncommitted.push_back(entry);
        self.entries += 1;
    }

    fn commit(&mut self) {
        let mut entry = self.uncommitted.pop_front().unwrap_or_default();
        self.clients.fire_watches();
        while entry.has_remaining() {
            let length = entry.get_u32() as usize;
            let mut request = entry.split_to(length);
            if request.get_u8() == self.id {
                self.clients.committed(request.get_u64());
            }
        }
    }

    /// Sends what this pass of the loop has queued, and then fsyncs, so that the other members work
    /// in the meantime.
    fn finish_pass(&mut self) -> io::Result<()> {
        let may_propose = !self.is_leader || self.uncommitted.is_empty();
        if !self.proposals.is_empty() && may_propose {
            let proposals = self.proposals.split().freeze();
            let kind = if self.is_leader { ENTRY } else { FORWARD };
            self.peers.iter_mut().for_each(|peer| peer.queue(kind, &proposals));
            if self.is_leader {
                self.append(proposals);
            }
        }

        self.peers.iter_mut().try_for_each(Socket::send)?;
        self.clients.send();

        if self.unsynced.is_empty() {
            return Ok(());
        }

        self.sync()?;
        if !self.is_leader {
            self.peers[0].queue(ACK, &self.entries.to_be_bytes());
            self.peers[0].send()?;
        }
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        if self.log_position + self.unsynced.len() > LOG_BYTES {
            self.log_position = 0;
        }

        self.log.write_all_at(&self.unsynced, self.log_position as u64)?;
        self.log_position += self.unsynced.len();
        self.unsynced.clear();
        self.syncs += 1;
        self.log.sync_data()
    }
}

fn register(epoll: &OwnedFd, socket: impl AsFd, number: u64) -> io::Result<()> {
    Ok(epoll::add(epoll, socket, EventData::new_u64(number), EventFlags::IN)?)
}
