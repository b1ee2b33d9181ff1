//! Crashes all members before their state is durable, and again soon after they restart.

use std::time::Duration;

use runtime::injected_bugs::Bug;
use tokio::time::{Instant, sleep};

use super::steps::{TIMEOUT, all_serve, leader, start, three_members, write};
use crate::simulation::cluster::{RunningMember, SimCluster};
use crate::simulation::run::runtime;

scenarios![replayed_entries_stay_in_the_log_until_durable];

/// How often all members crash.
const CRASHES: usize = 3;

/// How long the members run between two crashes, once all of them serve.
const UPTIME: Duration = Duration::from_secs(1);

/// Waits until all members serve. Returns `false` if one does not start.
async fn all_recover(cluster: &SimCluster) -> bool {
    let end = Instant::now() + TIMEOUT;
    let serves = |member| cluster.running(member).as_ref().is_some_and(RunningMember::serves);
    while !(1..=3).all(serves) {
        if cluster.checker.has_violation() {
            return false;
        }
        assert!(Instant::now() < end, "not all members serve within {TIMEOUT:?}");
        sleep(Duration::from_millis(10)).await;
    }
    true
}

/// Whether all members restart after each crash. The log is long enough to be purged, but too short
/// to trigger a flush of the state.
async fn members_survive_crashes(bug: Option<Bug>) -> bool {
    let cluster = three_members(bug, |retention| retention.snapshot_every == 60 && retention.keep < 20);
    start(&cluster, 1..=3);
    all_serve(&cluster, &[1, 2, 3]).await;
    let leader = leader(&cluster, &[1, 2, 3]).await;
    while cluster.log(leader).last_durable().is_none_or(|last| last.index() < 35) {
        write(&cluster, leader).await;
    }

    // Each crash loses the state, so each restart must replay the log.
    for _ in 0..CRASHES {
        for member in 1..=3 {
            cluster.state(member).discard_unsynced();
            cluster.crash(member);
        }
        start(&cluster, 1..=3);
        if !all_recover(&cluster).await {
            return false;
        }
        sleep(UPTIME).await;
    }

    let end = cluster.log(leader).last_durable().map_or(0, |last| last.index());
    assert!(end < 60, "the state was flushed in between: the log is at {end}");
    true
}

/// All members lose power repeatedly before their state is flushed. The entries that they replay at
/// a restart must stay in the log, because the next restart needs them again.
fn replayed_entries_stay_in_the_log_until_durable() {
    assert!(runtime().block_on(members_survive_crashes(None)));
    assert!(!runtime().block_on(members_survive_crashes(Some(Bug::PurgedAtStart))));
}
