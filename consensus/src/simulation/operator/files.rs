//! Edits and reloads the server lines of simulated machines.

use std::time::Duration;

use crate::simulation::cluster::SimCluster;
use crate::simulation::server_lines::{SimFile, file_of, server_list};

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
