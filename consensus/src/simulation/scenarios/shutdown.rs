//! Checks graceful shutdowns, and leaders that transfer or give up their leadership.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::steps::{
    all_serve, answer, connect, ensemble, leader, others, propose_create, start_voters, status,
    wait_for_status,
};
use crate::simulation::cluster::{RunningMember, SimCluster};
use crate::simulation::run::runtime;
use crate::{Role, Unavailable};

scenarios![
    leader_transfer_does_not_interrupt_clients,
    graceful_shutdown_waits_for_writes_in_flight,
    leader_without_quorum_steps_down,
    member_without_a_leader_stops_at_once
];

/// Number of writes that a client has in flight.
const WRITES: usize = 50;

async fn transfer_leadership(cluster: &SimCluster, member: u64) {
    let RunningMember { process, consensus, .. } = cluster.running(member).unwrap();
    process.spawn(async move { consensus.transfer_leadership().await }).await.unwrap();
}

/// Leadership is transferred while clients write on the leader and on a follower. All writes must
/// succeed within less than an election timeout, and there must be exactly one election.
fn leader_transfer_does_not_interrupt_clients() {
    runtime().block_on(async {
        let cluster = ensemble(None, 3, 0);
        let first = start_voters(&cluster).await;
        let term = status(&cluster, first).term;
        let mut connections = [connect(&cluster, first).await, connect(&cluster, others(first).0).await];

        // Transfer the leadership in the middle of the writes.
        let started_at = Instant::now();
        let writes = async {
            for number in 0..WRITES {
                for connection in &mut connections {
                    propose_create(connection, &format!("/{}-{number}", connection.session));
                }
                sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::join!(writes, transfer_leadership(&cluster, first));

        for connection in &mut connections {
            for _ in 0..WRITES {
                answer(connection).await.unwrap();
            }
        }
        assert!(started_at.elapsed() < cluster.timeouts.election_min, "{:?}", started_at.elapsed());
        assert_ne!(leader(&cluster, &[1, 2, 3]).await, first);

        // A transfer has no effect on a member that does not lead.
        transfer_leadership(&cluster, first).await;
        all_serve(&cluster, &[1, 2, 3]).await;
        assert_eq!(status(&cluster, first).term, term + 1, "there was more than one election");
    });
}

/// A leader or a follower shuts down with writes in flight. It must answer all of them first.
fn graceful_shutdown_waits_for_writes_in_flight() {
    for stops_leader in [false, true] {
        runtime().block_on(async {
            let cluster = ensemble(None, 3, 0);
            let leader = start_voters(&cluster).await;
            let stopping = if stops_leader { leader } else { others(leader).0 };
            let mut connection = connect(&cluster, stopping).await;

            for number in 0..WRITES {
                propose_create(&mut connection, &format!("/{number}"));
            }
            cluster.shut_down(stopping).await;

            for _ in 0..WRITES {
                answer(&mut connection).await.unwrap();
            }
        });
    }
}

/// Both followers crash. The leader must step down within two seconds, reject read index requests,
/// and still be able to shut down.
fn leader_without_quorum_steps_down() {
    runtime().block_on(async {
        let cluster = ensemble(None, 3, 0);
        let leader = start_voters(&cluster).await;
        let consensus = cluster.running(leader).unwrap().consensus;

        let (one, other) = others(leader);
        cluster.crash(one);
        cluster.crash(other);
        let crashed_at = Instant::now();

        wait_for_status(&cluster, leader, "steps down", |status| {
            status.role == Role::Looking && status.leader.is_none()
        })
        .await;
        assert!(crashed_at.elapsed() < Duration::from_secs(2), "{:?}", crashed_at.elapsed());
        assert_eq!(consensus.wait_for_read_index().await, Err(Unavailable));

        cluster.shut_down(leader).await;
        assert!(consensus.status().borrow().stopped);
    });
}

/// A member that has never had a leader must shut down without waiting for one.
fn member_without_a_leader_stops_at_once() {
    runtime().block_on(async {
        let cluster = ensemble(None, 3, 0);
        cluster.clone().start(1).await;

        let stopped_at = Instant::now();
        cluster.shut_down(1).await;
        assert!(stopped_at.elapsed() < Duration::from_millis(50), "{:?}", stopped_at.elapsed());
    });
}
