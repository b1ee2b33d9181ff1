//! A session that sets watches and records every event, across reconnects.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crate::connection::ConnectRequest;
use crate::{ConnectResponse, Connection, Op, Packet, wait};

/// `addWatch` mode for persistent recursive watches.
const RECURSIVE: i32 = 1;

/// The watch list that a client sends after a reconnect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchResend {
    /// Sends all watches, like the Java and C clients and Curator.
    SetWatches,
    /// Sends nothing, like kazoo.
    Nothing,
}

/// A received event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReceivedEvent {
    /// Index of the connection, from 0.
    pub connection: u32,
    /// The zxid in the header.
    pub zxid: i64,
    /// Event type: 1 created, 2 deleted, 3 data changed, 4 children changed.
    pub kind: i32,
    /// Path of the znode.
    pub path: String,
}

/// A session that records events until it is dropped.
#[derive(Debug)]
pub struct Watcher {
    shared: Arc<WatcherState>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Debug, Default)]
struct WatcherState {
    events: Mutex<Vec<ReceivedEvent>>,
    failure: Mutex<Option<String>>,
    has_set_watches: AtomicBool,
    stop: AtomicBool,
}

impl Watcher {
    /// Opens a session at the first member that accepts it and sets a persistent recursive watch on
    /// each path. Waits until the watches are set.
    ///
    /// # Panics
    /// If this takes too long.
    #[track_caller]
    pub fn start(members: &[SocketAddr], timeout_ms: i32, paths: &[&str], watch_resend: WatchResend) -> Self {
        let shared = Arc::new(WatcherState::default());
        let task = WatcherTask {
            shared: shared.clone(),
            members: members.to_vec(),
            paths: paths.iter().map(|path| (*path).to_owned()).collect(),
            watch_resend,
            connect_request: ConnectRequest::new(timeout_ms),
            connections: 0,
        };
        let thread = Some(std::thread::spawn(move || task.run()));
        let watcher = Self { shared, thread };
        wait::until("a session had set its watches", || {
            watcher.shared.has_set_watches.load(Ordering::SeqCst).then_some(())
        });
        watcher
    }

    /// Events received so far.
    ///
    /// # Panics
    /// If the session cannot continue.
    #[track_caller]
    pub fn events(&self) -> Vec<ReceivedEvent> {
        let failure = self.shared.failure.lock().unwrap_or_else(PoisonError::into_inner).clone();
        assert_eq!(failure, None, "the session of a watcher cannot continue");
        self.shared.events.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::SeqCst);
        // When a test fails, the members may be gone. Do not wait for the thread.
        if !std::thread::panicking() {
            let _ended = self.thread.take().map(JoinHandle::join);
        }
    }
}

struct WatcherTask {
    shared: Arc<WatcherState>,
    members: Vec<SocketAddr>,
    paths: Vec<String>,
    watch_resend: WatchResend,
    connect_request: ConnectRequest,
    connections: u32,
}

impl WatcherTask {
    fn run(mut self) {
        let mut disconnected_at = Instant::now();
        for member in (0..self.members.len()).cycle() {
            let result = self.run_connection(self.members[member]);
            if self.shared.stop.load(Ordering::SeqCst) {
                return;
            }
            match result {
                Ok(reason) => return self.fail(reason),
                Err(connected) if connected => disconnected_at = Instant::now(),
                Err(_) if disconnected_at.elapsed() > wait::TIMEOUT => {
                    return self.fail("no member accepted the session".into());
                }
                Err(_) => std::thread::sleep(Duration::from_millis(20)),
            }
        }
    }

    fn fail(&self, reason: String) {
        *self.shared.failure.lock().unwrap_or_else(PoisonError::into_inner) = Some(reason);
    }

    /// Receives events from one member until the connection breaks. The error says whether there
    /// was a connection. `Ok` contains the reason why the session cannot continue.
    fn run_connection(&mut self, member: SocketAddr) -> Result<String, bool> {
        let (mut connection, response) =
            Connection::try_connect(member, &self.connect_request, Duration::from_secs(5))
                .map_err(|_| false)?;
        let session = self.connect_request.session;
        if response.session == 0 || (session != 0 && response.session != session) {
            return Ok("the session has expired".into());
        }
        self.connect_request = ConnectRequest::resume(&response, self.connect_request.last_zxid);
        let result = self.receive_events(&mut connection, &response);
        self.connections += 1;
        match result {
            Err(error) if error.kind() == ErrorKind::InvalidData => Ok(error.to_string()),
            _ => Err(true),
        }
    }

    fn receive_events(&mut self, connection: &mut Connection, response: &ConnectResponse) -> io::Result<()> {
        let paths: Vec<&str> = self.paths.iter().map(String::as_str).collect();
        let mut unanswered = 0;
        // The first connection may have broken before its watches were set.
        if !self.shared.has_set_watches.load(Ordering::SeqCst) {
            for path in &paths {
                connection.send(&Op::add_watch(path, RECURSIVE))?;
                unanswered += 1;
            }
        } else if self.watch_resend == WatchResend::SetWatches {
            let last_zxid = self.connect_request.last_zxid;
            connection.send_as(-8, &Op::set_watches2(last_zxid, [&[], &[], &[], &[], &paths]))?;
        }
        let timeout = Duration::from_millis(u64::try_from(response.timeout_ms).unwrap_or_default());
        let (mut last_message_at, mut last_ping_at) = (Instant::now(), None::<Instant>);
        while !self.shared.stop.load(Ordering::SeqCst) {
            if last_ping_at.is_none_or(|last_ping_at| last_ping_at.elapsed() > timeout / 3) {
                connection.send(&Op::ping())?;
                last_ping_at = Some(Instant::now());
            }
            match connection.receive_within(timeout / 6) {
                Ok(Packet::Reply(reply)) => {
                    last_message_at = Instant::now();
                    if reply.err != 0 {
                        return Err(io::Error::new(ErrorKind::InvalidData, format!("refused: {reply:?}")));
                    }
                    self.connect_request.last_zxid = self.connect_request.last_zxid.max(reply.zxid);
                    if reply.xid > 0 {
                        unanswered -= 1;
                    }
                    if unanswered == 0 {
                        self.shared.has_set_watches.store(true, Ordering::SeqCst);
                    }
                }
                Ok(Packet::Event { zxid, kind, path }) => {
                    last_message_at = Instant::now();
                    let event = ReceivedEvent { connection: self.connections, zxid, kind, path };
                    self.shared.events.lock().unwrap_or_else(PoisonError::into_inner).push(event);
                }
                Err(error) if error.kind() == ErrorKind::TimedOut => {
                    // Like client libraries, treat a member as dead after two thirds of the session
                    // timeout without an answer.
                    if last_message_at.elapsed() > timeout * 2 / 3 {
                        return Err(error);
                    }
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}
