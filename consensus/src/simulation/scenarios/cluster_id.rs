//! Checks that the cluster id keeps the members of different ensembles apart.

use std::sync::Arc;
use std::time::Duration;

use machine::Machine;
use proto::ClusterId;
use tokio::time::sleep;

use super::steps::{TIMEOUT, all_serve, ensemble, others, start_voters, status, three_members, write};
use crate::simulation::cluster::SimCluster;
use crate::simulation::run::runtime;

scenarios![
    cluster_id_is_equal_on_all_members_and_permanent,
    member_of_another_ensemble_neither_votes_nor_accepts_entries
];

fn cluster_id(cluster: &SimCluster, member: u64) -> ClusterId {
    cluster.running(member).unwrap().consensus.read(Machine::cluster).expect("the member has a cluster id")
}

/// All members crash and restart. They must all still have the cluster id that the first leader
/// chose.
fn cluster_id_is_equal_on_all_members_and_permanent() {
    runtime().block_on(async {
        let cluster = ensemble(None, 3, 0);
        let leader = start_voters(&cluster).await;
        write(&cluster, leader).await;
        let first = cluster_id(&cluster, leader);

        // Restart all members. Each start draws a new number, which a leader would propose as the
        // cluster id if there were none.
        (1..=3).for_each(|member| cluster.crash(member));
        let leader = start_voters(&cluster).await;
        write(&cluster, leader).await;

        for member in 1..=3 {
            assert_eq!(cluster_id(&cluster, member), first);
            assert_eq!(status(&cluster, member).cluster_id, Some(first));
        }
    });
}

/// A member of another ensemble takes over the address of one of ours. It must not disturb our
/// leader, accept our entries, or complete a quorum with one of our members.
fn member_of_another_ensemble_neither_votes_nor_accepts_entries() {
    runtime().block_on(async {
        // Start two independent ensembles.
        let ours = ensemble(None, 3, 0);
        let leader = start_voters(&ours).await;
        let (follower, foreign) = others(leader);
        let mut theirs = three_members(None, |_| true);
        start_voters(&theirs).await;
        // A member can serve shortly before it has applied the entry with the cluster id.
        sleep(Duration::from_secs(2)).await;
        assert_ne!(cluster_id(&ours, leader), cluster_id(&theirs, foreign));

        // A member of the other ensemble takes the address of the member with the same id.
        (1..=3).for_each(|member| theirs.crash(member));
        ours.crash(foreign);
        Arc::get_mut(&mut theirs).unwrap().network = ours.network.clone();
        let last_entry = theirs.log(foreign).last_durable();
        let term = status(&ours, leader).term;
        theirs.clone().start(foreign).await;

        // Our two remaining members keep working in the same term.
        write(&ours, leader).await;
        sleep(TIMEOUT).await;
        all_serve(&ours, &[leader, follower]).await;
        assert_eq!(status(&ours, leader).term, term, "the foreign member has caused an election");

        // Our follower and the foreign member would be two of three voters, but must elect nobody.
        ours.crash(leader);
        sleep(TIMEOUT).await;
        assert_eq!((ours.leader(), theirs.leader()), (None, None), "a vote has crossed the ensembles");
        assert_eq!(theirs.log(foreign).last_durable(), last_entry);
    });
}
