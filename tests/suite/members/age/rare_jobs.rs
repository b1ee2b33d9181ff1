//! Tests the leader's hourly jobs.

use std::time::Duration;

use harness::{Ensemble, wait};

use super::chart_members;

#[test]
fn leader_compares_each_hour_and_forgets_an_unlisted_observer() {
    let mut ensemble =
        Ensemble::prepare(&chart_members(2).with_clock_shifts().with_config_line("standaloneEnabled=false"));
    // Member 2 is an observer that only its own configuration lists. Its server line is the last
    // one.
    ensemble.set_config(1, ensemble.config(1).trim_end().rsplit_once('\n').unwrap().0);
    ensemble.set_config(2, &format!("{}:observer\n", ensemble.config(2).trim_end()));
    ensemble.start_all();

    ensemble.kill(2);
    assert!(!ensemble.log(1).contains("removing members"));

    for hours in 1..=2 {
        ensemble.set_clocks_ahead(Duration::from_mins(61 * hours));
        wait::until("the members were compared", || {
            (ensemble.log(1).matches("computed the state digest").count() as u64 == hours).then_some(())
        });
        ensemble.wait_for_line(1, &["removing members"]);
    }
}
