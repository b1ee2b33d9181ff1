//! Defines the position in the log at which something was recorded.

use machine::{Machine, Millis};
use proto::Zxid;
use serde::{Deserialize, Serialize};

/// A position in the log: the last zxid, and the leader's time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Moment {
    /// The position among the transactions.
    pub zxid: Zxid,
    /// The wall time at that position.
    pub time: Millis,
}

impl Moment {
    /// The position of a state.
    pub fn of(machine: &Machine) -> Self {
        Self { zxid: machine.last_zxid(), time: machine.clock() }
    }
}
