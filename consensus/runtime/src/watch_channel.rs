//! Shares a value with tasks that wait for its changes, like tokio's watch channel.
//!
//! Tokio's channel spreads its waiting receivers over eight lists at random. With it, a simulated
//! seed would not repeat its run. Each change also locks all eight lists, and openraft changes
//! several channels in each step. This channel has one list, and wakes the receivers in the order
//! in which they began to wait.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use openraft_rt::watch as openraft_watch;
use openraft_rt::{OptionalSend, OptionalSync};
use parking_lot::RwLock;
use tokio::sync::Notify;
use tokio::task::coop::consume_budget;

pub use openraft_watch::RecvError;
pub use parking_lot::RwLockReadGuard as Ref;

/// Creates a sender and a receiver.
pub fn channel<T>(value: T) -> (Sender<T>, Receiver<T>) {
    let sender = Sender::new(value);
    let receiver = sender.subscribe();
    (sender, receiver)
}

#[derive(Debug)]
struct Shared<T> {
    value: RwLock<T>,
    /// Counts the changes. It changes only while `value` is locked for writing.
    version: AtomicU64,
    is_closed: AtomicBool,
    changes: Notify,
}

/// Sends new values.
#[derive(Debug)]
pub struct Sender<T>(Arc<OpenChannel<T>>);

/// Closes the channel when the last sender is dropped.
#[derive(Debug)]
struct OpenChannel<T> {
    shared: Arc<Shared<T>>,
}

impl<T> Drop for OpenChannel<T> {
    fn drop(&mut self) {
        self.shared.is_closed.store(true, Ordering::SeqCst);
        self.shared.changes.notify_waiters();
    }
}

/// Receives the latest value.
#[derive(Debug)]
pub struct Receiver<T> {
    shared: Arc<Shared<T>>,
    /// The version of the last value that it has seen.
    seen: u64,
}

impl<T> Sender<T> {
    /// Creates a sender without receivers.
    pub fn new(value: T) -> Self {
        let shared = Shared {
            value: value.into(),
            version: 0.into(),
            is_closed: false.into(),
            changes: Notify::new(),
        };
        Self(Arc::new(OpenChannel { shared: Arc::new(shared) }))
    }

    /// Creates a receiver that sees all later changes.
    pub fn subscribe(&self) -> Receiver<T> {
        Receiver { shared: self.0.shared.clone(), seen: self.0.shared.version.load(Ordering::SeqCst) }
    }

    /// Borrows the value.
    pub fn borrow(&self) -> Ref<'_, T> {
        self.0.shared.value.read()
    }

    /// Changes the value, and notifies receivers if `modify` returns true.
    pub fn send_if_modified(&self, modify: impl FnOnce(&mut T) -> bool) -> bool {
        let shared = &self.0.shared;
        let mut value = shared.value.write();
        if !modify(&mut value) {
            return false;
        }

        shared.version.fetch_add(1, Ordering::SeqCst);
        drop(value);
        shared.changes.notify_waiters();
        true
    }

    /// Changes the value and notifies receivers.
    pub fn send_modify(&self, modify: impl FnOnce(&mut T)) {
        self.send_if_modified(|value| {
            modify(value);
            true
        });
    }

    /// Replaces the value, notifies receivers and returns the old value.
    pub fn send_replace(&self, mut value: T) -> T {
        self.send_modify(|old| std::mem::swap(old, &mut value));
        value
    }
}

impl<T> Receiver<T> {
    /// Borrows the value.
    pub fn borrow(&self) -> Ref<'_, T> {
        self.shared.value.read()
    }

    /// Borrows the value and marks it as seen.
    pub fn borrow_and_update(&mut self) -> Ref<'_, T> {
        self.shared.read(&mut self.seen)
    }

    /// Waits for a value that was not seen yet.
    ///
    /// # Errors
    /// If all senders are gone.
    pub async fn changed(&mut self) -> Result<(), RecvError> {
        self.seen = self.shared.version_after(self.seen).await?;
        Ok(())
    }

    /// Waits for a value that `wanted` accepts.
    ///
    /// # Errors
    /// If all senders are gone.
    pub async fn wait_for(&mut self, mut wanted: impl FnMut(&T) -> bool) -> Result<Ref<'_, T>, RecvError> {
        loop {
            if let Some(value) = Some(self.shared.read(&mut self.seen)).filter(|value| wanted(value)) {
                return Ok(value);
            }
            self.shared.version_after(self.seen).await?;
        }
    }
}

impl<T> Shared<T> {
    fn read(&self, seen: &mut u64) -> Ref<'_, T> {
        let value = self.value.read();
        *seen = self.version.load(Ordering::SeqCst);
        value
    }

    /// Waits for another version than `seen`, and returns it. Fails if all senders are gone first.
    async fn version_after(&self, seen: u64) -> Result<u64, RecvError> {
        loop {
            // In this order, so that neither a wake-up nor the last value is lost.
            let change = self.changes.notified();
            let is_closed = self.is_closed.load(Ordering::SeqCst);
            let version = self.version.load(Ordering::SeqCst);

            #[cfg(any(test, feature = "simulation"))]
            if is_closed {
                super::sim_process::record_futile_wait();
            }
            if version != seen || is_closed {
                // A task that never has to wait must still let the others run.
                consume_budget().await;
                return (version != seen).then_some(version).ok_or(RecvError(()));
            }
            change.await;
        }
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        Self { shared: self.shared.clone(), seen: self.seen }
    }
}

/// The channel type for openraft.
pub struct Watch;

impl openraft_watch::Watch for Watch {
    type Sender<T: OptionalSend + OptionalSync> = Sender<T>;
    type Receiver<T: OptionalSend + OptionalSync> = Receiver<T>;
    type Ref<'a, T: OptionalSend + 'a> = Ref<'a, T>;

    fn channel<T: OptionalSend + OptionalSync>(value: T) -> (Sender<T>, Receiver<T>) {
        channel(value)
    }
}

impl<T: OptionalSend + OptionalSync> openraft_watch::WatchSender<Watch, T> for Sender<T> {
    fn send(&self, value: T) -> Result<(), openraft_watch::SendError<T>> {
        // All senders together hold one reference, and each receiver holds one.
        if Arc::strong_count(&self.0.shared) == 1 {
            return Err(openraft_watch::SendError(value));
        }
        self.send_replace(value);
        Ok(())
    }

    fn send_if_modified<F>(&self, modify: F) -> bool
    where
        F: FnOnce(&mut T) -> bool,
    {
        Self::send_if_modified(self, modify)
    }

    fn borrow_watched(&self) -> Ref<'_, T> {
        self.borrow()
    }

    fn subscribe(&self) -> Receiver<T> {
        Self::subscribe(self)
    }
}

impl<T: OptionalSend + OptionalSync> openraft_watch::WatchReceiver<Watch, T> for Receiver<T> {
    async fn changed(&mut self) -> Result<(), RecvError> {
        Self::changed(self).await
    }

    fn borrow_watched(&self) -> Ref<'_, T> {
        self.borrow()
    }

    fn borrow_and_update(&mut self) -> Ref<'_, T> {
        Self::borrow_and_update(self)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn receiver_sees_each_last_value_once_and_then_the_end() {
        let (sender, mut receiver) = channel(0);
        let mut changed = || receiver.changed().now_or_never().map(|result| result.is_ok());

        sender.send_if_modified(|_| false);
        drop(sender.clone());
        assert_eq!(changed(), None);

        sender.send_replace(1);
        sender.send_replace(2);
        assert_eq!([changed(), changed()], [Some(true), None]);

        sender.send_replace(3);
        drop(sender);
        assert_eq!([changed(), changed()], [Some(true), Some(false)]);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn no_wake_up_is_lost_between_threads() {
        let counter = Sender::new(0);
        let count_alternately = async |first: u32, counter: Sender<u32>| {
            for expected in (first..10_000).step_by(2) {
                drop(counter.subscribe().wait_for(|count| *count == expected).await);
                counter.send_replace(expected + 1);
            }
        };

        let other = tokio::spawn(count_alternately(1, counter.clone()));
        count_alternately(0, counter.clone()).await;
        other.await.unwrap();
        assert_eq!(*counter.borrow(), 10_000);
    }
}
