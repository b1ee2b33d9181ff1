//! Holds what all phases of a member's process share.

use anyhow::Result;
use node_config::Config;
use tokio::runtime::Runtime;

use crate::control::Control;
use crate::record::MigrationRecord;

/// The parts of a member's process that all its phases use.
pub(super) struct Process<'a> {
    pub(super) config: &'a Config,
    /// The directory through which the process talks to the operator's commands.
    pub(super) control: &'a Control,
    pub(super) record: MigrationRecord,
    pub(super) runtime: &'a Runtime,
    pub(super) print: Print,
    /// Whether the process has received SIGTERM.
    pub(super) is_stopped: &'a dyn Fn() -> bool,
}

impl Process<'_> {
    /// Changes the record. The change is durable on return.
    pub(super) fn update(&mut self, change: impl FnOnce(&mut MigrationRecord)) -> Result<()> {
        let before = self.record.clone();
        change(&mut self.record);
        if self.record == before { Ok(()) } else { self.control.save(&self.record) }
    }
}

/// Shows a line to the operator.
pub type Print = fn(&str);
