//! Waits for lines in the logs of members.

use super::Ensemble;
use crate::wait;

impl Ensemble {
    /// Waits until a member has logged a line with all these parts.
    #[track_caller]
    pub fn wait_for_line(&self, id: usize, parts: &[&str]) {
        wait::until(&format!("member {id} logged {parts:?}"), || {
            self.log(id).lines().any(|line| parts.iter().all(|part| line.contains(part))).then_some(())
        });
    }
}
