//! Runs members with another version of the server.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::Ensemble;
use crate::{ServerKind, corral_binary};

impl Ensemble {
    /// Selects the binary that a member runs from its next start on. `None` is the one under test.
    pub fn set_binary(&mut self, id: usize, binary: Option<PathBuf>) {
        self.members[id - 1].binary = binary;
    }

    /// Selects the server for all later starts.
    pub fn set_server(&mut self, server: ServerKind) {
        self.server = server;
    }

    /// Starts a member with `corral migrate`, to follow the ZooKeeper of this `zoo.cfg`.
    pub fn start_migration(&mut self, id: usize, from: &Path) {
        let member = &mut self.members[id - 1];
        assert!(member.child.is_none(), "member {id} runs already");

        let log = || {
            File::options()
                .create(true)
                .append(true)
                .open(member.directory.join("log"))
                .expect("open the log")
        };

        let mut command = Command::new(corral_binary().expect("the server is built"));
        command.args(["migrate", "--from"]).args([from, &member.directory.join("zoo.cfg")]);
        member.child = Some(command.stdout(log()).stderr(log()).spawn().expect("start the migration"));
    }
}
