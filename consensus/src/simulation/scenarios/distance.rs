//! Checks elections and write latency when the members are far apart.

use std::sync::Arc;
use std::time::Duration;

use proto::MemberId;
use proto::limits::LEADER_TRANSFER_TIMEOUT;
use runtime::ElectionTimeouts;
use runtime::injected_bugs::Bug;
use tokio::time::{Instant, sleep, timeout};

use super::steps::{
    all_serve, all_votes_recovered, create, ensemble, fill_log, leader, others, start, status, write,
};
use crate::Status;
use crate::simulation::client_connection::SessionClient;
use crate::simulation::cluster::SimCluster;
use crate::simulation::run::runtime;

scenarios![
    distant_members_elect_a_leader_and_keep_it,
    distant_observer_keeps_its_leader,
    distant_member_catches_up_with_a_new_leader,
    shutdown_without_a_quorum_does_not_grow_with_the_distance,
    named_successor_wins_although_it_is_distant_or_slow
];

/// Three links, each as (one member, the other member, round trip in milliseconds).
type RoundTrips = [(u64, u64, u64); 3];

/// Voters in three regions.
const REGIONS: RoundTrips = [(1, 2, 50), (1, 3, 100), (2, 3, 200)];

/// Each round trip is longer than the entire election timeout of members that are close together.
const CONTINENTS: RoundTrips = [(1, 2, 500), (1, 3, 500), (2, 3, 500)];

/// Time from the start until the first leader serves.
const FIRST_ELECTION_MAX: Duration = Duration::from_secs(10);

/// How long an idle ensemble must keep its leader.
const IDLE_TIME: Duration = Duration::from_secs(60);

/// How much longer than one round trip a write may take.
const WRITE_TIME_MAX: Duration = Duration::from_millis(30);

/// Starts three voters and this many observers, with the election timeouts of a real member.
fn start_distant(bug: Option<Bug>, observers: u64, round_trips: RoundTrips) -> Arc<SimCluster> {
    let mut cluster = ensemble(bug, 3, observers);
    Arc::get_mut(&mut cluster).unwrap().timeouts = ElectionTimeouts::default();
    for (one, other, millis) in round_trips {
        cluster.network.set_round_trip(one, other, Duration::from_millis(millis));
    }
    start(&cluster, 1..=3 + observers);
    cluster
}

/// The leader, if it and a follower serve within `limit`.
async fn elected_within(cluster: &SimCluster, limit: Duration) -> Option<u64> {
    let started_at = Instant::now();
    while started_at.elapsed() < limit {
        sleep(Duration::from_millis(10)).await;
        assert!(!cluster.checker.has_violation(), "{:?}", cluster.checker.violation());
        let serving = cluster.all_running().values().filter(|member| member.serves()).count();
        if let Some(leader) = cluster.leader().filter(|_| serving >= 2) {
            return Some(leader);
        }
    }
    None
}

/// Whether a member serves for `IDLE_TIME` without interruption, and in a single term.
async fn keeps_its_leader(cluster: &SimCluster, member: u64) -> bool {
    let term = status(cluster, member).term;
    let mut status = cluster.running(member).unwrap().consensus.status();
    let is_lost = |status: &Status| status.leader.is_none() || !status.recovered || status.term != term;
    timeout(IDLE_TIME, status.wait_for(is_lost)).await.is_err()
}

/// Elects a leader, leaves it idle, writes through it, and crashes it. The next leader must serve
/// within `failover_max`.
async fn elect_keep_and_replace(
    bug: Option<Bug>,
    round_trips: RoundTrips,
    failover_max: Duration,
) -> Result<(), &'static str> {
    let cluster = start_distant(bug, 0, round_trips);
    let leader = elected_within(&cluster, FIRST_ELECTION_MAX).await.ok_or("no first leader")?;
    if !keeps_its_leader(&cluster, leader).await {
        return Err("the idle leader was lost");
    }

    // A write at the leader takes one round trip to the nearest follower.
    let own = round_trips.iter().filter(|(one, other, _)| [*one, *other].contains(&leader));
    let nearest = Duration::from_millis(own.map(|(_, _, millis)| *millis).min().unwrap());
    let connection = SessionClient::new(1, 600_000).connect(&cluster, cluster.running(leader).unwrap()).await;
    let mut connection = connection.unwrap().ok_or("the leader accepts no client")?;
    for number in 0..20 {
        // A simulated stream carries one message at a time, so wait until the previous commit index
        // has been delivered.
        sleep(nearest).await;
        let sent_at = Instant::now();
        create(&mut connection, &format!("/{number}")).await;
        let time = sent_at.elapsed();
        assert!((nearest..=nearest + WRITE_TIME_MAX).contains(&time), "{time:?} at {nearest:?}");
    }

    // Replace the leader.
    all_votes_recovered(&cluster).await;
    cluster.crash(leader);
    let next = elected_within(&cluster, failover_max).await.ok_or("no next leader")?;
    write(&cluster, next).await;
    Ok(())
}

/// Voters in different regions or continents must elect a leader, keep it while idle, commit in one
/// round trip, and replace it after a crash.
fn distant_members_elect_a_leader_and_keep_it() {
    let run = |bug, round_trips, seconds| {
        runtime().block_on(elect_keep_and_replace(bug, round_trips, Duration::from_secs(seconds)))
    };

    assert_eq!(run(None, REGIONS, 5), Ok(()));
    assert_eq!(run(None, CONTINENTS, 10), Ok(()));
    assert!(run(Some(Bug::RoundTripsIgnored), CONTINENTS, 10).is_err());
}

/// An observer is 300 ms away from all voters. It must serve without ever losing its leader.
fn distant_observer_keeps_its_leader() {
    runtime().block_on(async {
        let cluster = start_distant(None, 1, [(1, 4, 300), (2, 4, 300), (3, 4, 300)]);
        all_serve(&cluster, &[1, 2, 3, 4]).await;
        write(&cluster, 4).await;
        assert!(keeps_its_leader(&cluster, 4).await);
    });
}

/// A distant leader shuts down after both followers have crashed. Its failed leadership transfers
/// must not take longer because of the distance.
fn shutdown_without_a_quorum_does_not_grow_with_the_distance() {
    runtime().block_on(async {
        let cluster = start_distant(None, 0, CONTINENTS);
        let leader = elected_within(&cluster, FIRST_ELECTION_MAX).await.unwrap();
        all_votes_recovered(&cluster).await;

        <[u64; 2]>::from(others(leader)).into_iter().for_each(|member| cluster.crash(member));
        // Wait for the last replies, which are still in flight.
        sleep(Duration::from_millis(600)).await;

        let stopped_at = Instant::now();
        cluster.shut_down(leader).await;
        // The leader attempts a transfer both before and after its clients leave.
        assert!(stopped_at.elapsed() <= 2 * LEADER_TRANSFER_TIMEOUT, "{:?}", stopped_at.elapsed());
    });
}

/// Leadership is transferred back and forth, also to a member that is distant or has a slow disk.
/// The chosen successor must win every time.
fn named_successor_wins_although_it_is_distant_or_slow() {
    for (round_trip, sync) in [(150, 1), (300, 1), (1, 200), (1, 400), (150, 150)] {
        runtime().block_on(async {
            let cluster = start_distant(None, 0, [(1, 2, 1), (1, 3, round_trip), (2, 3, round_trip)]);
            all_serve(&cluster, &[1, 2, 3]).await;
            all_votes_recovered(&cluster).await;
            cluster.set_disk_latency(3, sync..sync + 1, 0..1);

            for successor in [1, 3, 2, 3, 1, 3] {
                sleep(Duration::from_secs(3)).await;
                let Some(leader) = cluster.leader().filter(|leader| *leader != successor) else { continue };

                let running = cluster.running(leader).unwrap();
                let transfer =
                    async move { running.consensus.transfer_leadership_to(MemberId::new(successor)).await };
                assert_eq!(running.process.spawn(transfer).await.unwrap(), Ok(()));

                sleep(Duration::from_secs(3)).await;
                assert_eq!(cluster.leader(), Some(successor), "{round_trip} ms away, fsyncs of {sync} ms");
            }
        });
    }
}

/// A distant observer returns with a short log after a change of leader. It must catch up, although
/// the search for the end of its log takes many round trips, and longer than `syncLimit` in total.
fn distant_member_catches_up_with_a_new_leader() {
    runtime().block_on(async {
        let mut cluster = ensemble(None, 3, 1);
        Arc::get_mut(&mut cluster).unwrap().sync_limit = Duration::from_secs(1);
        (1..=3).for_each(|voter| cluster.network.set_round_trip(voter, 4, Duration::from_millis(400)));
        start(&cluster, 1..=4);
        all_serve(&cluster, &[1, 2, 3, 4]).await;

        // The observer misses many entries. The next leader does not know where its log ends.
        cluster.crash(4);
        let old = leader(&cluster, &[1, 2, 3]).await;
        fill_log(&cluster, old, 300).await;
        cluster.crash(old);

        start(&cluster, [4]);
        all_serve(&cluster, &[4]).await;
    });
}
