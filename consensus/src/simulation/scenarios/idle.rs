//! Checks that members without requests mostly sleep.

use std::time::Duration;

use tokio::time::sleep;

use super::steps::{all_serve, all_votes_recovered, start, three_members};
use crate::simulation::run::runtime;

scenarios![idle_members_sleep];

/// How long the members are observed.
const OBSERVATION_TIME: Duration = Duration::from_secs(60);

/// How often tasks of all three members may wake between two heartbeats. Four of these are
/// the two tasks on each follower that watch openraft's server metrics.
const WAKEUPS_MAX: u64 = 44;

fn idle_members_sleep() {
    runtime().block_on(async {
        let cluster = three_members(None, |_| true);
        start(&cluster, 1..=3);
        all_serve(&cluster, &[1, 2, 3]).await;
        all_votes_recovered(&cluster).await;
        let wakeups =
            || -> u64 { (1..=3).map(|member| cluster.running(member).unwrap().process.wakeups()).sum() };
        let before = wakeups();
        sleep(OBSERVATION_TIME).await;
        let heartbeats = u64::try_from(OBSERVATION_TIME.as_millis() / 100).unwrap();
        let woken = (wakeups() - before) / heartbeats;
        assert!(woken <= WAKEUPS_MAX, "tasks woke {woken} times between two heartbeats");
    });
}
