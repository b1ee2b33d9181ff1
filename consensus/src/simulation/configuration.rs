//! Randomizes the settings that an operator chooses, so that no bug hides behind the usual values.

use std::time::Duration;

use runtime::ElectionTimeouts;
use runtime::rng::SimRng;

use super::cluster::{Distances, SimCluster};
use crate::peer::simulated::NetworkFaults;

impl SimCluster {
    /// Draws the election timeouts, `tickTime`, `syncLimit` and the distances.
    pub(super) fn draw_configuration(&mut self) {
        let any_of = |millis: &[u64]| Duration::from_millis(self.rng.choose(millis));
        self.tick = any_of(&[100, 200, 500, 500, 2_000, 2_000, 3_000]);
        self.sync_limit = any_of(&[1_000, 1_000, 2_000, 4_000, 5_000]);

        // `chance` takes a probability per thousand, so 400 is 40%.
        if self.rng.chance(400) {
            self.timeouts = ElectionTimeouts::default();
        }

        if self.rng.chance(500) {
            self.network.pipeline_streams(8);
        }

        let between_voters = any_of(&[0, 0, 0, 10, 60]);
        self.distances = Distances { between_voters, to_observers: between_voters + any_of(&[0, 50, 250]) };
        self.restore_distances();
    }

    /// Stops injecting late, lost and duplicated messages, and restores the configured round-trip
    /// times. A random delay of up to 3 ms remains.
    pub(super) fn clear_network_faults(&self) {
        self.network.set_faults(NetworkFaults { delay: 0..3, late: 0, lost: 0, duplicated: 0 });
        self.restore_distances();
    }

    /// The round trip from this member to a voter.
    pub(super) fn round_trip(&self, member: u64) -> Duration {
        let is_observer = (self.voters + 1..=self.voters + self.observers).contains(&member);
        if is_observer { self.distances.to_observers } else { self.distances.between_voters }
    }

    fn restore_distances(&self) {
        for (one, other) in self.links() {
            self.network.set_round_trip(one, other, self.round_trip(one).max(self.round_trip(other)));
        }
    }
}

/// Draws a session timeout of 1 to 120 s. Half are short, so that sessions expire within a run.
pub fn draw_session_timeout(rng: &SimRng) -> Duration {
    // Even numbers only, because tests mark special requests by an odd timeout.
    2 * rng.millis(500..rng.choose(&[2_500, 2_500, 15_000, 60_000]))
}
