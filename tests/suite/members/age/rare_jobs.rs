//! Tests the leader's hourly job.

use std::time::Duration;

use harness::{Ensemble, wait};

use super::chart_members;

#[test]
fn leader_compares_the_members_each_hour() {
    // With one voter, a jump of the clocks causes no election.
    let mut options = chart_members(2).with_clock_shifts();
    options.observers = 1;
    let ensemble = Ensemble::start(&options);

    for hours in 1..=2 {
        ensemble.set_clocks_ahead(Duration::from_mins(61 * hours));
        wait::until("the members were compared", || {
            (ensemble.log(1).matches("computed the state digest").count() as u64 == hours).then_some(())
        });
    }
}
