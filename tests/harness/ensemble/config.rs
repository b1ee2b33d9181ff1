//! Reads and changes the `zoo.cfg` of a member. A change takes effect at the member's next start.

use std::fs;
use std::net::SocketAddr;

use super::Ensemble;

/// Settings that save CPU time. A failover takes less than twice as long as with the defaults, and
/// a member allocates no disk ballast when it starts.
pub(super) const THRIFTY_LINES: &str = "corral.heartbeatMs=200\ncorral.electionTimeoutMinMs=220\n\
                                        corral.electionTimeoutMaxMs=360\ncorral.diskReserveMiB=0\n";

impl Ensemble {
    /// The text of a member's `zoo.cfg`.
    pub fn config(&self, id: usize) -> String {
        fs::read_to_string(self.directory(id).join("zoo.cfg")).expect("a member has a zoo.cfg")
    }

    /// Replaces a member's `zoo.cfg`.
    pub fn set_config(&self, id: usize, text: &str) {
        fs::write(self.directory(id).join("zoo.cfg"), text).expect("a member's zoo.cfg can be written");
    }

    /// Replaces a text in a member's `zoo.cfg`, which must contain it.
    #[track_caller]
    pub fn edit_config(&self, id: usize, old: &str, new: &str) {
        let config = self.config(id);
        assert!(config.contains(old), "no `{old}` in:\n{config}");
        self.set_config(id, &config.replace(old, new));
    }

    /// Keeps only the server lines of `members` in a member's `zoo.cfg`, and comments out the rest.
    pub fn set_members(&self, id: usize, members: &[usize]) {
        let mut text = self.config(id).replace("#server.", "server.");
        for other in self.ids().filter(|other| !members.contains(other)) {
            text = text.replace(&format!("server.{other}="), &format!("#server.{other}="));
        }
        self.set_config(id, &text);
    }

    /// Appends a line to a member's `zoo.cfg`.
    pub fn append_config_line(&self, id: usize, line: &str) {
        self.set_config(id, &format!("{}\n{line}\n", self.config(id).trim_end()));
    }

    /// Stops a member, appends a line to its `zoo.cfg`, and starts it without waiting.
    #[track_caller]
    pub fn restart_with(&mut self, id: usize, line: &str) {
        self.stop(id);
        self.append_config_line(id, line);
        self.start_member(id);
    }

    /// A member's own server line with this role and its client address, as `reconfig` takes it.
    pub fn server_line(&self, id: usize, role: &str) -> String {
        let text = self.config(id);
        let own_line = text.lines().find(|line| line.starts_with(&format!("server.{id}=")));
        format!("{}:{role};{}", own_line.expect("the file of a member lists it"), self.address(id))
    }

    /// The address of a member's `corral.keeperPort`.
    ///
    /// # Panics
    /// If it has none.
    pub fn keeper_address(&self, id: usize) -> SocketAddr {
        self.configured_address(id, "corral.keeperPort=").expect("the member has Keeper's port")
    }

    /// The address of a member's `secureClientPort`.
    ///
    /// # Panics
    /// If it has none.
    pub fn secure_address(&self, id: usize) -> SocketAddr {
        self.configured_address(id, "secureClientPort=").expect("the member has a port for TLS")
    }

    fn configured_address(&self, id: usize, prefix: &str) -> Option<SocketAddr> {
        let port = self.config(id).lines().find_map(|line| line.strip_prefix(prefix)?.parse().ok())?;
        Some((self.address(id).ip(), port).into())
    }
}
