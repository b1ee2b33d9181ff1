//! Changes one znode continuously, and checks that its watchers miss no change.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

use harness::codes::DATA_CHANGED;
use harness::op::flags::PERSISTENT;
use harness::watcher::ReceivedEvent;
use harness::watches::ReconnectBehavior;
use harness::{CallOutcome, Connection, Op, Session, Watcher, wait};

/// Longer than any fault of the tests.
const TIMEOUT_MS: i32 = 20_000;

/// The watched znode.
const WATCHED: &str = "/watched";

/// Starts two watchers on each of three members. One of them sets no watch after a reconnect.
pub(crate) fn start_watchers(addresses: &[SocketAddr]) -> Vec<Watcher> {
    (0..6)
        .map(|number| {
            let mut members = addresses.to_vec();
            members.rotate_left(number % 3);
            let resend = if number < 3 { ReconnectBehavior::SetWatches2 } else { ReconnectBehavior::Nothing };
            Watcher::start(&members, TIMEOUT_MS, WATCHED, resend)
        })
        .collect()
}

/// Waits until the watcher has received the last change, and compares all its events with the
/// changes.
#[track_caller]
pub(crate) fn check_events(watcher: &Watcher, version_at_start: i32, history: &History) {
    let last = *history.acknowledged.last().unwrap();
    let events = wait::until("a watcher received the last change", || {
        let events = watcher.events();
        events.iter().any(|event| event.zxid >= last).then_some(events)
    });

    for pair in events.windows(2) {
        let in_order = pair[0].zxid < pair[1].zxid || pair[0].connection < pair[1].connection;
        assert!(in_order, "events out of order, or repeated on one connection: {pair:?}");
    }

    let changes: BTreeSet<i64> = events.iter().map(|event| event.zxid).collect();
    assert!(
        events
            .iter()
            .all(|ReceivedEvent { kind, path, .. }| (*kind, path.as_str()) == (DATA_CHANGED, WATCHED))
    );
    // Check the acknowledged changes by zxid, and all changes by their count. A change without a
    // reply may have happened or not.
    let since = history.acknowledged.iter().filter(|zxid| Some(zxid) >= changes.first().as_ref());
    let missed: Vec<_> = since.filter(|zxid| !changes.contains(zxid)).collect();
    assert!(missed.is_empty(), "no event for the changes {missed:x?}");
    let expected = history.changes - version_at_start;
    let count = i32::try_from(changes.len()).unwrap();
    assert!(count >= expected, "{count} events for at least {expected} changes since the start");
    assert!(count <= history.changes, "{} changes, but {count} events", history.changes);
}

/// The changes of the watched znode.
pub(crate) struct History {
    /// Zxids of the acknowledged changes.
    acknowledged: Vec<i64>,
    /// Number of all changes.
    pub(crate) changes: i32,
}

/// Changes the watched znode continuously.
pub(crate) struct ZnodeWriter {
    stop: Arc<AtomicBool>,
    address: SocketAddr,
    thread: JoinHandle<Vec<i64>>,
}

impl ZnodeWriter {
    pub(crate) fn start(members: &[SocketAddr]) -> Self {
        let mut session = Session::open(members, TIMEOUT_MS).unwrap();
        assert_eq!(session.call_until_answered(&Op::create(WATCHED, b"", PERSISTENT)).unwrap().err, 0);

        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let thread = std::thread::spawn(move || {
            let mut acknowledged = Vec::new();
            while !stopped.load(Ordering::SeqCst) {
                if let CallOutcome::Reply(reply) = session.call(&Op::set_data(WATCHED, b"", -1)).unwrap() {
                    assert_eq!(reply.err, 0);
                    acknowledged.push(reply.stat().mzxid);
                }
                std::thread::sleep(std::time::Duration::from_millis(harness::size(10, 0)));
            }
            acknowledged
        });
        Self { stop, address: members[0], thread }
    }

    /// Returns the number of changes so far.
    pub(crate) fn changes_so_far(&self) -> i32 {
        data_version(self.address, WATCHED)
    }

    pub(crate) fn stop(self) -> History {
        self.stop.store(true, Ordering::SeqCst);
        History { acknowledged: self.thread.join().unwrap(), changes: data_version(self.address, WATCHED) }
    }
}

pub(crate) fn data_version(member: SocketAddr, path: &str) -> i32 {
    let (mut connection, _) = Connection::open(member, TIMEOUT_MS);
    assert_eq!(connection.call(&Op::sync(path)).err, 0);
    let version = connection.call(&Op::exists(path, false)).stat().version;
    // A member with an abandoned session is not drained.
    assert_eq!(connection.call(&Op::close_session()).err, 0);
    version
}
