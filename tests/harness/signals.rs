//! Sends signals to child processes, and waits until SIGSTOP has taken effect.
//!
//! Linux delivers SIGSTOP to one thread, which stops the others when it gets a CPU. On a busy
//! machine they keep running for milliseconds after `kill` has returned, long enough to answer
//! requests.

use std::process::Child;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};

use crate::wait;

const POLL_INTERVAL: Duration = Duration::from_micros(200);

/// Sends a signal to `child`. With SIGSTOP it returns once all threads of the child have stopped.
///
/// # Panics
/// If it does not stop, or its exit status was already taken.
#[track_caller]
pub fn send_signal(child: &Child, signal: Signal) {
    let pid = Pid::from_child(child);
    if signal != Signal::STOP {
        return kill_process(pid, signal).expect("signal a child");
    }

    let options =
        WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    let deadline = Instant::now() + wait::TIMEOUT;
    while waitid(WaitId::Pid(pid), options).expect("ask for the state of a child").is_none() {
        assert!(Instant::now() < deadline, "process {} does not stop", child.id());
        // Sent each time, because the SIGCONT of `stall.sh` discards a signal that is pending.
        kill_process(pid, signal).expect("signal a child");
        std::thread::sleep(POLL_INTERVAL);
    }
}
