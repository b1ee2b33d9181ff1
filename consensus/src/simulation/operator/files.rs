//! Edits and reloads the server lines of simulated machines.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::simulation::cluster::SimCluster;
use crate::simulation::requests::server_line_at;
use proto::server_list::ServerList;

/// The server lines of one `zoo.cfg`, by member id.
pub(in crate::simulation) type SimFile = BTreeMap<u64, SimLine>;

/// One server line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::simulation) struct SimLine {
    /// The number in the host name. Without a DNS record, that is the number of the machine.
    pub(in crate::simulation) host: u64,
    pub(in crate::simulation) votes: bool,
}

/// The file for these members, each on the host with its own number. `true` marks a voter.
pub(in crate::simulation) fn file_of(members: &BTreeMap<u64, bool>) -> SimFile {
    members.iter().map(|(id, votes)| (*id, SimLine { host: *id, votes: *votes })).collect()
}

/// The lines as a member reads them.
pub(in crate::simulation) fn server_list(file: &SimFile) -> ServerList {
    ServerList::parse(&Vec::from_iter(
        file.iter().map(|(id, line)| server_line_at(*id, line.host, !line.votes)),
    ))
}

impl SimCluster {
    /// Replaces the file of a machine, which takes effect at its next start or reload.
    pub(in crate::simulation) fn edit_file(&self, machine: u64, file: SimFile) {
        let numbers = file.iter().flat_map(|(id, line)| [*id, line.host]);
        self.checker.record_fault("files edited", &Vec::from_iter([machine].into_iter().chain(numbers)));
        self.sim_members.lock().get_mut(&machine).expect("the machine exists").edited_file = Some(file);
    }

    /// The file of a machine. That of a spare lists only the initial members.
    pub(in crate::simulation) fn file(&self, machine: u64) -> SimFile {
        let edited = self.sim_members.lock()[&machine].edited_file.clone();
        edited.unwrap_or_else(|| file_of(&self.first_members()))
    }

    /// Does what SIGHUP does. A member that is starting handles the signal once it has started.
    pub(in crate::simulation) async fn reload(&self, machine: u64) {
        self.checker.record_fault("reloads", &[machine]);
        while self.sim_members.lock()[&machine].process.is_some() {
            if let Some(running) = self.running(machine) {
                return running.consensus.reload(server_list(&self.file(machine)));
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}
