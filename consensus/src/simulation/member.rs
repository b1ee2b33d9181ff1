//! Holds the disks of a simulated member, and its process while it runs.

use std::sync::Arc;
use std::time::Duration;

use runtime::sim_process::SimProcess;
use storage::{log, state};

use super::apply_recorder::ApplyRecorder;
use super::builds::MemberBuild;
use super::server_lines::SimFile;
use crate::Consensus;

/// How long a member may need after a pause to notice what it has missed.
const WAKE_UP_TIME: Duration = Duration::from_millis(500);

/// A simulated member, running or not.
pub(super) struct SimMember {
    /// The id in its configuration. This is the machine's number, unless it replaces another
    /// machine.
    pub(super) id: u64,
    /// Its server lines, if they are not those of the initial members.
    pub(super) edited_file: Option<SimFile>,
    pub(super) log: log::simulated::SimLogDisk,
    pub(super) state: state::simulated::SimStateDisk,
    /// Whether a bit of its log was flipped. Such a member must not start.
    pub(super) is_damaged: bool,
    /// Whether its log and its state were ever restored from different copies. It may then refuse
    /// to start.
    pub(super) has_unrelated_volumes: bool,
    /// The build that it runs, or ran last.
    pub(super) build: MemberBuild,
    pub(super) process: Option<Arc<SimProcess>>,
    pub(super) running: Option<RunningMember>,
}

/// A running member.
#[derive(Clone)]
pub(crate) struct RunningMember {
    pub(crate) process: Arc<SimProcess>,
    pub(crate) boot: u64,
    pub(crate) consensus: Consensus,
    pub(crate) recorder: Arc<ApplyRecorder>,
}

impl RunningMember {
    /// Whether it accepts clients.
    pub(crate) fn serves(&self) -> bool {
        self.consensus.status().borrow().obstacle().is_none()
    }

    /// Whether it is paused, or has had no time to notice what happened during a pause.
    pub(crate) fn has_just_resumed(&self) -> bool {
        self.process.was_paused_within(WAKE_UP_TIME)
    }
}

impl SimMember {
    pub(super) fn repair_disks(&self) {
        self.log.repair();
        self.state.repair();
    }

    pub(super) fn has_failed(&self) -> bool {
        self.log.has_failed() || self.state.has_failed()
    }
}
