//! Selects, starts and kills several members at once.

use super::Ensemble;

impl Ensemble {
    /// Ids of the ordinary members except this one.
    pub fn others(&self, excluded: usize) -> Vec<usize> {
        self.ids().filter(|id| *id != excluded).collect()
    }

    /// Starts all members that are not running, and waits until the ensemble serves.
    #[track_caller]
    pub fn start_all(&mut self) {
        for id in 1..=self.members.len() {
            if self.pid(id).is_none() {
                self.start_member(id);
            }
        }
        self.wait_until_serving();
    }

    /// Kills all running ordinary members.
    #[track_caller]
    pub fn kill_all(&mut self) {
        let running: Vec<usize> = self.ids().filter(|id| self.pid(*id).is_some()).collect();
        running.into_iter().for_each(|id| self.kill(id));
    }
}
