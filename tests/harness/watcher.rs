//! A session that sets a watch and records every event, across reconnects.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crate::lock;
use crate::watches::{ReconnectBehavior, Watch};
use crate::{Op, Packet, Session};

/// Longest time until the thread of a connected watcher notices that it must stop.
const STOP_DELAY_MAX: Duration = Duration::from_millis(100);

/// A received event.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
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
    stop: AtomicBool,
}

impl Watcher {
    /// Opens a session at the first member that accepts it and sets a persistent recursive watch.
    ///
    /// # Panics
    /// If either fails.
    #[track_caller]
    pub fn start(members: &[SocketAddr], timeout_ms: i32, path: &str, behavior: ReconnectBehavior) -> Self {
        let mut session = Session::open(members, timeout_ms).expect("open the session of a watcher");
        let reply = session.call_until_answered(&Watch::Recursive.set_request(path)).expect("set a watch");
        assert_eq!(reply.err, 0, "set a watch on {path}");

        let shared = Arc::new(WatcherState::default());
        let task = WatcherTask { shared: shared.clone(), session, path: path.to_owned(), behavior };
        Self { shared, thread: Some(std::thread::spawn(move || task.run())) }
    }

    /// Events received so far.
    ///
    /// # Panics
    /// If the session cannot continue.
    #[track_caller]
    pub fn events(&self) -> Vec<ReceivedEvent> {
        assert!(!self.thread.as_ref().is_some_and(JoinHandle::is_finished), "the watcher has failed");
        lock(&self.shared.events).clone()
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
    session: Session,
    path: String,
    behavior: ReconnectBehavior,
}

impl WatcherTask {
    fn run(mut self) {
        while let Err(error) = self.receive_events() {
            assert_ne!(error.kind(), ErrorKind::InvalidData, "{error}");
            self.session.disconnect();
            self.session.connect().expect("reconnect the session of a watcher");

            let watches = [(Watch::Recursive, self.path.as_str())];
            if let Some(op) = self.behavior.request(self.session.last_zxid(), watches) {
                // If the connection is broken, receiving fails too.
                let _broken = self.session.send(&op);
            }
        }
    }

    /// Pings and records events until the watcher is dropped or the connection breaks.
    fn receive_events(&mut self) -> io::Result<()> {
        let mut last_message_at = Instant::now();
        let mut next_ping_at = Instant::now();

        while !self.shared.stop.load(Ordering::SeqCst) {
            if Instant::now() >= next_ping_at {
                self.session.send(&Op::ping())?;
                next_ping_at = Instant::now() + self.session.timeout() / 3;
            }

            match self.session.receive_until(Instant::now() + STOP_DELAY_MAX)? {
                Some(Packet::Reply(reply)) => assert_eq!(reply.err, 0, "{reply:?}"),
                Some(Packet::Event { zxid, kind, path }) => {
                    let event = ReceivedEvent { connection: self.session.connections_lost, zxid, kind, path };
                    lock(&self.shared.events).push(event);
                }
                None if last_message_at.elapsed() < self.session.silence_limit() => continue,
                None => return Err(ErrorKind::TimedOut.into()),
            }
            last_message_at = Instant::now();
        }
        Ok(())
    }
}
