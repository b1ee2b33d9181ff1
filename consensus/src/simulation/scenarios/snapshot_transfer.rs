//! Checks that a member catches up by snapshot when the entries that it lacks have been purged.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use machine::Machine;
use proto::Zxid;
use runtime::ElectionTimeouts;
use runtime::injected_bugs::Bug;
use tokio::time::sleep;

use super::steps::{all_serve, leader, others, start, three_members, wait_for, write};
use crate::simulation::cluster::{RunningMember, SimCluster};
use crate::simulation::run::runtime;

scenarios![
    returning_member_receives_one_snapshot_under_load,
    snapshot_may_take_half_an_hour,
    snapshot_that_never_ends_is_sent_again,
    member_that_cannot_store_a_snapshot_receives_it_again,
    returning_member_accepts_clients_after_it_has_caught_up
];

/// How long it takes to read the whole state for a snapshot, in milliseconds. Many entries are
/// written in that time.
const READ_TIME: u64 = 500;

/// The limit on rounds of writes, both until the log is purged and while the member catches up.
const ROUNDS: usize = 500;

/// Creates three members, takes one away with `leave`, and writes until the others have purged
/// entries that it lacks. Returns the leader and the absent member.
async fn member_lacks_purged_log(
    bug: Option<Bug>,
    leave: fn(&SimCluster, u64),
) -> (Arc<SimCluster>, u64, u64) {
    let cluster = three_members(bug, |retention| retention.snapshot_every <= 10);
    purge_without_a_member(cluster, leave).await
}

/// Like `member_lacks_purged_log`, but with few heartbeats, which are most of the work in a
/// simulated hour.
async fn quiet_member_lacks_purged_log() -> (Arc<SimCluster>, u64, u64) {
    let mut cluster = three_members(None, |retention| retention.snapshot_every <= 10);
    let unstarted = Arc::get_mut(&mut cluster).unwrap();
    let [heartbeat, election_min, election_max] = [1, 3, 4].map(Duration::from_secs);
    unstarted.timeouts = ElectionTimeouts { heartbeat, election_min, election_max };
    unstarted.tick = Duration::from_secs(2);
    unstarted.sync_limit = Duration::from_secs(10);
    purge_without_a_member(cluster, SimCluster::crash).await
}

async fn purge_without_a_member(
    cluster: Arc<SimCluster>,
    leave: fn(&SimCluster, u64),
) -> (Arc<SimCluster>, u64, u64) {
    start(&cluster, 1..=3);
    all_serve(&cluster, &[1, 2, 3]).await;
    let leader = leader(&cluster, &[1, 2, 3]).await;

    // The leader may open its snapshot as soon as it has purged.
    (1..=3).for_each(|member| cluster.state(member).set_read_millis(READ_TIME));

    let (absent, _) = others(leader);
    leave(&cluster, absent);
    let next_index = cluster.log(absent).last_durable().map(|last| last.index() + 1);
    for round in 0.. {
        write(&cluster, leader).await;
        if cluster.log(leader).first() > next_index {
            break;
        }
        assert!(round < ROUNDS, "the log is not purged");
    }

    (cluster, leader, absent)
}

fn snapshots_installed(cluster: &SimCluster) -> u64 {
    cluster.checker.counts().1.get("snapshots installed").copied().unwrap_or(0)
}

/// Returns how many snapshots an absent member receives until it has caught up.
async fn snapshots_received(bug: Option<Bug>) -> u64 {
    let (cluster, leader, absent) = member_lacks_purged_log(bug, SimCluster::crash).await;
    let installed = || snapshots_installed(&cluster);
    let before = installed();
    start(&cluster, [absent]);

    // Keep writing until the member has caught up. Without writes, a second snapshot would always
    // be enough.
    let has_caught_up = || cluster.log(absent).last_durable() >= cluster.log(leader).last_durable();
    for _ in 0..ROUNDS {
        write(&cluster, leader).await;
        if installed() > before && has_caught_up() {
            break;
        }
    }

    all_serve(&cluster, &[1, 2, 3]).await;
    installed() - before
}

/// A member receives a snapshot while clients write. The leader must retain the entries after that
/// snapshot, so that the member does not need a second one.
fn returning_member_receives_one_snapshot_under_load() {
    assert_eq!(runtime().block_on(snapshots_received(None)), 1);
    assert!(runtime().block_on(snapshots_received(Some(Bug::LogNotHeldForSnapshot))) > 1);
}

fn isolate(cluster: &SimCluster, member: u64) {
    cluster.partition(&BTreeSet::from([member]));
}

/// A snapshot transfer takes half an hour, and must succeed. With a shorter time limit, a member on
/// a slow network could never receive a large state.
fn snapshot_may_take_half_an_hour() {
    const HALF_AN_HOUR: Duration = Duration::from_secs(1_800);

    runtime().block_on(async {
        let (cluster, _, absent) = quiet_member_lacks_purged_log().await;
        (1..=3).for_each(|member| cluster.state(member).set_read_millis(HALF_AN_HOUR.as_secs() * 1_000));
        let before = cluster.state(absent).installations();

        start(&cluster, [absent]);
        sleep(HALF_AN_HOUR).await;
        assert_eq!(cluster.state(absent).installations(), before);
        all_serve(&cluster, &[1, 2, 3]).await;
    });
}

/// A snapshot transfer hangs forever. The leader must eventually give up and send a new snapshot.
fn snapshot_that_never_ends_is_sent_again() {
    runtime().block_on(async {
        let (cluster, leader, absent) = quiet_member_lacks_purged_log().await;

        // The first transfer never ends.
        cluster.state(leader).set_read_millis(u32::MAX.into());
        let before = cluster.state(absent).installations();
        start(&cluster, [absent]);
        sleep(Duration::from_mins(1)).await;

        // Later transfers are fast, but the first one has to time out.
        cluster.state(leader).set_read_millis(0);
        assert_eq!(cluster.state(absent).installations(), before);
        sleep(Duration::from_mins(44)).await;
        all_serve(&cluster, &[1, 2, 3]).await;
    });
}

/// A member's disk fails while it installs a snapshot. It must keep running without serving, and
/// catch up once the disk is repaired.
fn member_that_cannot_store_a_snapshot_receives_it_again() {
    runtime().block_on(async {
        // The member must apply no entry when it returns, because that entry would hit the disk
        // fault before the snapshot does.
        let cluster = three_members(None, |retention| retention.snapshot_every <= 10);
        start(&cluster, 1..=3);
        sleep(Duration::from_secs(5)).await;
        let (cluster, _, absent) = purge_without_a_member(cluster, isolate).await;
        sleep(Duration::from_secs(3)).await;

        // The member returns, and fails to store the snapshot.
        let disk = cluster.state(absent);
        let before = snapshots_installed(&cluster);
        disk.fail_next_write();
        cluster.network.partition([]);
        wait_for(&cluster, "its disk fails", || disk.has_failed().then_some(())).await;
        sleep(Duration::from_secs(5)).await;
        assert!(
            cluster.running(absent).is_some_and(|running| !running.serves()),
            "the member must run without serving"
        );
        assert_eq!(snapshots_installed(&cluster), before);

        // A later attempt succeeds.
        disk.repair();
        all_serve(&cluster, &[1, 2, 3]).await;
    });
}

/// Why a member has missed entries.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Downtime {
    Down,
    Emptied,
    Partitioned,
}

/// Returns the leader's last zxid before the absent member came back, and that member's zxid when
/// it begins to serve.
async fn zxid_before_and_after_return(downtime: Downtime) -> (Zxid, Zxid) {
    let leave = match downtime {
        Downtime::Down | Downtime::Emptied => SimCluster::crash,
        Downtime::Partitioned => isolate,
    };
    let (cluster, leader, absent) = member_lacks_purged_log(None, leave).await;
    let before = cluster.running(leader).map(|running| running.consensus.read(Machine::last_zxid)).unwrap();

    let serving = || cluster.running(absent).filter(RunningMember::serves);
    wait_for(&cluster, "the member stops serving", || serving().is_none().then_some(())).await;
    // A heartbeat that is in flight when the partition ends may carry an older commit index.
    sleep(Duration::from_secs(1)).await;

    match downtime {
        Downtime::Down => start(&cluster, [absent]),
        Downtime::Emptied => {
            assert!(cluster.lose_disk(absent));
            start(&cluster, [absent]);
        }
        Downtime::Partitioned => cluster.network.partition([]),
    }
    let running = wait_for(&cluster, "the member serves", serving).await;
    (before, running.consensus.read(Machine::last_zxid))
}

/// A member returns after a crash, a lost disk or a partition. It must not accept clients until it
/// has all the writes that were committed while it was away.
fn returning_member_accepts_clients_after_it_has_caught_up() {
    for downtime in [Downtime::Down, Downtime::Emptied, Downtime::Partitioned] {
        let (before, after) = runtime().block_on(zxid_before_and_after_return(downtime));
        assert!(before > Zxid::ZERO && after >= before, "{downtime:?}: {after} of {before}");
    }
}
