//! Wakes the leader when a session has requested a reconfiguration.

use machine::{Applied, Command, Machine, Outcome};
use tokio::sync::Notify;

use storage::replica::ApplyHook;

/// Signals that a `reconfig` request was accepted.
#[derive(Debug, Default)]
pub(crate) struct ReconfigRequested(Notify);

impl ReconfigRequested {
    /// Waits for the next request.
    pub(super) async fn wait(&self) {
        self.0.notified().await;
    }
}

impl ApplyHook for ReconfigRequested {
    fn applied(&self, _machine: &Machine, _command: &Command, applied: &Applied) {
        if matches!(applied.outcome, Outcome::ReconfigStarted { .. }) {
            self.0.notify_one();
        }
    }

    fn replaced(&self, _machine: &Machine) {
        // A leader receives no snapshot, and a new leader checks for a pending reconfiguration
        // itself.
    }
}
