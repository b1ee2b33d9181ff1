//! Checks when the leader raises the feature level by itself.

use std::time::Duration;

use machine::{FeatureLevel, Machine};
use tokio::time::sleep;

use super::steps::{all_serve, all_votes_recovered, ensemble, leader, start, three_members, wait_for};
use crate::simulation::run::runtime;

scenarios![
    founding_leader_leaves_time_to_go_back_after_a_late_upgrade,
    new_ensemble_has_the_newest_level_despite_a_late_observer_and_an_early_crash
];

/// The time for going back to the older build.
const RAISE_AFTER: Duration = Duration::from_secs(60);

fn founding_leader_leaves_time_to_go_back_after_a_late_upgrade() {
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
        let founder = leader(&cluster, &all).await;
        assert_ne!(founder, 3, "the founder must lead through the upgrade");
        let level = || cluster.running(founder).unwrap().consensus.read(Machine::feature_level);

        cluster.crash(3);
        cluster.builds.set_raise_after(Some(RAISE_AFTER));
        start(&cluster, [3]);
        sleep(RAISE_AFTER - Duration::from_secs(1)).await;
        assert_eq!((cluster.leader(), level()), (Some(founder), FeatureLevel::FIRST));
        wait_for(&cluster, "the level is raised", || (level() > FeatureLevel::FIRST).then_some(())).await;
    });
}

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
            wait_for(&cluster, "it has the level", || (level() == FeatureLevel::NEWEST).then_some(())).await;
        });
    }
}
