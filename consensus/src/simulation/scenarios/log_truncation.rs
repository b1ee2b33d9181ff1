//! Checks that the truncation of a log survives a power loss.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use proto::limits::BATCH_HOLD_MAX;
use runtime::injected_bugs::Bug;
use tokio::time::{Instant, sleep};

use super::steps::{TIMEOUT, all_serve, all_votes_recovered, leader, others, start, three_members, write};
use crate::simulation::client_connection::SessionClient;
use crate::simulation::run::runtime;

scenarios![overwritten_entries_do_not_return_after_power_loss];

/// The number of entries that the isolated leader appends. With random faults, the next leader
/// would seldom append fewer than that before the power fails.
const OVERWRITTEN_ENTRIES: u64 = 4;

/// Longer than a write to the disk.
const SHORT_TIME: Duration = Duration::from_millis(20);

/// Returns why the deposed leader does not restart, or `None` if it does.
async fn restart_failure(bug: Option<Bug>) -> Option<String> {
    let cluster = three_members(bug, |retention| retention.snapshot_every >= 1_000);
    start(&cluster, 1..=3);
    all_serve(&cluster, &[1, 2, 3]).await;
    all_votes_recovered(&cluster).await;
    let old = leader(&cluster, &[1, 2, 3]).await;
    write(&cluster, old).await;
    all_serve(&cluster, &[1, 2, 3]).await;

    // Isolate the leader, and let it append entries that it cannot commit.
    cluster.partition(&BTreeSet::from([old]));
    let before = cluster.log(old).last_durable().unwrap();
    let isolated = cluster.running(old).unwrap();
    // Each request times out, so that it is not resent to the next leader.
    join_all((0..OVERWRITTEN_ENTRIES).map(async |number| {
        sleep(2 * BATCH_HOLD_MAX * u32::try_from(number).unwrap()).await;
        let connection = SessionClient::new(number, 20_000).connect(&cluster, isolated.clone()).await;
        assert!(connection.unwrap().is_none(), "the leader is isolated");
    }))
    .await;
    let overwritten = cluster.log(old).last_durable().unwrap();
    assert_eq!(overwritten.index(), before.index() + OVERWRITTEN_ENTRIES);

    // A new leader replaces them with fewer entries.
    let (one, other) = others(old);
    let new = leader(&cluster, &[one, other]).await;
    cluster.network.partition([]);
    all_serve(&cluster, &[1, 2, 3]).await;
    sleep(SHORT_TIME).await;
    let end = cluster.log(new).last_durable().unwrap();
    assert!(
        end > overwritten && end.index() < overwritten.index(),
        "the log must end at {end}, before {overwritten}"
    );
    // With the bug the truncation has not reached the disk.
    assert_eq!(cluster.log(old).last_durable(), Some(if bug.is_none() { end } else { overwritten }));

    // Cut the power of the old leader, and restart it.
    cluster.crash(old);
    start(&cluster, [old]);
    let started_at = Instant::now();
    while !cluster.checker.has_violation() && cluster.running(old).is_none() {
        assert!(started_at.elapsed() < TIMEOUT, "the member neither starts nor fails");
        sleep(SHORT_TIME).await;
    }

    // If it starts, it must also work.
    if !cluster.checker.has_violation() {
        all_serve(&cluster, &[1, 2, 3]).await;
        write(&cluster, old).await;
        all_serve(&cluster, &[1, 2, 3]).await;
    }
    cluster.checker.violation()
}

/// A deposed leader's uncommitted entries are replaced by fewer entries, and then its power fails.
/// The remaining old entries must not reappear behind the new ones, which would corrupt the log.
fn overwritten_entries_do_not_return_after_power_loss() {
    assert_eq!(runtime().block_on(restart_failure(None)), None);

    let violation = runtime().block_on(restart_failure(Some(Bug::TruncationNotFlushed))).unwrap();
    assert!(
        violation.contains(" does not start: log entry ")
            && violation.contains(" has an older term than the entry before it"),
        "{violation}"
    );
}
