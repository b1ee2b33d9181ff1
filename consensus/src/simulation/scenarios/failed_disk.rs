//! Checks that a member whose disk fails stops cleanly, without a panic.

use std::sync::Arc;
use std::time::Duration;

use runtime::invariant_checker::InvariantChecker;
use runtime::rng::SimRng;
use runtime::spawn_unowned;
use tokio::time::{sleep, timeout};

use crate::simulation::client_connection::SessionClient;
use crate::simulation::cluster::{RunningMember, SimCluster};
use crate::simulation::run::runtime;
use crate::simulation::workload::NoWorkload;

scenarios![member_with_failed_disk_stops_and_answers_read_indexes];

/// A write to a follower's log fails. The follower must stop, and then reject read index requests
/// instead of leaving them unanswered.
fn member_with_failed_disk_stops_and_answers_read_indexes() {
    runtime().block_on(async {
        let cluster = SimCluster::new(
            SimRng::new(1),
            Arc::new(InvariantChecker::new(false)),
            None,
            false,
            Arc::new(NoWorkload),
        );
        for member in 1..=cluster.size {
            spawn_unowned(cluster.clone().start(member));
        }

        // Wait until a leader and a follower serve.
        let serves = |member: u64| cluster.running(member).filter(RunningMember::serves);
        let (leader, follower) = loop {
            sleep(Duration::from_millis(50)).await;
            let leader = cluster.leader().and_then(serves);
            let follower =
                leader.as_ref().and_then(|leader| serves(leader.process.member % cluster.voters + 1));
            if let Some(both) = leader.zip(follower) {
                break both;
            }
        };

        // The next write hits the failed disk, but commits without it.
        cluster.fail_disk(follower.process.member, true);
        assert!(SessionClient::new(0, 5_000).connect(&cluster, leader).await.unwrap().is_some());

        // The follower stops, and reports that it is unavailable.
        let mut status = follower.consensus.status();
        drop(
            timeout(Duration::from_secs(10), status.wait_for(|status| status.stopped))
                .await
                .unwrap()
                .unwrap(),
        );
        let answer = timeout(Duration::from_secs(1), follower.consensus.wait_for_read_index()).await;
        assert_eq!(answer, Ok(Err(crate::Unavailable)));
        assert!(!follower.process.has_panicked());
    });
}
