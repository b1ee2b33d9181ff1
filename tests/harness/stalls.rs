//! Measures how long the machine has stood still, so that tests can tell a stall from a fault.

use std::sync::Once;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_millis(100);

/// A shorter delay is no stall: it ends none of the time limits of a member or a command.
const STALL_MIN: Duration = Duration::from_millis(500);

static LONGEST_MILLIS: AtomicU64 = AtomicU64::new(0);
static STALLS: AtomicU64 = AtomicU64::new(0);

/// Starts a thread that sleeps again and again, and records how late it wakes.
pub(crate) fn start_measuring() {
    static STARTED: Once = Once::new();
    STARTED.call_once(|| {
        std::thread::spawn(|| {
            loop {
                let start = Instant::now();
                std::thread::sleep(INTERVAL);
                let late = start.elapsed().saturating_sub(INTERVAL);
                LONGEST_MILLIS.fetch_max(late.as_millis() as u64, Ordering::Relaxed);
                STALLS.fetch_add(u64::from(late >= STALL_MIN), Ordering::Relaxed);
            }
        });
    });
}

/// The longest stall of this process so far.
pub(crate) fn longest() -> Duration {
    // A stall that has just ended is recorded only when the thread has woken.
    std::thread::sleep(INTERVAL);
    Duration::from_millis(LONGEST_MILLIS.load(Ordering::Relaxed))
}

/// Runs `work`, and returns its result unless the machine stalled meanwhile.
pub(crate) fn unless_stalled<T>(work: impl FnOnce() -> T) -> Option<T> {
    let (start, before) = (Instant::now(), STALLS.load(Ordering::Relaxed));
    let result = work();
    if start.elapsed() < STALL_MIN {
        return Some(result);
    }
    // A stall that has just ended is recorded only when the thread has woken.
    std::thread::sleep(INTERVAL);
    (STALLS.load(Ordering::Relaxed) == before).then_some(result)
}
