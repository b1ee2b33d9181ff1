//! Runs the operator who makes mistakes in the server lines: `make simulate SIMULATION=operator`.

use std::collections::BTreeMap;

use openraft::BasicNode;
use proto::MemberId;
use runtime::injected_bugs::Bug;

use super::steps::{all_serve, ensemble, start, status, wait_for, wait_for_status};
use crate::simulation::operator::slips;
use crate::simulation::run::runtime;
use crate::simulation::seed_runner::{run_seed, run_seeds};

scenarios![three_voters_survive_slips, five_voters_survive_slips, leader_repairs_first_entries_that_differ];

/// The default number of seeds in a test run.
const SEEDS: u64 = 8;

fn three_voters_survive_slips() {
    let make = "simulate SIMULATION=three_voters_survive";
    run_seeds(SEEDS, &|seed| run_seed(seed, make, |verbose| slips::run(seed, 3, verbose)));
}

fn five_voters_survive_slips() {
    let make = "simulate SIMULATION=five_voters_survive";
    run_seeds(SEEDS, &|seed| run_seed(seed, make, |verbose| slips::run(seed, 5, verbose)));
}

/// Two members have stored three voters in their first entry, and the others five. Both groups
/// would be a quorum.
fn leader_repairs_first_entries_that_differ() {
    runtime().block_on(async {
        let cluster = ensemble(Some(Bug::FirstEntryNotCompared), 5, 0);
        cluster.network.partition(cluster.links());
        start(&cluster, 1..=5);

        for (member, voters) in [(1, 3), (2, 3), (3, 5), (4, 5), (5, 5)] {
            let node = wait_for(&cluster, "it has started", || cluster.running(member))
                .await
                .consensus
                .member
                .node
                .clone();
            // A leader with three voters would add the others, and hide the difference.
            node.election.set_handed_over(voters == 3);
            let nodes = (1..=voters).map(|id| (MemberId::new(id), BasicNode::new(format!("member{id}:1"))));
            node.raft.initialize(BTreeMap::from_iter(nodes)).await.unwrap();
        }
        wait_for_status(&cluster, 1, "has its first entry", |status| status.members.len() == 3).await;

        cluster.network.partition([]);
        wait_for_status(&cluster, 1, "has five voters", |status| status.members.len() == 5).await;
        all_serve(&cluster, &[1, 2, 3, 4, 5]).await;
        assert_eq!(status(&cluster, 2).members.len(), 5);
    });
}
