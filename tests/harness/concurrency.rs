//! Limits how many ensembles run at the same time.
//!
//! The tests of one file run in parallel. An ensemble has three processes that must elect, sync and
//! answer in time. Too many of them would measure only the load of the machine.

use std::sync::{Condvar, Mutex, PoisonError};
use std::thread::ThreadId;

/// Upper limit on any machine.
const ENSEMBLES_MAX: usize = 4;

/// One entry for each running ensemble: the thread that started it.
static PERMIT_HOLDERS: Mutex<Vec<ThreadId>> = Mutex::new(Vec::new());
static PERMIT_RELEASED: Condvar = Condvar::new();

/// Permit to run one ensemble. Dropping it releases the permit.
#[derive(Debug)]
pub(crate) struct EnsemblePermit(ThreadId);

impl EnsemblePermit {
    /// Waits for a permit. A thread that already has one does not wait, because it could otherwise
    /// wait for itself.
    pub(crate) fn acquire() -> Self {
        let limit =
            std::thread::available_parallelism().map_or(1, |cores| (cores.get() / 2).clamp(1, ENSEMBLES_MAX));
        let thread = std::thread::current().id();
        let running = PERMIT_HOLDERS.lock().unwrap_or_else(PoisonError::into_inner);
        let mut running = PERMIT_RELEASED
            .wait_while(running, |running| running.len() >= limit && !running.contains(&thread))
            .unwrap_or_else(PoisonError::into_inner);
        running.push(thread);
        Self(thread)
    }
}

impl Drop for EnsemblePermit {
    fn drop(&mut self) {
        let mut running = PERMIT_HOLDERS.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(position) = running.iter().position(|thread| *thread == self.0) {
            running.swap_remove(position);
        }
        PERMIT_RELEASED.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;
    use crate::wait::TIMEOUT;

    #[test]
    fn thread_with_a_permit_never_waits() {
        let (sender, receiver) = mpsc::channel();
        std::thread::spawn(move || {
            let permits: Vec<EnsemblePermit> =
                (0..=ENSEMBLES_MAX).map(|_| EnsemblePermit::acquire()).collect();
            sender.send(permits.len())
        });
        assert_eq!(receiver.recv_timeout(TIMEOUT), Ok(ENSEMBLES_MAX + 1));
    }
}
