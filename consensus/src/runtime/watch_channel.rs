//! Wraps tokio's watch channel, so that a simulation wakes receivers in the order of their waits.
//!
//! Tokio wakes them in random order, so a seed would not repeat its run. It can seed this order
//! (`Builder::rng_seed`), but only with `--cfg tokio_unstable`, which every test build would need.
//! Real members in the same build wait in tokio's channel, as those of a release do.

use std::sync::Arc;

use openraft::async_runtime::watch as openraft_watch;
use openraft::{OptionalSend, OptionalSync};
use tokio::sync::watch::error::RecvError;
use tokio::sync::{Notify, watch};

use super::sim_process::is_simulation;

pub use tokio::sync::watch::{Ref, error};

/// A task that waits this often after all senders are gone loops forever, and simulated time stands
/// still.
const FUTILE_WAITS_MAX: u64 = 10_000;

/// Like `tokio::sync::watch::channel`.
pub fn channel<T>(value: T) -> (Sender<T>, Receiver<T>) {
    let sender = Sender::new(value);
    let receiver = sender.subscribe();
    (sender, receiver)
}

/// Sends new values.
#[derive(Debug)]
pub struct Sender<T> {
    inner: watch::Sender<T>,
    /// Dropped after `inner`, so that the woken receivers find the channel closed.
    waiters: Arc<Waiters>,
}

/// The receivers that wait in order. The last sender wakes them when it is dropped.
#[derive(Debug, Default)]
struct Waiters(Arc<Notify>);

impl Drop for Waiters {
    fn drop(&mut self) {
        self.0.notify_waiters();
    }
}

/// Receives the latest value.
#[derive(Debug)]
pub struct Receiver<T> {
    inner: watch::Receiver<T>,
    changes: Arc<Notify>,
    /// How often it waited for a change after all senders were gone.
    futile_waits: u64,
}

impl<T> Sender<T> {
    /// Creates a sender without receivers.
    pub fn new(value: T) -> Self {
        Self { inner: watch::Sender::new(value), waiters: Arc::default() }
    }

    /// Creates a receiver that sees all later changes.
    pub fn subscribe(&self) -> Receiver<T> {
        Receiver { inner: self.inner.subscribe(), changes: self.waiters.0.clone(), futile_waits: 0 }
    }

    /// Borrows the value.
    pub fn borrow(&self) -> Ref<'_, T> {
        self.inner.borrow()
    }

    /// Changes the value, and notifies receivers if `modify` returns true.
    pub fn send_if_modified(&self, modify: impl FnOnce(&mut T) -> bool) -> bool {
        let modified = self.inner.send_if_modified(modify);
        if modified {
            self.waiters.0.notify_waiters();
        }
        modified
    }

    /// Changes the value and notifies receivers.
    pub fn send_modify(&self, modify: impl FnOnce(&mut T)) {
        self.inner.send_modify(modify);
        self.waiters.0.notify_waiters();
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
        self.inner.borrow()
    }

    /// Borrows the value and marks it as seen.
    pub fn borrow_and_update(&mut self) -> Ref<'_, T> {
        self.inner.borrow_and_update()
    }

    /// Waits for a value that was not seen yet.
    ///
    /// # Errors
    /// If all senders are gone.
    pub async fn changed(&mut self) -> Result<(), RecvError> {
        while is_simulation() {
            let change = self.changes.notified();
            match self.inner.has_changed() {
                Ok(false) => change.await,
                Ok(true) => {
                    self.inner.mark_unchanged();
                    return Ok(());
                }
                Err(_) => {
                    self.futile_waits += 1;
                    assert!(self.futile_waits < FUTILE_WAITS_MAX, "a task keeps waiting without a sender");
                    break;
                }
            }
        }
        self.inner.changed().await
    }

    /// Waits for a value that `wanted` accepts.
    ///
    /// # Errors
    /// If all senders are gone.
    pub async fn wait_for(&mut self, mut wanted: impl FnMut(&T) -> bool) -> Result<Ref<'_, T>, RecvError> {
        if !is_simulation() {
            return self.inner.wait_for(wanted).await;
        }
        while !wanted(&self.borrow_and_update()) {
            self.changed().await?;
        }
        Ok(self.borrow())
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        Self { inner: self.inner.clone(), waiters: self.waiters.clone() }
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        Self { inner: self.inner.clone(), changes: self.changes.clone(), futile_waits: 0 }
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
        if self.inner.is_closed() {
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
    async fn changed(&mut self) -> Result<(), openraft_watch::RecvError> {
        Self::changed(self).await.map_err(|_| openraft_watch::RecvError(()))
    }

    fn borrow_watched(&self) -> Ref<'_, T> {
        self.borrow()
    }

    fn borrow_and_update(&mut self) -> Ref<'_, T> {
        Self::borrow_and_update(self)
    }
}
