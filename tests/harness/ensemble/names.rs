//! Lets the members find each other by host names, and controls what the names resolve to.
//!
//! Like pods, all members use the same peer port, each on its own host. Host `n` is the loopback
//! address `127.0.1.n`.

use std::fs;
use std::path::{Path, PathBuf};

use super::Ensemble;
use crate::preload;

/// Library that replaces the name lookup of the process it is preloaded into.
const SOURCE: &str = "name_lookup.c";

/// The outcome of looking up a member's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lookup {
    /// The address of this host.
    Host(u8),
    /// An error, at once.
    Fails,
    /// No answer until another outcome is set.
    Hangs,
}

/// File from which a member reads the outcomes of its lookups.
pub(crate) fn table_path(zoo_cfg: &Path) -> PathBuf {
    zoo_cfg.with_file_name("names")
}

impl Ensemble {
    /// The peer port and the election port in the first server line. They are reserved for this
    /// ensemble on all hosts.
    ///
    /// # Panics
    /// If the ensemble is a standalone server.
    #[track_caller]
    pub fn peer_ports(&self) -> (u16, u16) {
        let text = fs::read_to_string(self.directory(1).join("zoo.cfg")).expect("a member has a zoo.cfg");
        let line = text.lines().find(|line| line.starts_with("server.1=")).expect("there are server lines");
        let mut ports = line.split(':').filter_map(|port| port.parse().ok());
        ports.next().zip(ports.next()).expect("a server line has two ports")
    }

    /// Puts the members on these hosts, in the order of their ids, from their next start on. Each
    /// knows the others only by name. [`Self::set_lookups`] decides what the names resolve to.
    ///
    /// # Panics
    /// If the library cannot be compiled, or a `zoo.cfg` cannot be changed.
    #[track_caller]
    pub fn place_on_hosts(&mut self, hosts: &[u8], (peer_port, election_port): (u16, u16)) {
        let library = preload::compile_library(SOURCE).unwrap_or_else(|error| panic!("{error:#}"));
        if !self.preload.contains(&library) {
            self.preload.push(library);
        }

        for (id, host) in self.ids().zip(hosts) {
            let path = self.directory(id).join("zoo.cfg");
            let text = fs::read_to_string(&path).expect("a member has a zoo.cfg");
            let mut lines: Vec<String> =
                text.lines().filter(|line| !line.starts_with("server.")).map(Into::into).collect();
            lines.extend(self.ids().map(|other| {
                // A member whose own name has a loopback address would listen on all addresses.
                let host = if other == id { host_address(*host) } else { host_name(other) };
                format!("server.{other}={host}:{peer_port}:{election_port}")
            }));
            fs::write(&path, lines.join("\n") + "\n").expect("a member's zoo.cfg can be written");
        }
    }

    /// Sets the outcome of looking up each member's name, in the order of the ids. It takes effect
    /// at once on all members.
    ///
    /// # Panics
    /// If the files cannot be written.
    #[track_caller]
    pub fn set_lookups(&self, lookups: &[Lookup]) {
        let line = |(id, lookup): (usize, &Lookup)| match lookup {
            Lookup::Host(host) => format!("{} {}\n", host_name(id), host_address(*host)),
            Lookup::Fails => format!("{} fail\n", host_name(id)),
            Lookup::Hangs => format!("{} hang\n", host_name(id)),
        };
        let table: String = self.ids().zip(lookups).map(line).collect();

        for id in self.ids() {
            // Renamed into place, because a lookup must never read half a table.
            let path = table_path(&self.directory(id).join("zoo.cfg"));
            let temporary = path.with_extension("new");
            let written = fs::write(&temporary, &table).and_then(|()| fs::rename(&temporary, &path));
            written.unwrap_or_else(|error| panic!("write {}: {error}", path.display()));
        }
    }
}

fn host_name(id: usize) -> String {
    format!("member-{id}.test")
}

fn host_address(host: u8) -> String {
    format!("127.0.1.{host}")
}
