//! Limits the number of HTTP connections, without letting idle or slow ones lock others out.
//!
//! Each connection occupies a slot. When all are taken, a new connection evicts the oldest one in
//! the earliest [`Stage`], once that one is overdue. A backup is never evicted.
use std::sync::Arc;

use parking_lot::Mutex;
use proto::limits::{ADMIN_CONNECTIONS_MAX, ADMIN_IDLE_AFTER, ADMIN_SLOW_AFTER};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

/// The open connections of one port.
pub(super) struct Slots {
    permits: Arc<Semaphore>,
    /// Oldest first.
    open: Vec<Slot>,
}

/// The slot of one connection. Clones share it.
#[derive(Clone, Debug)]
pub(super) struct Slot {
    since: Instant,
    stage: Arc<Mutex<Stage>>,
    /// Cancelled when the connection has ended, or must end.
    pub(super) closed: CancellationToken,
}

/// How far a connection has progressed. Connections in the earliest stage are evicted first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    /// The request head has not arrived yet.
    Waiting,
    Answering,
    /// An authorized operator is receiving a backup.
    Backup,
}

impl Slots {
    pub(super) fn new() -> Self {
        Self { permits: Arc::new(Semaphore::new(ADMIN_CONNECTIONS_MAX)), open: Vec::new() }
    }

    /// Waits for a free slot, evicting an overdue connection if necessary. Dropping the permit
    /// frees the slot.
    pub(super) async fn take(&mut self, shutdown: &CancellationToken) -> (Slot, OwnedSemaphorePermit) {
        loop {
            self.open.retain(|slot| !slot.closed.is_cancelled());
            if self.open.len() >= ADMIN_CONNECTIONS_MAX
                && let Some(slot) = self.open.iter().min_by_key(|slot| slot.stage())
                && slot.is_overdue()
            {
                slot.closed.cancel();
            }

            if let Ok(Ok(permit)) = timeout(ADMIN_IDLE_AFTER / 4, self.permits.clone().acquire_owned()).await
            {
                let stage = Arc::new(Mutex::new(Stage::Waiting));
                let slot = Slot { since: Instant::now(), stage, closed: shutdown.child_token() };
                self.open.push(slot.clone());
                return (slot, permit);
            }
        }
    }
}

impl Slot {
    pub(super) fn stage(&self) -> Stage {
        *self.stage.lock()
    }

    pub(super) fn enter(&self, stage: Stage) {
        *self.stage.lock() = stage;
    }

    fn is_overdue(&self) -> bool {
        match self.stage() {
            Stage::Waiting => self.since.elapsed() >= ADMIN_IDLE_AFTER,
            Stage::Answering => self.since.elapsed() >= ADMIN_SLOW_AFTER,
            Stage::Backup => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn idle_connections_make_room_first_then_slow_ones_and_never_backups() {
        let mut slots = Slots::new();
        let shutdown = CancellationToken::new();
        let closed = Arc::new(Mutex::new(Vec::new()));
        let stages = [Stage::Backup, Stage::Answering, Stage::Waiting, Stage::Waiting];

        for number in 0..ADMIN_CONNECTIONS_MAX + 3 {
            let (slot, permit) = slots.take(&shutdown).await;
            let closed = closed.clone();
            slot.enter(stages.get(number).copied().unwrap_or(Stage::Backup));
            tokio::spawn(async move {
                slot.closed.cancelled().await;
                closed.lock().push(number);
                drop(permit);
            });
        }

        assert_eq!(*closed.lock(), [2, 3, 1]);
        assert!(timeout(10 * ADMIN_SLOW_AFTER, slots.take(&shutdown)).await.is_err());
    }
}
