//! Checks when the leader raises the feature level by itself.

use std::time::Duration;

use machine::{FeatureLevel, Machine};
use tokio::time::sleep;

use super::super::run::runtime;
use super::scenario::{all_serve, all_votes_recovered, leader, start, three_members, wait_for};

/// The time for going back to the older build.
const RAISE_AFTER: Duration = Duration::from_secs(60);

#[test]
fn founding_leader_leaves_time_to_go_back_after_a_late_upgrade() {
    runtime().block_on(async {
        let (cluster, all) = (three_members(None, |_| true), [1, 2, 3]);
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

        sleep(Duration::from_secs(6 * 60)).await;
        cluster.crash(3);
        cluster.builds.set_raise_after(Some(RAISE_AFTER));
        start(&cluster, [3]);
        sleep(RAISE_AFTER - Duration::from_secs(1)).await;
        assert_eq!((cluster.leader(), level()), (Some(founder), FeatureLevel::FIRST));
        wait_for(&cluster, "the level is raised", || (level() > FeatureLevel::FIRST).then_some(())).await;
    });
}
