//! Relays TCP connections, so that a test can interrupt, delay, encrypt or check them.
//!
//! A [`Relay`] stands between a *client*, which may be another member, and its *target*. Like
//! HAProxy or Envoy, it forwards a half-close in each direction after all the data before it.
//!
//! A blocked relay holds data back and delivers it later. Neither end notices, as with a network
//! that drops all packets for a while. A disconnected relay loses the data in flight, and both ends
//! notice at once. A delayed relay adds latency, but does not limit the throughput. If the target
//! is down, the client's connection is accepted and closed instead of refused.

mod endpoint;
mod link;
mod stream_checker;
#[cfg(test)]
mod tests;

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::Duration;

use link::Link;
pub use link::{Direction, RelayOptions};
pub use stream_checker::Findings;
use tokio_rustls::rustls::ClientConfig;

use crate::lock;

/// Accepts connections and forwards data in both directions until it is dropped.
#[derive(Debug)]
pub struct Relay {
    address: SocketAddr,
    link: Arc<Link>,
}

impl Relay {
    /// Stands for a network in front of `target`, which holds much data in flight.
    ///
    /// # Errors
    /// If no port is available.
    pub fn to(target: SocketAddr) -> io::Result<Self> {
        Self::start(target, RelayOptions { queue_length: 4_096, ..RelayOptions::default() })
    }

    /// Checks the packets of a member for a client library, which has no checker of its own.
    /// Dropping the relay fails the test if the member has broken a [rule of the
    /// wire](crate::wire).
    ///
    /// The relay changes nothing, not even after a violation. It has no queue, so the member
    /// notices a library that does not read.
    pub fn checking(member: SocketAddr) -> Self {
        Self::start(member, RelayOptions { is_checked: true, ..RelayOptions::default() })
            .expect("a free port")
    }

    /// Lets a client without TLS reach a `target` that requires it. If the target rejects the
    /// handshake, the client's connection is closed.
    pub fn tunnel(target: SocketAddr, tls: Arc<ClientConfig>) -> Self {
        Self::start(target, RelayOptions { target_tls: Some(tls), ..RelayOptions::default() })
            .expect("a free port")
    }

    /// Listens on a port of its own and forwards connections to `target`.
    ///
    /// # Errors
    /// If no port is available.
    pub fn start(target: SocketAddr, options: RelayOptions) -> io::Result<Self> {
        // Any port will do. The relay listens on it all the time, so the kernel never assigns it to
        // an outgoing connection.
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let relay =
            Self { address: listener.local_addr()?, link: Arc::new(Link { options, ..Link::default() }) };

        let link = relay.link.clone();
        thread::spawn(move || {
            let clients = listener.incoming().map_while(Result::ok);
            for (number, client) in (0..).zip(clients).take_while(|_| !lock(&link.state).is_dropped) {
                let link = link.clone();
                // An error closes both sockets, which is all that either side needs to know.
                thread::spawn(move || link.serve(number, client, target));
            }
        });
        Ok(relay)
    }

    /// Address to connect to.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Blocks both directions.
    pub fn block(&self) {
        self.link.update(|state| state.is_blocked = [true; 2]);
    }

    /// Blocks one direction; data in the other direction is still delivered. New connections wait
    /// until both directions are open.
    pub fn block_direction(&self, direction: Direction) {
        self.link.update(|state| state.is_blocked[direction as usize] = true);
    }

    /// Delivers the data that was held back in one direction, and opens that direction.
    pub fn unblock_direction(&self, direction: Direction) {
        self.link.update(|state| state.is_blocked[direction as usize] = false);
    }

    /// Blocks one direction of the current connections for good. New connections are not affected.
    pub fn stall(&self, direction: Direction) {
        for connection in lock(&self.link.state).connections() {
            connection.is_stalled[direction as usize].store(true, Ordering::SeqCst);
        }
    }

    /// Closes the [stalled](Self::stall) connections. The data that was held back is lost.
    pub fn reset_stalled(&self) {
        self.link.update(|state| {
            let stalled = state
                .connections()
                .filter(|connection| connection.is_stalled.iter().any(|side| side.load(Ordering::SeqCst)));
            stalled.for_each(|connection| connection.close());
        });
    }

    /// Stalls each connection when the client sends more than `bytes_max` at once, as a path with a
    /// wrong MTU does. Connections with only small messages are not affected.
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
        lock(&self.link.state).capture = Some(Vec::new());
    }

    /// Ends the capture, and returns the data of both directions.
    pub fn take_capture(&self) -> Vec<u8> {
        lock(&self.link.state).capture.take().unwrap_or_default()
    }

    /// Closes all connections and refuses new ones.
    pub fn disconnect(&self) {
        self.link.update(|state| state.is_disconnected = true);
        self.reset();
    }

    /// Closes all connections, like a proxy that reloads.
    pub fn reset(&self) {
        self.link.update(|state| state.connections().for_each(|connection| connection.close()));
    }

    /// Delivers the data that was held back, and accepts connections again.
    pub fn restore(&self) {
        self.link.update(|state| {
            state.is_blocked = [false; 2];
            state.is_disconnected = false;
            state.forward_bytes_max = None;
        });
    }

    /// What a [checking](Self::checking) relay has seen so far.
    pub fn findings(&self) -> Findings {
        lock(&self.link.findings).clone()
    }

    /// Returns the violations so far, which then no longer fail the test.
    pub fn take_violations(&self) -> Vec<String> {
        std::mem::take(&mut lock(&self.link.findings).violations)
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        lock(&self.link.state).is_dropped = true;
        self.disconnect();
        // Wakes the thread that accepts connections.
        let _woken = TcpStream::connect(self.address);

        let violations = self.take_violations().join("\n");
        assert!(
            violations.is_empty() || thread::panicking(),
            "a member broke the rules of the wire:\n{violations}"
        );
    }
}
