//! Copies the data of a relay's connections, as far as the injected faults allow.
//!
//! Each direction of a connection has two threads with a queue between them. One reads pieces of
//! data and notes when each is due. The other delivers them.

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Condvar, Mutex, PoisonError, Weak};
use std::thread;
use std::time::{Duration, Instant};

use tokio_rustls::rustls::{self, ClientConfig, ClientConnection, ServerConfig, ServerConnection};

use super::endpoint::Endpoint;
use super::stream_checker::{Findings, StreamChecker};
use crate::lock;

/// The frames in each direction that count as a client's handshake: connect, login, the list of
/// watches, and the first frame after those.
const HANDSHAKE_FRAMES: usize = 4;

/// Direction of the data on a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// From the client, which opened the connection, to the target.
    Forward,
    /// From the target to the client.
    Backward,
}

/// What a relay does with each connection, apart from faults.
#[derive(Clone, Debug, Default)]
pub struct RelayOptions {
    /// Accepts TLS from the client.
    pub client_tls: Option<Arc<ServerConfig>>,
    /// Speaks TLS to the target.
    pub target_tls: Option<Arc<ClientConfig>>,
    /// Whether the target must keep the [rules of the wire](crate::wire).
    pub is_checked: bool,
    /// The number of reads that wait for delivery in each direction before the sender has to wait.
    pub queue_length: usize,
    /// Pauses each connection for one second before a random frame of its handshake, with this
    /// seed.
    pub pause_seed: Option<u64>,
}

/// The state that a relay shares with the threads of its connections.
#[derive(Debug, Default)]
pub(super) struct Link {
    pub(super) options: RelayOptions,
    pub(super) state: Mutex<LinkState>,
    pub(super) changed: Condvar,
    pub(super) findings: Arc<Mutex<Findings>>,
}

#[derive(Debug, Default)]
pub(super) struct LinkState {
    /// Indexed by [`Direction`].
    pub(super) is_blocked: [bool; 2],
    /// Whether new connections are refused.
    pub(super) is_disconnected: bool,
    /// Whether the relay has been dropped.
    pub(super) is_dropped: bool,
    /// A connection stalls at the first larger piece from the client.
    pub(super) forward_bytes_max: Option<usize>,
    /// Time that data takes in each direction.
    pub(super) delay: Duration,
    /// Bytes per second of each connection in each direction.
    pub(super) bandwidth: Option<u32>,
    /// The data of both directions, while it is captured.
    pub(super) capture: Option<Vec<u8>>,
    connections: Vec<Weak<RelayedConnection>>,
}

impl LinkState {
    pub(super) fn connections(&self) -> impl Iterator<Item = Arc<RelayedConnection>> {
        self.connections.iter().filter_map(Weak::upgrade)
    }
}

/// One connection. The arrays are indexed by [`Direction`].
#[derive(Debug)]
pub(super) struct RelayedConnection {
    senders: [Endpoint; 2],
    pub(super) is_stalled: [AtomicBool; 2],
    is_closed: AtomicBool,
    checker: Option<Mutex<StreamChecker>>,
    /// The direction and the number of the frame before which the connection pauses.
    pause: Option<(usize, usize)>,
}

impl RelayedConnection {
    pub(super) fn close(&self) {
        self.is_closed.store(true, Ordering::SeqCst);
        self.senders.iter().for_each(Endpoint::close);
    }
}

/// Data with the time at which it is due. It is empty at the end of the stream.
type Piece = (Instant, Vec<u8>);

impl Link {
    /// Relays the accepted connection with this number to `target`, until both directions end.
    pub(super) fn serve(&self, number: u64, client: TcpStream, target: SocketAddr) -> io::Result<()> {
        self.wait_until(|state| state.is_disconnected || state.is_blocked == [false; 2]);
        let connection = self.connect(number, client, target)?;

        // The target comes first, so that the client's handshake waits while the target is frozen.
        connection.senders.iter().rev().try_for_each(Endpoint::handshake)?;
        thread::scope(|scope| {
            scope.spawn(|| self.copy(&connection, Direction::Backward));
            self.copy(&connection, Direction::Forward);
        });
        Ok(())
    }

    /// Changes the state, and wakes the threads that wait for it.
    pub(super) fn update(&self, change: impl FnOnce(&mut LinkState)) {
        change(&mut lock(&self.state));
        self.changed.notify_all();
    }

    fn connect(
        &self,
        number: u64,
        client: TcpStream,
        target: SocketAddr,
    ) -> io::Result<Arc<RelayedConnection>> {
        if lock(&self.state).is_disconnected {
            return Err(ErrorKind::ConnectionRefused.into());
        }

        let RelayOptions { client_tls, target_tls, is_checked, pause_seed, .. } = self.options.clone();
        let name = format!("{target} to {}", client.peer_addr()?);
        let checker = StreamChecker::new(name, target_tls.is_some(), self.findings.clone());
        let rng = pause_seed.map(|seed| fastrand::Rng::with_seed(seed.wrapping_add(number)));

        let endpoint = |socket, tls: Option<Result<rustls::Connection, rustls::Error>>| {
            Endpoint::new(socket, tls.transpose().map_err(io::Error::other)?)
        };
        let client_tls = client_tls.map(|tls| ServerConnection::new(tls).map(Into::into));
        let target_tls = target_tls.map(|tls| ClientConnection::new(tls, target.ip().into()).map(Into::into));
        let connection = Arc::new(RelayedConnection {
            senders: [endpoint(client, client_tls)?, endpoint(TcpStream::connect(target)?, target_tls)?],
            is_stalled: Default::default(),
            is_closed: AtomicBool::new(false),
            checker: is_checked.then(|| Mutex::new(checker)),
            pause: rng.map(|mut rng| (rng.usize(..2), rng.usize(..HANDSHAKE_FRAMES))),
        });

        // The relay may have been disconnected meanwhile.
        let mut state = lock(&self.state);
        if state.is_disconnected {
            return Err(ErrorKind::ConnectionRefused.into());
        }
        state.connections.retain(|connection| connection.strong_count() > 0);
        state.connections.push(Arc::downgrade(&connection));
        Ok(connection)
    }

    /// Copies one direction until the sender ends it, or the connection fails.
    fn copy(&self, connection: &RelayedConnection, direction: Direction) {
        let (queue, pieces) = sync_channel(self.options.queue_length);
        thread::scope(|scope| {
            scope.spawn(move || self.receive(connection, direction, &queue));

            // A target that accepts no more data may have answered before it closed the connection.
            // The other direction delivers that answer, and then notices the failure itself.
            let delivered = self.deliver(connection, direction, pieces);
            if delivered.is_err() && direction == Direction::Backward {
                connection.close();
            }
        });
    }

    /// Queues data until the sender ends or fails.
    fn receive(&self, connection: &RelayedConnection, direction: Direction, queue: &SyncSender<Piece>) {
        let sender = &connection.senders[direction as usize];
        let paused_frame =
            connection.pause.filter(|pause| pause.0 == direction as usize).map(|pause| pause.1);

        for number in 0.. {
            let piece = if Some(number) <= paused_frame { sender.read_frame() } else { sender.read() };
            let Ok(piece) = piece else { return };
            match (&connection.checker, direction) {
                (Some(checker), Direction::Forward) => lock(checker).sent(&piece),
                (Some(checker), Direction::Backward) => lock(checker).received(&piece),
                (None, _) => {}
            }
            lock(&self.state).capture.iter_mut().for_each(|capture| capture.extend(&piece));

            let pause = Duration::from_secs((Some(number) == paused_frame).into());
            let due = Instant::now() + pause + lock(&self.state).delay;
            let is_last = piece.is_empty();
            if queue.send((due, piece)).is_err() || is_last {
                return;
            }
        }
    }

    /// Delivers each piece when it is due and no fault holds it back. Fails if the receiver does.
    fn deliver(
        &self,
        connection: &RelayedConnection,
        direction: Direction,
        pieces: Receiver<Piece>,
    ) -> io::Result<()> {
        let side = direction as usize;
        let receiver = &connection.senders[1 - side];
        let wait_for_passage = |bytes: usize| {
            self.wait_until(|state| {
                let is_held = state.is_blocked[side] || connection.is_stalled[side].load(Ordering::SeqCst);
                let is_too_large =
                    direction == Direction::Forward && state.forward_bytes_max.is_some_and(|max| bytes > max);
                !(is_held || is_too_large) || connection.is_closed.load(Ordering::SeqCst)
            });
        };

        for (due, piece) in pieces {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            let bandwidth = lock(&self.state).bandwidth;
            thread::sleep(
                bandwidth.map_or(Duration::ZERO, |rate| Duration::from_secs(piece.len() as u64) / rate),
            );

            wait_for_passage(piece.len());
            if piece.is_empty() {
                return receiver.close_write();
            }
            receiver.write(&piece)?;
        }

        // The sender has failed. A blocked receiver must not notice that either.
        wait_for_passage(0);
        connection.close();
        Ok(())
    }

    fn wait_until(&self, is_met: impl Fn(&LinkState) -> bool) {
        let state = self.changed.wait_while(lock(&self.state), |state| !is_met(state));
        drop(state.unwrap_or_else(PoisonError::into_inner));
    }
}
