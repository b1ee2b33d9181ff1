//! Waits for conditions with a timeout, and reports the condition when it is not met.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::stalls;

/// Timeout for anything that a test waits for. It is long because the machine may be busy or its
/// disk slow.
pub const TIMEOUT: Duration = Duration::from_secs(180);

/// The bounds of the pause between two probes.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// Sets a stop flag when it is dropped. A thread scope waits for its threads, so they must stop
/// even if the test panics.
#[derive(Debug)]
pub struct StopOnDrop<'a>(pub &'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

/// Calls `probe` repeatedly until it returns a value.
///
/// # Panics
/// If there is no value within [`TIMEOUT`]. The message names the `condition`.
#[track_caller]
pub fn until<T>(condition: &str, probe: impl FnMut() -> Option<T>) -> T {
    within(TIMEOUT, probe).unwrap_or_else(|| panic!("timed out after {TIMEOUT:?} waiting until {condition}"))
}

/// Calls `probe` repeatedly until its text has all these parts, and returns that text.
///
/// # Panics
/// If that takes longer than [`TIMEOUT`]. The message shows the last text.
#[track_caller]
pub fn for_text(parts: &[&str], mut probe: impl FnMut() -> String) -> String {
    let mut text = String::new();
    let found = within(TIMEOUT, || {
        text = probe();
        parts.iter().all(|part| text.contains(part)).then_some(())
    });
    assert!(found.is_some(), "{parts:?} never appeared in:\n{text}");
    text
}

/// Calls `probe` repeatedly until it returns a value or the timeout ends. A stall of the machine
/// does not count towards the timeout.
pub fn within<T>(timeout: Duration, mut probe: impl FnMut() -> Option<T>) -> Option<T> {
    let began_at = Instant::now();
    let end = began_at + timeout;
    let stalled_before = stalls::total();

    loop {
        let probed_at = Instant::now();
        if let Some(value) = probe() {
            return Some(value);
        }
        if Instant::now() >= end + stalls::total().saturating_sub(stalled_before) {
            return None;
        }

        // In a long wait, a costly probe must not take the CPU from what it waits for.
        let pause = (20 * probed_at.elapsed()).min(began_at.elapsed() / 4);
        std::thread::sleep(pause.clamp(PAUSE_MIN, PAUSE_MAX));
    }
}
