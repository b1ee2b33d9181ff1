//! Counts what the state contains, for operators.

use crate::apply::Machine;
use crate::{CONFIG, QUOTAS};

/// Statistics for operators.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StateStats {
    /// Znodes, including the root and the reserved ones.
    pub znodes: usize,
    /// Ephemeral znodes.
    pub ephemerals: usize,
    /// Bytes of paths and data.
    pub data_bytes: u64,
    /// Live sessions.
    pub sessions: usize,
    /// Changes in the history.
    pub history_changes: usize,
    /// Estimated memory of the history and of the older deletions, in bytes.
    pub history_bytes: u64,
    /// Replicated watches.
    pub watches: usize,
    /// Paths that have a watch.
    pub watched_paths: usize,
    /// Sessions that have a watch.
    pub watchers: usize,
    /// Estimated memory of the watches, in bytes.
    pub watches_bytes: u64,
    /// Estimated memory of znodes and sessions, in bytes.
    pub state_bytes: u64,
}

impl StateStats {
    /// Estimated memory of everything that is stored and travels in a snapshot, in bytes.
    pub const fn total_bytes(&self) -> u64 {
        self.state_bytes + self.watches_bytes + self.history_bytes
    }
}

impl Machine {
    /// Whether no client has ever changed a znode. Sessions and the member list do not count.
    pub fn is_unwritten(&self) -> bool {
        let versions = |machine: &Self, path: &str| {
            let has_client_data = path != CONFIG;
            let stat = machine.stat_at(path)?;
            Some((has_client_data.then_some(stat.mzxid), stat.pzxid, stat.aversion))
        };
        let new = Self::new();
        let initial = ["/", "/zookeeper", QUOTAS, CONFIG];
        self.tree.len() == initial.len()
            && initial.iter().all(|path| versions(self, path) == versions(&new, path))
    }

    /// Statistics for operators.
    pub fn stats(&self) -> StateStats {
        let (watches, watched_paths, watchers) = self.watches.counts();
        StateStats {
            watches,
            watched_paths,
            watchers,
            watches_bytes: self.watches.bytes(),
            znodes: self.tree.len(),
            ephemerals: self.tree.ephemerals_count(),
            data_bytes: self.tree.data_bytes(),
            sessions: self.sessions.len(),
            history_changes: self.history.len(),
            history_bytes: self.history.bytes() + self.watches.deletions.bytes() as u64,
            state_bytes: self.state_bytes(),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::{Action, Command, EntryFlags, Machine};

    #[test]
    fn change_of_the_members_is_no_write_of_a_client() {
        let mut machine = Machine::new();
        for line in ["server.1=zoo1:2888:3888", "server.1=zoo2:2888:3888"] {
            let action = Action::SetMemberList { lines: [line.into()].into() };
            machine.apply(&Command { time: machine.clock(), flags: EntryFlags::default(), action });
        }

        assert!(machine.last_zxid().get() > 0);
        assert!(machine.is_unwritten());
    }
}
