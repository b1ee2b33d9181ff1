//! Measures stalls of the whole machine, so that tests can tell a stall from a fault.

use crate::lock;
use std::sync::{Mutex, Once};
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_millis(100);

/// A shorter delay does not count as a stall, because it exceeds no timeout of a member or a
/// command.
const STALL_MIN: Duration = Duration::from_millis(500);

/// How long the election after a stall may take, even with slow disks.
const RECOVERY_TIME: Duration = Duration::from_secs(5);

/// `None` until the measurement has begun.
static STALLS: Mutex<Option<Stalls>> = Mutex::new(None);

#[derive(Clone, Copy)]
struct Stalls {
    measured_at: Instant,
    longest: Duration,
    total: Duration,
    last_ended_at: Option<Instant>,
}

/// Starts a thread that measures at intervals, so that a longer gap shows a stall.
pub(crate) fn start_measuring() {
    static STARTED: Once = Once::new();
    STARTED.call_once(|| {
        std::thread::spawn(|| {
            loop {
                measure();
                std::thread::sleep(INTERVAL);
            }
        });
    });
}

/// Adds the gap since the last call. Readers call it too, since they may wake before the thread.
fn measure() -> Stalls {
    start_measuring();
    let mut stalls = lock(&STALLS);
    let now = Instant::now();
    let stalls = stalls.get_or_insert(Stalls {
        measured_at: now,
        longest: Duration::ZERO,
        total: Duration::ZERO,
        last_ended_at: None,
    });

    let late = (now - stalls.measured_at).saturating_sub(INTERVAL);
    stalls.measured_at = now;
    stalls.longest = stalls.longest.max(late);
    if late >= STALL_MIN {
        stalls.total += late;
        stalls.last_ended_at = Some(now);
    }

    *stalls
}

/// The longest stall of this process so far.
pub(crate) fn longest() -> Duration {
    measure().longest
}

/// The sum of the stalls of this process so far.
pub(crate) fn total() -> Duration {
    measure().total
}

/// Whether the members may still be electing a leader because of a stall.
pub(crate) fn is_recent() -> bool {
    measure().last_ended_at.is_some_and(|at| at.elapsed() < RECOVERY_TIME)
}

/// Runs `work`, and returns its result unless the machine stalled meanwhile.
pub fn unless_stalled<T>(work: impl FnOnce() -> T) -> Option<T> {
    let before = total();
    let result = work();
    (total() == before).then_some(result)
}
