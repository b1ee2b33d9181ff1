//! Observes how long a client cannot write while something else happens.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use harness::{CallOutcome, Op, Session, wait};

/// A session that writes one request at a time, and records when each was acknowledged.
pub(super) struct Probe {
    thread: JoinHandle<ProbeReport>,
    state: Arc<ProbeState>,
}

#[derive(Default)]
struct ProbeState {
    is_stopped: AtomicBool,
    writes: AtomicUsize,
}

/// What a [`Probe`] has seen.
pub(super) struct ProbeReport {
    acknowledged: Vec<Instant>,
    pub(super) connections_lost: u32,
}

impl Probe {
    /// Connects to the first of these members, and to the others if it fails. It sleeps for `pause`
    /// after each write.
    pub(super) fn start(members: &[SocketAddr], timeout_ms: i32, pause: Duration) -> Self {
        let mut session = Session::open(members, timeout_ms).expect("a member accepts the probe's session");
        let state = Arc::new(ProbeState::default());
        let shared = Arc::clone(&state);

        let thread = std::thread::spawn(move || {
            let mut acknowledged = Vec::new();
            while !shared.is_stopped.load(Ordering::SeqCst) {
                let outcome = session.call(&Op::set_data("/", b"probe", -1));
                if let CallOutcome::Reply(_) = outcome.expect("the probe keeps its session") {
                    acknowledged.push(Instant::now());
                    shared.writes.fetch_add(1, Ordering::SeqCst);
                }
                std::thread::sleep(pause);
            }
            let _closed = session.call(&Op::close_session());
            ProbeReport { acknowledged, connections_lost: session.connections_lost }
        });
        Self { thread, state }
    }

    /// Waits until this many further writes are acknowledged.
    pub(super) fn wait_for_writes(&self, more: usize) {
        let writes = || self.state.writes.load(Ordering::SeqCst);
        let goal = writes() + more;
        wait::until("the probe continued to write", || (writes() >= goal).then_some(()));
    }

    /// Closes the session.
    pub(super) fn stop(self) -> ProbeReport {
        self.state.is_stopped.store(true, Ordering::SeqCst);
        self.thread.join().expect("the probe does not panic")
    }
}

impl ProbeReport {
    /// Returns the longest time between two acknowledgements that ends in this interval. A few
    /// writes that were committed before a fault may be acknowledged after it, so the pause need
    /// not be the one that contains the fault.
    pub(super) fn longest_pause(&self, from: Instant, until: Instant) -> Duration {
        let pairs = self.acknowledged.windows(2).filter(|pair| pair[1] > from && pair[1] <= until);
        pairs.map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
    }
}
