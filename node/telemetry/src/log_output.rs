//! Writes log lines to standard error on a dedicated thread.
//!
//! If the reader of that stream hangs, writes to it block, and no thread that serves clients or
//! peers may wait for that. Lines therefore go through a bounded queue. When the queue is full, new
//! lines are dropped and counted.

use std::io::{self, Write};
use std::sync::OnceLock;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use proto::limits::{LOG_OUTPUT_BYTES_MAX, STALL_TIMEOUT};
use runtime::work_clock::WorkClock;

/// The queue of this process, once it is started.
static QUEUE: OnceLock<LineQueue> = OnceLock::new();

#[derive(Debug, Default)]
struct LineQueue {
    lines: Mutex<Lines>,
    changed: Condvar,
    writes: WorkClock,
}

#[derive(Debug, Default)]
struct Lines {
    waiting: Vec<u8>,
    is_writing: bool,
    dropped: u64,
}

/// Standard error, through the queue once it is started. Each write must consist of whole lines.
#[derive(Clone, Copy, Debug)]
pub struct LogOutput;

impl Write for LogOutput {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        match QUEUE.get() {
            Some(queue) => queue.push(line),
            None => io::stderr().write_all(line)?,
        }
        Ok(line.len())
    }

    /// Waits until the queued lines are written, but gives up if the output is blocked. Call this
    /// before the process exits.
    fn flush(&mut self) -> io::Result<()> {
        if let Some(queue) = QUEUE.get() {
            queue.wait_until_written();
        }
        Ok(())
    }
}

/// Starts the queue and its thread. Call it once.
///
/// # Errors
/// If no thread can be started.
pub fn start() -> io::Result<()> {
    std::thread::Builder::new().name("log output".to_owned()).spawn(|| {
        let queue = QUEUE.wait();
        let mut reported = 0;
        loop {
            let dropped = queue.write_waiting(io::stderr());
            if dropped > reported {
                tracing::warn!(lines = dropped - reported, "the log output was blocked; lines were dropped");
                reported = dropped;
            }
        }
    })?;

    QUEUE.get_or_init(LineQueue::default);

    // A panic aborts the process, so flush first: the last lines often explain it.
    let print_panic = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if QUEUE.get().is_some_and(LineQueue::wait_until_written) {
            print_panic(panic);
        }
    }));
    Ok(())
}

/// How long the current write has been blocked.
pub fn blocked_for() -> Duration {
    QUEUE.get().map_or(Duration::ZERO, |queue| queue.writes.age())
}

/// The number of lines that were dropped since the start.
pub fn dropped_lines() -> u64 {
    QUEUE.get().map_or(0, |queue| queue.lines.lock().dropped)
}

impl LineQueue {
    fn push(&self, line: &[u8]) {
        let mut lines = self.lines.lock();
        if lines.waiting.len() >= LOG_OUTPUT_BYTES_MAX {
            lines.dropped += 1;
            return;
        }
        lines.waiting.extend_from_slice(line);
        self.changed.notify_all();
    }

    /// Waits for lines and writes them. Returns the number of lines that were dropped so far.
    fn write_waiting(&self, mut output: impl Write) -> u64 {
        let mut lines = self.lines.lock();
        self.changed.wait_while(&mut lines, |lines| lines.waiting.is_empty());
        let taken = std::mem::take(&mut lines.waiting);
        lines.is_writing = true;
        drop(lines);

        // Write one line at a time, so that lines stay whole when several processes share a pipe.
        for line in taken.split_inclusive(|byte| *byte == b'\n') {
            let _running = self.writes.begin();
            // There is nowhere to report a failure, such as a full disk.
            let _ = output.write_all(line);
        }

        let mut lines = self.lines.lock();
        lines.is_writing = false;
        self.changed.notify_all();
        lines.dropped
    }

    /// Returns whether all lines were written in time.
    fn wait_until_written(&self) -> bool {
        let is_busy = |lines: &mut Lines| lines.is_writing || !lines.waiting.is_empty();
        !self.changed.wait_while_for(&mut self.lines.lock(), is_busy, STALL_TIMEOUT).timed_out()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_queue_drops_and_counts_whole_lines() {
        let queue = LineQueue::default();
        let line = [[b'x'; 1_023].as_slice(), b"\n"].concat();
        let capacity = LOG_OUTPUT_BYTES_MAX / line.len();
        (0..capacity + 3).for_each(|_| queue.push(&line));

        let mut output = Vec::new();
        assert_eq!(queue.write_waiting(&mut output), 3);
        assert!(output == line.repeat(capacity));

        queue.push(b"after\n");
        queue.write_waiting(&mut output);
        assert!(output.ends_with(b"\nafter\n") && queue.wait_until_written());
    }
}
