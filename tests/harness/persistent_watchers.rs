//! Runs thousands of clients with a recursive watch on one thread, and counts their events.
//!
//! Like the Java client, each client reads everything that arrives, pings after a third of its
//! timeout, and gives up on a member that is silent for two thirds. It does not reconnect. A member
//! may send a billion events, so they are counted in place, without the
//! [wire checker](crate::wire).

use std::cell::RefCell;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use proto::jute::frame;
use tokio::net::TcpStream;
use tokio::runtime::Runtime;
use tokio::time::{Instant, sleep_until};

use crate::connection::{PING_XID, encode_request};
use crate::idle_sessions::take_all_file_descriptors;
use crate::lock;
use crate::{Connection, Op};

/// The mode of `addWatch` for a recursive watch.
const RECURSIVE: i32 = 1;

/// The xid of a watch event.
const EVENT_XID: i32 = -1;

/// The number of sessions that are opened concurrently.
const OPENING_THREADS: usize = 32;

thread_local! {
    static READ_BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; 256 << 10]);
}

/// Clients with a recursive watch. Dropping it closes their connections.
#[derive(Debug)]
pub struct PersistentWatchers {
    _runtime: Runtime,
    clients: Vec<Arc<Mutex<Progress>>>,
}

/// What one client has seen.
#[derive(Clone, Copy, Debug, Default)]
struct Progress {
    events: u64,
    /// The sum of [`path_digest`] over its events.
    digest: u64,
    is_disconnected: bool,
    longest_ping_gap: Duration,
}

/// What all clients have seen.
#[derive(Clone, Copy, Debug, Default)]
pub struct WatchersReport {
    /// The total number of events.
    pub events: u64,
    /// The clients that have received exactly the expected events.
    pub complete: usize,
    /// The clients that have lost their connection or given up on it.
    pub disconnected: usize,
    /// The longest time between two pings of a client. It shows whether the clients were too slow.
    pub longest_ping_gap: Duration,
}

impl PersistentWatchers {
    /// Opens `count` sessions, spread over `members`, and returns when each watches `path`.
    ///
    /// # Panics
    /// If a member refuses one.
    pub fn start(count: usize, members: &[SocketAddr], path: &str, timeout: Duration) -> Self {
        take_all_file_descriptors();
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.expect("start a runtime for watchers");
        let clients: Vec<Arc<Mutex<Progress>>> = (0..count).map(|_| Arc::default()).collect();

        let open = |number: usize| {
            let timeout_ms = i32::try_from(timeout.as_millis()).expect("a timeout of the protocol");
            let (mut connection, _) = Connection::open(members[number % members.len()], timeout_ms);
            assert_eq!(connection.call(&Op::add_watch(path, RECURSIVE)).err, 0);

            let stream = connection.into_stream();
            let progress = clients[number].clone();
            runtime.spawn(async move {
                let _ended = receive(stream, timeout, &progress).await;
                lock(&progress).is_disconnected = true;
            });
        };

        std::thread::scope(|scope| {
            for first in 0..OPENING_THREADS {
                scope.spawn(move || (first..count).step_by(OPENING_THREADS).for_each(open));
            }
        });

        Self { _runtime: runtime, clients }
    }

    /// Reports on clients that should receive one event for each of these paths, in any order. The
    /// last eight bytes of the paths must tell them apart.
    pub fn report(&self, expected: &[String]) -> WatchersReport {
        let digest = expected.iter().map(|path| path_digest(path.as_bytes())).fold(0, u64::wrapping_add);
        let mut report = WatchersReport::default();

        for client in &self.clients {
            let progress = *lock(client);
            report.events += progress.events;
            let is_complete = (progress.events, progress.digest) == (expected.len() as u64, digest);
            report.complete += usize::from(is_complete);
            report.disconnected += usize::from(progress.is_disconnected);
            report.longest_ping_gap = report.longest_ping_gap.max(progress.longest_ping_gap);
        }
        report
    }
}

/// Hashes a path. The hash is squared, so that a lost event and a repeated one hardly ever cancel
/// out.
fn path_digest(path: &[u8]) -> u64 {
    let last = u64::from_le_bytes(*path.last_chunk().expect("a path of eight bytes"));
    let mixed = last.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(32);
    mixed.wrapping_mul(mixed)
}

/// Reads and pings until the connection ends.
async fn receive(
    stream: std::net::TcpStream,
    timeout: Duration,
    progress: &Mutex<Progress>,
) -> io::Result<()> {
    stream.set_nonblocking(true)?;
    let stream = TcpStream::from_std(stream)?;
    let ping = encode_request(PING_XID, &Op::ping());
    let mut incomplete = Vec::new();
    let mut heard_at = Instant::now();
    let mut pinged_at = Instant::now();

    loop {
        tokio::select! {
            readable = stream.readable() => readable?,
            () = sleep_until(pinged_at + timeout / 3) => {}
        }

        let now = Instant::now();
        match READ_BUFFER.with_borrow_mut(|buffer| read(&stream, buffer, &mut incomplete, progress)) {
            Ok(()) => heard_at = now,
            Err(error) if error.kind() == ErrorKind::WouldBlock && now - heard_at < timeout * 2 / 3 => {}
            Err(error) => return Err(error),
        }

        if now - pinged_at >= timeout / 3 {
            stream.writable().await?;
            stream.try_write(&ping)?;
            let mut progress = lock(progress);
            progress.longest_ping_gap = progress.longest_ping_gap.max(now - pinged_at);
            pinged_at = now;
        }
    }
}

/// Reads once, and counts the events. The start of an `incomplete` frame is kept for the next read.
fn read(
    stream: &TcpStream,
    buffer: &mut [u8],
    incomplete: &mut Vec<u8>,
    progress: &Mutex<Progress>,
) -> io::Result<()> {
    let (start, space) = buffer.split_at_mut(incomplete.len());
    start.copy_from_slice(incomplete);
    let bytes = stream.try_read(space)?;
    if bytes == 0 {
        return Err(ErrorKind::UnexpectedEof.into());
    }

    let mut progress = lock(progress);
    let mut rest = &buffer[..incomplete.len() + bytes];
    while let Some((frame, after)) =
        frame::next_length(rest).and_then(|length| rest.split_at_checked(4 + length))
    {
        // The xid follows the length. An event ends with its path, and only the end is hashed.
        if frame[4..8] == EVENT_XID.to_be_bytes() {
            progress.events += 1;
            progress.digest = progress.digest.wrapping_add(path_digest(frame));
        }
        rest = after;
    }

    *incomplete = rest.to_vec();
    Ok(())
}
