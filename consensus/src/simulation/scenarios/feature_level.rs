//! Checks when the leader raises the feature level on its own.
//!
//! A raise rules out a return to the previous build. So an upgraded ensemble waits before it raises
//! the level, whereas a new ensemble starts at the newest level.

use std::time::Duration;

use machine::{FeatureLevel, Machine};
use tokio::time::sleep;

use super::steps::{all_serve, all_votes_recovered, ensemble, leader, start, three_members, wait_for};
use crate::simulation::run::runtime;

scenarios![
    first_leader_leaves_time_to_go_back_after_a_late_upgrade,
    new_ensemble_has_the_newest_level_despite_a_late_observer_and_an_early_crash
];

/// The time during which an operator can still return to the previous build.
const RAISE_AFTER: Duration = Duration::from_secs(60);

/// An ensemble bootstraps at the previous level, and its last member is upgraded later. The leader
/// that bootstrapped it must wait for `RAISE_AFTER` like any other, and then raise the level.
fn first_leader_leaves_time_to_go_back_after_a_late_upgrade() {
    runtime().block_on(async {
        let cluster = three_members(None, |_| true);
        let all = [1, 2, 3];

        // Member 3 holds the level down until its restart.
        cluster.builds.set_raise_after(None);
        start(&cluster, [3]);
        sleep(Duration::from_secs(1)).await;
        cluster.builds.set_raise_after(Some(RAISE_AFTER));
        start(&cluster, [1, 2]);
        all_serve(&cluster, &all).await;
        all_votes_recovered(&cluster).await;
        let first_leader = leader(&cluster, &all).await;
        assert_ne!(first_leader, 3, "the first leader must lead through the upgrade");
        let level = || cluster.running(first_leader).unwrap().consensus.read(Machine::feature_level);

        // Upgrade member 3.
        cluster.crash(3);
        cluster.builds.set_raise_after(Some(RAISE_AFTER));
        start(&cluster, [3]);

        sleep(RAISE_AFTER - Duration::from_secs(1)).await;
        assert_eq!((cluster.leader(), level()), (Some(first_leader), FeatureLevel::LAST_RELEASED));
        wait_for(&cluster, "the level is raised", || (level() > FeatureLevel::LAST_RELEASED).then_some(()))
            .await;
    });
}

/// The first leader of a new ensemble crashes within its first 300 ms, and the observer starts only
/// then. The ensemble must still reach the newest level without waiting for `RAISE_AFTER`.
fn new_ensemble_has_the_newest_level_despite_a_late_observer_and_an_early_crash() {
    for millis in (0..300).step_by(20) {
        runtime().block_on(async {
            let cluster = ensemble(None, 3, 1);
            cluster.builds.set_raise_after(Some(RAISE_AFTER));
            start(&cluster, 1..=3);

            let first = wait_for(&cluster, "one leads", || cluster.leader()).await;
            sleep(Duration::from_millis(millis)).await;
            cluster.crash(first);
            start(&cluster, [first, 4]);
            all_serve(&cluster, &[1, 2, 3, 4]).await;

            let level = || cluster.running(4).unwrap().consensus.read(Machine::feature_level);
            wait_for(&cluster, "the observer has the newest level", || {
                (level() == FeatureLevel::NEWEST).then_some(())
            })
            .await;
        });
    }
}
