//! Gives one member an old copy of its log beside its current state, among crashes and restarts.
//!
//! Unlike with the other [copies](super::copies), nothing may be lost here: the member can tell
//! that its log is old, and must then do what it would do without any log.

use std::sync::Arc;

use runtime::injected_bugs::Bug;
use runtime::invariant_checker::InvariantChecker;
use runtime::rng::SimRng;
use runtime::spawn_unowned;
use tokio::time::sleep;

use super::copies::{keep_writing, wait_for_service_or_advice};
use super::steps::{all_votes_recovered, start, start_at_newest_level};
use crate::simulation::cluster::SimCluster;
use crate::simulation::run::{SimResult, record_run, supervise};
use crate::simulation::seed_runner::{run_seed, run_seeds, selected_bug};
use crate::simulation::workload::NoWorkload;

scenarios![one_old_log_loses_no_write, seeds_find_the_write_that_a_trusted_old_log_loses];

/// Bugs that the seeds of this file find.
pub(super) const BUGS: [Bug; 1] = [Bug::OldLogTrusted];

/// How often a run stops some members and starts others.
const STEPS: usize = 10;

async fn simulate_old_log(seed: u64, checker: Arc<InvariantChecker>, bug: Option<Bug>) {
    let rng = SimRng::new(seed);
    let cluster = SimCluster::with_size(rng.clone(), checker, bug, [3, 0, 0], Arc::new(NoWorkload));
    let members = start_at_newest_level(&cluster).await;
    all_votes_recovered(&cluster).await;
    supervise(cluster.clone());
    spawn_unowned(keep_writing(cluster.clone()));

    sleep(rng.millis(0..3_000)).await;
    let victim = rng.choose(&members);
    let copy = cluster.copy_disks(victim);
    for _ in 0..STEPS {
        for member in members.iter().copied() {
            match rng.in_range(0..6) {
                0 => cluster.shut_down(member).await,
                1..4 => cluster.crash(member),
                _ => {}
            }
        }
        if cluster.running(victim).is_none() && rng.chance(300) {
            cluster.restore_log_of_earlier_term(victim, &copy);
        }

        // A bare quorum depends on the memory of each member.
        let absent = rng.chance(700).then(|| rng.choose(&members));
        start(&cluster, members.iter().copied().filter(|member| Some(*member) != absent));
        sleep(rng.millis(500..3_000)).await;
    }

    // A violation may have stopped a member for good.
    if !cluster.checker.has_violation() {
        start(&cluster, members.clone());
        wait_for_service_or_advice(&cluster, &members).await;
    }
    if cluster.checker.has_recorded("ends with advice") {
        cluster.checker.report_violation("one old log has stopped the ensemble");
    }
}

fn run_old_log(seed: u64, bug: Option<Bug>) -> Result<SimResult, String> {
    run_seed(seed, "simulate SIMULATION=one_old_log", |verbose| {
        record_run(verbose, async |checker| simulate_old_log(seed, checker, bug).await)
    })
}

/// No invariant of Raft may be violated, and all members must serve again.
fn one_old_log_loses_no_write() {
    let bug = selected_bug(&BUGS);
    run_seeds(6, &|seed| run_old_log(seed, bug));
}

fn seeds_find_the_write_that_a_trusted_old_log_loses() {
    assert!((0..300).any(|seed| run_old_log(seed, Some(Bug::OldLogTrusted)).is_err()));
}
