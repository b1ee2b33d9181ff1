//! Relays TCP connections between two members, so that a test can interrupt or delay them.
//!
//! A blocked relay holds data back and delivers it later. Neither end notices, as with a network
//! that drops all packets for a while. A disconnected relay loses the data in flight, and both ends
//! notice at once. A delayed relay adds latency, but does not limit the throughput.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

/// The most pieces of data (one for each read) that a relay holds for each direction of a
/// connection. The sender waits when there are more.
const PIECES_MAX: usize = 4_096;

/// Accepts connections and forwards data in both directions until it is dropped.
#[derive(Debug)]
pub struct Relay {
    address: SocketAddr,
    link: Arc<Link>,
}

/// The state that the relay shares with the threads of its connections.
#[derive(Debug, Default)]
struct Link {
    state: Mutex<LinkState>,
    changed: Condvar,
}

/// Direction of the data on a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// From the dialling member.
    Forward,
    /// To the dialling member.
    Backward,
}

#[derive(Debug, Default)]
struct LinkState {
    is_forward_blocked: bool,
    is_backward_blocked: bool,
    /// Whether connections are refused until the relay is restored.
    is_disconnected: bool,
    /// Whether the relay has been dropped.
    is_closed: bool,
    /// A connection stalls at the first larger piece from the dialling member.
    forward_bytes_max: Option<usize>,
    /// Time that data takes in each direction.
    delay: Duration,
    /// Bytes per second of each connection in each direction.
    bandwidth: Option<u32>,
    /// All data since [`Relay::start_capture`].
    capture: Option<Vec<u8>>,
    /// Both sockets of each connection.
    sockets: Vec<TcpStream>,
}

impl Relay {
    /// Listens on a port of its own and forwards connections to `target`.
    ///
    /// # Errors
    /// If no port is available.
    pub fn to(target: SocketAddr) -> io::Result<Self> {
        // Any port will do. The relay listens on it all the time, so the kernel never assigns it to
        // an outgoing connection.
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let address = listener.local_addr()?;

        let link = Arc::<Link>::default();
        let shared = link.clone();
        thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                if shared.is_closed() {
                    return;
                }
                let link = shared.clone();
                // Use a thread for each connection: opening one waits while the relay is blocked.
                thread::spawn(move || link.connect(&stream, target));
            }
        });

        Ok(Self { address, link })
    }

    /// Address to connect to.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Blocks both directions.
    pub fn block(&self) {
        self.link.update(|state| {
            state.is_forward_blocked = true;
            state.is_backward_blocked = true;
        });
    }

    /// Blocks one direction; data in the other direction is still delivered. New connections wait
    /// until both directions are open.
    pub fn block_direction(&self, direction: Direction) {
        self.link.update(|state| match direction {
            Direction::Forward => state.is_forward_blocked = true,
            Direction::Backward => state.is_backward_blocked = true,
        });
    }

    /// Delivers the data that was held back in one direction, and opens that direction.
    pub fn unblock_direction(&self, direction: Direction) {
        self.link.update(|state| match direction {
            Direction::Forward => state.is_forward_blocked = false,
            Direction::Backward => state.is_backward_blocked = false,
        });
    }

    /// Stalls each connection when the dialling member sends more than `bytes_max` at once, as a
    /// path with a wrong MTU does. Connections with only small messages are not affected.
    pub fn stall_large_messages(&self, bytes_max: usize) {
        self.link.update(|state| state.forward_bytes_max = Some(bytes_max));
    }

    /// Delays data in both directions, each time by half of `round_trip`. Connections still open at
    /// once.
    pub fn set_round_trip(&self, round_trip: Duration) {
        self.link.update(|state| state.delay = round_trip / 2);
    }

    /// Limits each connection to this many bytes per second in each direction.
    pub fn limit_bandwidth(&self, bytes_per_second: u32) {
        self.link.update(|state| state.bandwidth = Some(bytes_per_second));
    }

    /// Keeps a copy of all data from now on.
    pub fn start_capture(&self) {
        self.link.lock().capture = Some(Vec::new());
    }

    /// Ends the capture, and returns the data of both directions.
    pub fn take_capture(&self) -> Vec<u8> {
        self.link.lock().capture.take().unwrap_or_default()
    }

    /// Closes all connections and refuses new ones.
    pub fn disconnect(&self) {
        self.link.update(|state| {
            state.is_disconnected = true;
            state.close_sockets();
        });
    }

    /// Closes all connections, like a proxy that reloads.
    pub fn reset(&self) {
        self.link.update(LinkState::close_sockets);
    }

    /// Delivers the data that was held back, and accepts connections again.
    pub fn restore(&self) {
        self.link.update(|state| {
            state.is_forward_blocked = false;
            state.is_backward_blocked = false;
            state.is_disconnected = false;
            state.forward_bytes_max = None;
        });
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.link.update(|state| {
            state.is_closed = true;
            state.close_sockets();
        });
        // Wakes the thread that accepts connections.
        let _woken = TcpStream::connect(self.address);
    }
}

impl LinkState {
    fn close_sockets(&mut self) {
        for end in self.sockets.drain(..) {
            let _closed = end.shutdown(Shutdown::Both);
        }
    }
}

impl Link {
    /// Connects an accepted connection to `target`. Closes it if that fails.
    fn connect(self: Arc<Self>, client: &TcpStream, target: SocketAddr) {
        if !self.wait_until(|state| !state.is_forward_blocked && !state.is_backward_blocked) {
            return;
        }

        let Ok(server) = TcpStream::connect(target) else { return };
        let ends = || {
            for end in [client, &server] {
                end.set_nodelay(true)?;
            }
            io::Result::Ok((client.try_clone()?, server.try_clone()?))
        };
        let (Ok((client_copy, server_copy)), Ok((client_end, server_end))) = (ends(), ends()) else { return };

        {
            let mut state = self.lock();
            if state.is_disconnected || state.is_closed {
                return;
            }
            state.sockets.extend([client_end, server_end]);
        }

        let link = self.clone();
        let back = thread::spawn(move || link.copy(&server_copy, &client_copy, Direction::Backward));
        self.copy(client, &server, Direction::Forward);
        let _ended = back.join();
    }

    /// Copies data in one direction until the sender ends, then closes that direction for the
    /// receiver.
    fn copy(&self, from: &TcpStream, to: &TcpStream, direction: Direction) {
        let (pieces, delayed) = sync_channel(PIECES_MAX);
        thread::scope(|scope| {
            scope.spawn(move || self.receive(from, &pieces));
            let has_ended = self.deliver(delayed, to, direction);
            if !has_ended {
                for end in [from, to] {
                    let _closed = end.shutdown(Shutdown::Both);
                }
            }
        });
    }

    /// Queues data until the sender ends, which an empty piece reports, or the connection fails.
    fn receive(&self, mut from: &TcpStream, pieces: &SyncSender<(Instant, Vec<u8>)>) {
        let mut buffer = [0; 64 << 10];
        loop {
            match from.read(&mut buffer) {
                Ok(count) => {
                    if let Some(capture) = &mut self.lock().capture {
                        capture.extend(&buffer[..count]);
                    }
                    let due = Instant::now() + self.lock().delay;
                    if pieces.send((due, buffer[..count].to_vec())).is_err() || count == 0 {
                        return;
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => return,
            }
        }
    }

    /// Delivers each piece when it is due and the direction is open. Returns whether the sender has
    /// ended; otherwise the connection has failed.
    fn deliver(
        &self,
        pieces: Receiver<(Instant, Vec<u8>)>,
        mut to: &TcpStream,
        direction: Direction,
    ) -> bool {
        let is_open = |state: &LinkState| match direction {
            Direction::Forward => !state.is_forward_blocked,
            Direction::Backward => !state.is_backward_blocked,
        };

        for (due, piece) in pieces {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            let bandwidth = self.lock().bandwidth;
            thread::sleep(
                bandwidth.map_or(Duration::ZERO, |rate| Duration::from_secs(piece.len() as u64) / rate),
            );

            let fits = |state: &LinkState| {
                direction == Direction::Backward
                    || state.forward_bytes_max.is_none_or(|max| piece.len() <= max)
            };
            if !self.wait_until(|state| is_open(state) && fits(state)) {
                return false;
            }

            if piece.is_empty() {
                let _closed = to.shutdown(Shutdown::Write);
                return true;
            }
            if to.write_all(&piece).is_err() {
                return false;
            }
        }

        // A blocked receiver must not notice a failed connection either.
        self.wait_until(is_open);
        false
    }

    /// Waits while the relay is blocked. Returns `false` if it is disconnected or dropped.
    fn wait_until(&self, is_open: impl Fn(&LinkState) -> bool) -> bool {
        let state = self.lock();
        let is_blocked =
            |state: &mut LinkState| !is_open(state) && !state.is_disconnected && !state.is_closed;
        let state = self.changed.wait_while(state, is_blocked);
        let state = state.unwrap_or_else(PoisonError::into_inner);
        !state.is_disconnected && !state.is_closed
    }

    fn is_closed(&self) -> bool {
        self.lock().is_closed
    }

    fn update(&self, change: impl FnOnce(&mut LinkState)) {
        change(&mut self.lock());
        self.changed.notify_all();
    }

    fn lock(&self) -> MutexGuard<'_, LinkState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn blocked_relay_delivers_data_after_it_is_restored() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let relay = Relay::to(listener.local_addr().unwrap()).unwrap();
        let mut client = TcpStream::connect(relay.address()).unwrap();
        let (mut server, _) = listener.accept().unwrap();
        let mut byte = [0];

        client.write_all(b"a").unwrap();
        server.read_exact(&mut byte).unwrap();
        assert_eq!(byte, *b"a");

        relay.block();
        client.write_all(b"b").unwrap();
        server.write_all(b"c").unwrap();
        let late = TcpStream::connect(relay.address()).unwrap();
        for end in [&mut client, &mut server] {
            end.set_read_timeout(Some(Duration::from_millis(50))).unwrap();
            assert!(end.read_exact(&mut byte).is_err(), "a blocked relay delivered data");
            end.set_read_timeout(None).unwrap();
        }
        listener.set_nonblocking(true).unwrap();
        assert!(listener.accept().is_err(), "a blocked relay opened a connection");
        listener.set_nonblocking(false).unwrap();

        relay.restore();
        server.read_exact(&mut byte).unwrap();
        assert_eq!(byte, *b"b");
        client.read_exact(&mut byte).unwrap();
        assert_eq!(byte, *b"c");
        drop(listener.accept().unwrap());
        assert_eq!(
            (&late).read(&mut byte).unwrap(),
            0,
            "the relay closes a connection that the target closed"
        );

        server.write_all(b"e").unwrap();
        client.read_exact(&mut byte).unwrap();
        relay.disconnect();
        for end in [&mut client, &mut server] {
            assert!(
                end.read(&mut byte).map_or(true, |count| count == 0),
                "a disconnected relay closes both ends"
            );
        }
        let mut late = TcpStream::connect(relay.address()).unwrap();
        assert!(
            late.read(&mut byte).map_or(true, |count| count == 0),
            "a disconnected relay refuses connections"
        );

        relay.restore();
        client = TcpStream::connect(relay.address()).unwrap();
        (server, _) = listener.accept().unwrap();
        client.write_all(b"f").unwrap();
        server.read_exact(&mut byte).unwrap();
        assert_eq!(byte, *b"f");

        relay.block_direction(Direction::Forward);
        server.write_all(b"g").unwrap();
        client.read_exact(&mut byte).unwrap();
        client.write_all(b"h").unwrap();
        server.set_read_timeout(Some(Duration::from_millis(50))).unwrap();
        assert!(server.read_exact(&mut byte).is_err(), "data passed in the blocked direction");
        server.set_read_timeout(None).unwrap();
        relay.restore();
        server.read_exact(&mut byte).unwrap();
        assert_eq!(byte, *b"h");

        drop(relay);
        assert!(client.write_all(b"d").is_err() || client.read(&mut byte).map_or(true, |count| count == 0));
    }

    #[test]
    fn delayed_relay_delivers_data_later_and_not_more_slowly() {
        const ROUND_TRIP: Duration = Duration::from_millis(200);
        const PIECES: u32 = 50;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let relay = Relay::to(listener.local_addr().unwrap()).unwrap();
        relay.set_round_trip(ROUND_TRIP);
        let mut client = TcpStream::connect(relay.address()).unwrap();
        let (mut server, _) = listener.accept().unwrap();

        let begun = Instant::now();
        let echo = thread::spawn(move || {
            let mut byte = [0];
            for _ in 0..PIECES {
                server.read_exact(&mut byte).unwrap();
                server.write_all(&byte).unwrap();
            }
        });

        for _ in 0..PIECES {
            client.write_all(b"a").unwrap();
            thread::sleep(Duration::from_millis(1));
        }
        client.read_exact(&mut [0; PIECES as usize]).unwrap();

        let took = begun.elapsed();
        assert!(took >= ROUND_TRIP, "{took:?}");
        assert!(took < ROUND_TRIP * PIECES / 2, "the pieces were delivered one after the other: {took:?}");
        echo.join().unwrap();
    }
}
