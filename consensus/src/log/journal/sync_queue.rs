//! Runs several fsyncs at the same time, and reports their results in order.

use std::io;
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;

use parking_lot::{Condvar, Mutex};
use proto::limits::LOG_SYNCS_IN_FLIGHT_MAX;

use crate::Fault;
use crate::log::disk::Completion;

type Job = Box<dyn FnOnce() + Send>;

/// Threads that run fsyncs round-robin. Dropping the queue waits for them.
///
/// Invariants:
/// * a result is reported after the results of all earlier fsyncs;
/// * after a failure, all later fsyncs count as failed, because the log has a hole before their
///   writes.
pub(super) struct SyncQueue {
    threads: Vec<(mpsc::Sender<Job>, JoinHandle<()>)>,
    /// The number of fsyncs that were started. Those not yet reported are in flight.
    started: usize,
    reports: Arc<Reports>,
}

#[derive(Default)]
struct Reports {
    state: Mutex<Reported>,
    changed: Condvar,
}

#[derive(Default)]
struct Reported {
    /// The number of fsyncs whose result was reported.
    count: usize,
    first_failure: Option<String>,
}

impl SyncQueue {
    /// Starts the threads.
    pub(super) fn new() -> io::Result<Self> {
        let spawn = |_| {
            let (sender, jobs) = mpsc::channel::<Job>();
            let thread = std::thread::Builder::new().name("log sync".to_owned());
            Ok((sender, thread.spawn(move || jobs.into_iter().for_each(|job| job()))?))
        };
        let threads = (0..LOG_SYNCS_IN_FLIGHT_MAX).map(spawn).collect::<io::Result<_>>()?;
        Ok(Self { threads, started: 0, reports: Arc::default() })
    }

    /// Waits until at most `max` fsyncs are in flight. Returns their number, or the first failure.
    pub(super) fn wait_for_at_most(&self, max: usize) -> Result<usize, Fault> {
        let mut reported = self.reports.state.lock();
        self.reports.changed.wait_while(&mut reported, |reported| self.started - reported.count > max);
        reported.result().map(|()| self.started - reported.count)
    }

    /// The index of the thread that runs the next fsync.
    pub(super) fn next_thread(&self) -> usize {
        self.started % self.threads.len()
    }

    /// Runs `sync` on the next thread, and then `done`.
    pub(super) fn start(
        &mut self,
        sync: impl FnOnce() -> Result<(), Fault> + Send + 'static,
        done: impl Completion,
    ) {
        let position = self.started;
        let reports = self.reports.clone();
        let job = Box::new(move || reports.report_in_order(position, sync(), done));
        let (jobs, _) = &self.threads[self.next_thread()];
        jobs.send(job).expect("the threads live as long as the queue");
        self.started += 1;
    }
}

impl Drop for SyncQueue {
    fn drop(&mut self) {
        for (jobs, thread) in self.threads.drain(..) {
            drop(jobs);
            let _panic_was_printed = thread.join();
        }
    }
}

impl Reports {
    fn report_in_order(&self, position: usize, result: Result<(), Fault>, done: impl Completion) {
        let mut reported = self.state.lock();
        self.changed.wait_while(&mut reported, |reported| reported.count < position);
        if let Err(fault) = result {
            reported.first_failure.get_or_insert_with(|| fault.to_string());
        }

        // `done` may acknowledge entries. It runs under the lock, so that any frame that is written
        // after the acknowledgement counts this fsync as finished.
        done(&reported.result());
        reported.count += 1;
        self.changed.notify_all();
    }
}

impl Reported {
    fn result(&self) -> Result<(), Fault> {
        self.first_failure.clone().map_or(Ok(()), |text| Err(Fault::Other(text)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lets four fsyncs end in reverse order, which they can only if they run at the same time.
    /// Returns the reports, and whether the queue is healthy afterwards.
    fn finish_in_reverse(failing: Option<usize>) -> (Vec<(usize, bool)>, bool) {
        let mut queue = SyncQueue::new().unwrap();
        let (report, reports) = mpsc::channel();
        let mut gates = Vec::new();

        for number in 0..4 {
            let (gate, opened) = mpsc::sync_channel(0);
            gates.push(gate);
            let report = report.clone();
            let done = move |result: &Result<(), Fault>| report.send((number, result.is_ok())).unwrap();
            queue.start(move || opened.recv().unwrap(), done);
        }

        for (number, gate) in gates.iter().enumerate().rev() {
            assert_eq!(queue.wait_for_at_most(4).unwrap(), 4);
            gate.send(if failing == Some(number) { Err(Fault::disk("sync", "broken")) } else { Ok(()) })
                .unwrap();
        }

        let is_healthy = queue.wait_for_at_most(0).is_ok();
        (reports.try_iter().collect(), is_healthy)
    }

    #[test]
    fn syncs_are_reported_in_the_order_of_their_start() {
        assert_eq!(finish_in_reverse(None), (vec![(0, true), (1, true), (2, true), (3, true)], true));
    }

    #[test]
    fn no_sync_succeeds_after_a_failed_one() {
        assert_eq!(finish_in_reverse(Some(1)), (vec![(0, true), (1, false), (2, false), (3, false)], false));
    }
}
