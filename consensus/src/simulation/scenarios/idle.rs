//! Checks that an idle ensemble causes few wakeups and few requests.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use super::steps::{all_serve, all_votes_recovered, start, start_voters, three_members, with_defaults};
use crate::simulation::run::runtime;

scenarios![idle_members_sleep, idle_leader_makes_no_call_for_a_heartbeat];

/// How long the members are observed.
const OBSERVATION_TIME: Duration = Duration::from_secs(60);

/// The limit on task wakeups per heartbeat interval, summed over all three members.
const WAKEUPS_MAX: u64 = 44;

/// Three members idle for a minute. Their tasks must wake at most `WAKEUPS_MAX` times per
/// heartbeat.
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

/// Three members idle for a minute. Heartbeats must use a stream that is already open, and not one
/// RPC each.
fn idle_leader_makes_no_call_for_a_heartbeat() {
    runtime().block_on(async {
        let mut cluster = with_defaults(None, 3);
        Arc::get_mut(&mut cluster).unwrap().tick = Duration::from_secs(2);
        start_voters(&cluster).await;

        let calls = || cluster.checker.counts().1["calls"];
        let before = calls();
        sleep(OBSERVATION_TIME).await;

        // The followers report their sessions 16 times a second, and heartbeats would add 22.
        let per_second = (calls() - before) / OBSERVATION_TIME.as_secs();
        assert!(per_second <= 18, "{per_second} calls a second");
    });
}
