//! Starts copies of an ensemble's disks on other machines, configured to know only each other.
//!
//! The copied logs still contain the addresses of the original ensemble. The edited configuration
//! must take precedence, or the copies would connect to the originals.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use machine::Machine;
use proto::MemberId;
use runtime::injected_bugs::Bug;
use tokio::time::sleep;

use super::membership::{lines, reconfigure};
use super::steps::{
    all_serve, all_votes_recovered, ensemble, start, start_at_newest_level, status, wait_for, write,
};
use crate::simulation::cluster::SimCluster;
use crate::simulation::requests::server_line_at;
use crate::simulation::run::runtime;
use crate::simulation::server_lines::SimLine;

scenarios![copies_leave_the_original_alone, moved_ensemble_has_its_new_addresses_in_the_log];

/// The copy of member 1 runs on machine 4, and so on.
const OFFSET: u64 = 3;

/// Starts and stops three voters, and copies the `copied` ones to other machines. With
/// `has_reconfig`, the ensemble has run a `reconfig` before.
async fn copy_ensemble(bug: Option<Bug>, has_reconfig: bool, copied: &[u64]) -> Arc<SimCluster> {
    let cluster = ensemble(bug, 3, 0);
    start_at_newest_level(&cluster).await;
    all_votes_recovered(&cluster).await;
    if has_reconfig {
        reconfigure(&cluster, 1, &lines(&[1, 2, 3], &[])).await;
    }
    all_serve(&cluster, &[1, 2, 3]).await;

    (1..=3).for_each(|member| cluster.crash(member));
    for member in copied {
        cluster.restore_disks(member + OFFSET, &cluster.copy_disks(*member));
        let line = |id: &u64| (*id, SimLine { host: id + OFFSET, votes: true });
        cluster.edit_file(member + OFFSET, copied.iter().map(line).collect());
    }
    cluster
}

/// Whether the copies of these members connect to the original member 3, which runs alone.
async fn copies_reach_the_original(bug: Option<Bug>, has_reconfig: bool, copied: &[u64]) -> bool {
    let cluster = copy_ensemble(bug, has_reconfig, copied).await;
    start(&cluster, copied.iter().map(|member| member + OFFSET).chain([3]));
    sleep(Duration::from_secs(5)).await;
    cluster.running(3).unwrap().consensus.member.peers.identity().processes.is_reachable()
}

/// Some or all members are copied, while one original keeps running. The copies must never connect
/// to it.
fn copies_leave_the_original_alone() {
    for (has_reconfig, copied) in [(true, &[1, 2, 3][..]), (true, &[1, 2]), (false, &[1, 2])] {
        assert!(!runtime().block_on(copies_reach_the_original(None, has_reconfig, copied)), "{copied:?}");
    }
    assert!(runtime().block_on(copies_reach_the_original(Some(Bug::FileEditsIgnored), true, &[1, 2, 3])));
}

/// A full copy runs beside the original ensemble. The copy must commit its new addresses to its
/// log, and the original must keep its own.
fn moved_ensemble_has_its_new_addresses_in_the_log() {
    for has_reconfig in [false, true] {
        runtime().block_on(async {
            let cluster = copy_ensemble(None, has_reconfig, &[1, 2, 3]).await;
            start(&cluster, 1..=6);
            write(&cluster, 4).await;

            // The copies publish their new addresses.
            let new_lines: Vec<String> = (1..=3).map(|id| server_line_at(id, id + OFFSET, false)).collect();
            let has_moved = |machine| {
                let consensus = cluster.running(machine).unwrap().consensus;
                consensus.read(Machine::member_list).iter().map(ToString::to_string).eq(new_lines.clone())
                    && consensus.member.node.addresses.edited().is_empty()
            };
            wait_for(&cluster, "the log has the addresses", || (4..=6).all(has_moved).then_some(())).await;

            // A copy that starts over with an empty log replays the old addresses. It must not
            // claim its id from the original ensemble.
            cluster.recover(6);
            all_serve(&cluster, &[4, 5, 6]).await;
            write(&cluster, 3).await;
            all_serve(&cluster, &[1, 2, 3]).await;
            let addresses: BTreeMap<MemberId, (String, bool)> = status(&cluster, 1).members;
            assert!(addresses.iter().all(|(id, (address, _))| *address == format!("member{id}:1")));
        });
    }
}
