//! Checks that restored, lagging or empty members never outvote a voter with newer data.
//!
//! Restored members can form a quorum that lacks acknowledged writes. If a running voter still has
//! those writes, they must not be lost. That voter is called the *witness* here.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use runtime::injected_bugs::Bug;
use runtime::invariant_checker::InvariantChecker;
use runtime::rng::SimRng;
use runtime::spawn_unowned;
use storage::lineage::{HashedLogId, Lineage};
use tokio::time::{Instant, sleep};

use super::copies::wait_for_service_or_advice;
use super::steps::{
    all_serve, all_votes_recovered, leader, start, start_at_newest_level, start_voters, with_defaults, write,
};
use crate::simulation::cluster::{RunningMember, SimCluster};
use crate::simulation::run::{SimResult, record_run, runtime, supervise};
use crate::simulation::seed_runner::{run_seed, run_seeds, selected_bug};
use crate::simulation::workload::NoWorkload;

scenarios![
    no_restore_loses_a_write_that_a_running_voter_knows,
    oracle_finds_outvoted_data,
    silent_voter_delays_a_restart_by_at_most_a_second
];

/// Bugs that the seeds of this file find.
pub(super) const BUGS: [Bug; 1] = [Bug::NewestDataOutvoted];

/// Runs random mixes of restored, lagging and empty members. None may commit a log that lacks the
/// witness's newest write.
fn no_restore_loses_a_write_that_a_running_voter_knows() {
    let bug = selected_bug(&BUGS);
    run_seeds(8, &|seed| run(seed, bug));
}

/// If starting members trust their own disks, the oracle must find a lost write within 50 seeds.
fn oracle_finds_outvoted_data() {
    let failure = (0..50).find_map(|seed| run(seed, Some(Bug::NewestDataOutvoted)).err());
    assert!(failure.as_ref().is_some_and(|text| text.contains("has outvoted")), "{failure:?}");
}

fn run(seed: u64, bug: Option<Bug>) -> Result<SimResult, String> {
    run_seed(seed, "simulate SIMULATION=no_restore", |verbose| {
        record_run(verbose, async |checker| simulate(seed, checker, bug).await)
    })
}

async fn simulate(seed: u64, checker: Arc<InvariantChecker>, bug: Option<Bug>) {
    let rng = SimRng::new(seed);
    let mut cluster = SimCluster::new(rng.clone(), checker, bug, true, Arc::new(NoWorkload));
    Arc::get_mut(&mut cluster).unwrap().draw_configuration();
    cluster.clear_network_faults();

    let members = start_at_newest_level(&cluster).await;
    all_votes_recovered(&cluster).await;
    supervise(cluster.clone());
    let copies = Vec::from_iter(members.iter().map(|member| (*member, cluster.copy_disks(*member))));

    // A minority, perhaps with the leader, misses the newest writes and keeps running.
    let mut voters = Vec::from_iter(1..=cluster.voters);
    voters.rotate_left(rng.in_range(0..cluster.voters) as usize);
    let (lagging, current) = voters.split_at(rng.in_range(0..cluster.voters.div_ceil(2)) as usize);
    cluster.partition(&BTreeSet::from_iter(lagging.iter().copied()));
    let witness = current[0];
    write(&cluster, witness).await;

    // All other members are restored from older copies, or lose their disks. The witness may
    // restart.
    let mut stopped = Vec::new();
    for (member, copy) in copies.iter().filter(|(id, _)| *id != witness && !lagging.contains(id)) {
        cluster.restore_disks(*member, copy);
        if rng.chance(100) {
            cluster.wipe_disks(*member);
        }
        stopped.push(*member);
    }
    if rng.chance(700) {
        cluster.shut_down(witness).await;
        cluster.clone().start(witness).await;
    }

    // A slow disk makes the witness lose every race.
    cluster.set_disk_latency(witness, 0..rng.choose(&[1, 300]), 0..2);
    let newest = lineage(&cluster.running(witness).unwrap()).committed().unwrap();
    spawn_unowned(check_commit_stays(cluster.clone(), witness, newest));

    // Bring everybody back at random times.
    let spread = rng.choose(&[1, 100, 2_000]);
    stopped.iter().for_each(|member| cluster.start_after(*member, rng.millis(0..spread)));
    sleep(rng.millis(0..spread)).await;
    cluster.network.partition([]);
    wait_for_service_or_advice(&cluster, &members).await;
}

/// Checks that no member commits a log that lacks this entry of the witness.
async fn check_commit_stays(cluster: Arc<SimCluster>, witness: u64, newest: HashedLogId) {
    loop {
        sleep(Duration::from_millis(20)).await;
        for (member, _) in
            cluster.all_running().iter().filter(|(_, running)| lineage(running).excludes(newest))
        {
            let text =
                format!("member {member} has outvoted entry {} of member {witness}", newest.at.index());
            cluster.checker.report_violation(&text);
        }
    }
}

fn lineage(running: &RunningMember) -> &Lineage {
    &running.consensus.member.peers.divergence_check().lineage
}

/// A starting member first asks its peers whether they have newer data. A peer that is down or
/// frozen must delay the start by at most one second.
fn silent_voter_delays_a_restart_by_at_most_a_second() {
    for is_frozen in [false, true] {
        let [asking, trusting] =
            [None, Some(Bug::NewestDataOutvoted)].map(|bug| runtime().block_on(restart_time(bug, is_frozen)));
        assert!(asking <= trusting + Duration::from_secs(1), "{asking:?} instead of {trusting:?}");
    }
}

/// How long members 1 and 2 take to serve after a restart, while member 3 is down or frozen.
async fn restart_time(bug: Option<Bug>, is_frozen: bool) -> Duration {
    let cluster = with_defaults(bug, 3);
    start_voters(&cluster).await;

    match is_frozen {
        true => cluster.running(3).unwrap().process.pause_except(None),
        false => cluster.crash(3),
    }
    write(&cluster, leader(&cluster, &[1, 2]).await).await;

    (1..=2).for_each(|member| cluster.crash(member));
    let began_at = Instant::now();
    start(&cluster, [1, 2]);
    all_serve(&cluster, &[1, 2]).await;
    began_at.elapsed()
}
