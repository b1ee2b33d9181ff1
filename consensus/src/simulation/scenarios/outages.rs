//! Checks that sessions age only while the ensemble can serve their clients, and always then.
//!
//! A client cannot keep its session alive during an outage, so that time must not count towards the
//! session timeout.

use std::collections::BTreeSet;
use std::time::Duration;

use proto::SessionId;
use runtime::injected_bugs::Bug;
use tokio::time::sleep;

use super::steps::{
    all_serve, fill_log, others, start, start_voters, status, wait_for, wait_for_status, with_defaults,
};
use crate::simulation::client_connection::SessionClient;
use crate::simulation::cluster::SimCluster;
use crate::simulation::run::runtime;

scenarios![
    sessions_outlive_a_catch_up,
    regained_quorum_gives_full_timeouts,
    sessions_age_whenever_writes_succeed,
    session_outlives_the_search_for_a_one_way_link
];

const SESSION_TIMEOUT: Duration = Duration::from_secs(3);

async fn open_session(cluster: &SimCluster, member: u64) -> SessionId {
    let mut client = SessionClient::new(1 << 20, SESSION_TIMEOUT.as_millis().try_into().unwrap());
    client.connect(cluster, cluster.running(member).unwrap()).await.unwrap().unwrap().session
}

fn has_ended(cluster: &SimCluster, member: u64, session: SessionId) -> bool {
    cluster.running(member).unwrap().recorder.has_closed(session)
}

/// The leader dies while a follower is far behind. The third member leads, but commits nothing
/// until that follower has caught up. Returns whether a session survives that.
async fn session_outlives_a_catch_up(bug: Option<Bug>) -> bool {
    let cluster = with_defaults(bug, 3);
    let leader = start_voters(&cluster).await;
    let (current, behind) = others(leader);

    // One follower falls far behind.
    cluster.crash(behind);
    fill_log(&cluster, leader, 40).await;
    let session = open_session(&cluster, current).await;

    // The catch-up takes ten seconds.
    cluster.network.limit_bandwidth([current], 40_000);
    cluster.crash(leader);
    start(&cluster, [behind]);
    all_serve(&cluster, &[current, behind]).await;

    sleep(SESSION_TIMEOUT / 2).await;
    !has_ended(&cluster, current, session)
}

/// After a failover, nothing can be committed for ten seconds, until a follower has caught up. A
/// session with a timeout of three seconds must survive.
fn sessions_outlive_a_catch_up() {
    assert!(runtime().block_on(session_outlives_a_catch_up(None)));
    assert!(!runtime().block_on(session_outlives_a_catch_up(Some(Bug::SessionsAgeInOutage))));
}

/// Whether a session that was idle before an outage gets its full timeout afterwards.
async fn session_has_its_full_timeout(bug: Option<Bug>) -> bool {
    let cluster = with_defaults(bug, 3);
    let leader = start_voters(&cluster).await;
    let term = status(&cluster, leader).term;
    let session = open_session(&cluster, leader).await;
    sleep(SESSION_TIMEOUT / 2).await;

    // Cut all links. The followers cannot reach each other either, so the leader stays.
    cluster.network.partition(cluster.links());
    sleep(2 * SESSION_TIMEOUT).await;

    // Give the same leader a quorum again.
    cluster.partition(&BTreeSet::from([others(leader).0]));
    wait_for_status(&cluster, leader, "has a quorum again", |status| status.leader.is_some()).await;
    assert_eq!(status(&cluster, leader).term, term);

    // The session must last for a whole timeout, and then expire.
    sleep(SESSION_TIMEOUT).await;
    let has_lived = !has_ended(&cluster, leader, session);
    wait_for(&cluster, "the session expires", || has_ended(&cluster, leader, session).then_some(())).await;
    has_lived
}

/// The leader loses its quorum and regains it in the same term. Each session must then get its full
/// timeout again.
fn regained_quorum_gives_full_timeouts() {
    assert!(runtime().block_on(session_has_its_full_timeout(None)));
    assert!(!runtime().block_on(session_has_its_full_timeout(Some(Bug::SessionsAgeInOutage))));
}

/// One follower is down, and the other answers the leader but cannot connect to it. Writes still
/// succeed, so this is no outage: a silent session must expire, and an active one must survive.
fn sessions_age_whenever_writes_succeed() {
    runtime().block_on(async {
        let cluster = with_defaults(None, 3);
        let leader = start_voters(&cluster).await;
        let (follower, down) = others(leader);
        cluster.crash(down);
        cluster.network.close_ports([(follower, leader)]);

        let dead = open_session(&cluster, leader).await;
        let living = open_session(&cluster, leader).await;
        let consensus = cluster.running(leader).unwrap().consensus;
        for _ in 0..4 {
            sleep(SESSION_TIMEOUT / 3).await;
            consensus.touch(living);
            assert!(consensus.sessions_confirmed_at().elapsed() < SESSION_TIMEOUT / 3);
        }

        assert_eq!([dead, living].map(|session| has_ended(&cluster, leader, session)), [true, false]);
    });
}

/// Nobody can connect to the leader, so pings at a follower do not reach it. The session has less
/// time left than the followers need to detect that, and must survive nevertheless.
fn session_outlives_the_search_for_a_one_way_link() {
    runtime().block_on(async {
        let cluster = with_defaults(None, 3);
        let leader = start_voters(&cluster).await;
        let (one, other) = others(leader);
        let session = open_session(&cluster, leader).await;

        sleep(SESSION_TIMEOUT * 4 / 5).await;
        cluster.network.close_ports([(one, leader), (other, leader)]);
        for _ in 0..40 {
            cluster.running(one).unwrap().consensus.touch(session);
            sleep(SESSION_TIMEOUT / 30).await;
        }

        assert!(!has_ended(&cluster, one, session));
    });
}
