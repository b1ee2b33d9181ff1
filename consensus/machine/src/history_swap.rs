//! Lets a new state replace the current one without holding both histories in memory.
//!
//! The history of recent changes is large. So a member that installs a snapshot discards its old
//! history first, and then adds the transactions of the new one to the new state one by one. The
//! logs of older deletions count as part of the history here.

use crate::apply::Machine;
use crate::deletion_log::DeletionsRecord;
use crate::history::{History, HistoryLimits, HistoryRecord};
use crate::records::{RestoreError, restore_deletions, restore_transaction};

impl Machine {
    /// Takes the history out, so that the caller can free its memory. The state still answers
    /// reads, but it must apply no further command.
    pub fn discard_history(&mut self) -> impl Sized + Send + use<> {
        let empty = History::new(HistoryLimits::default(), self.globals.last_zxid);
        (
            std::mem::replace(&mut self.history, empty),
            self.tree.take_deleted(),
            self.watches.deletions.discard_logs(),
        )
    }

    /// Whether the state can still tell which events a client has missed. It cannot after
    /// [`Self::discard_history`].
    pub fn has_history(&self) -> bool {
        self.history.pruned_to() <= self.globals.pruned_to
    }

    /// Adds the next transaction to a state that was restored without its history.
    ///
    /// # Errors
    /// If the transaction is out of order, or does not belong to this state.
    pub fn restore_transaction(&mut self, record: HistoryRecord) -> Result<(), RestoreError> {
        restore_transaction(self.globals, &mut self.tree, &mut self.history, record)
    }

    /// Adds the next chunk of a deletion log to such a state.
    ///
    /// # Errors
    /// If the chunk is out of order, or does not belong to this state.
    pub fn restore_deletions(&mut self, record: &DeletionsRecord) -> Result<(), RestoreError> {
        restore_deletions(&mut self.watches, record)
    }
}
