//! Runs a number of seeds, and checks that injected bugs are found.

mod disk_loss;
mod distance;
mod election;
mod feature_level;
mod idle;
mod log_stream;
mod log_truncation;
mod names;
mod overrides;
mod power_loss;
mod read_index;
mod reconfiguration;
mod scenario;
mod second_machine;
mod session_expiry;
mod snapshot_transfer;
mod stale_view;
mod voter_recovery;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use super::client_connection::SessionClient;
use super::cluster::{RunningMember, SimCluster};
use super::run::{SimResult, run, runtime};
use super::seed_runner;
use super::seed_runner::env_number;
use super::workload::NoWorkload;
use crate::runtime::injected_bugs::Bug;
use crate::runtime::invariant_checker::InvariantChecker;
use crate::runtime::rng::SimRng;

/// Seeds in each test run.
const SEEDS: u64 = 120;

/// Runs one seed. An error contains the command that repeats it.
fn run_seed(seed: u64, bug: Option<Bug>) -> Result<SimResult, String> {
    seed_runner::run_seed(seed, "simulate", |verbose| run(seed, bug, verbose))
}

/// The number of seeds and threads comes from the environment, see `make simulate`.
#[test]
fn no_fault_loses_acknowledged_writes() {
    seed_runner::run_seeds(SEEDS, &|seed| run_seed(seed, None));
}

#[test]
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
            tokio::spawn(cluster.clone().start(member));
        }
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
        cluster.fail_disk(follower.process.member, true);
        assert!(SessionClient::new(0, 5_000).connect(&cluster, leader).await.unwrap().is_some());
        let mut status = follower.consensus.status();
        timeout(Duration::from_secs(10), status.wait_for(|status| status.stopped)).await.unwrap().unwrap();
        let answer = timeout(Duration::from_secs(1), follower.consensus.barrier()).await;
        assert_eq!(answer, Ok(Err(crate::Unavailable)));
        assert!(!follower.process.has_panicked());
    });
}

#[test]
fn same_seed_repeats_the_run() {
    for seed in 1_000_000..1_000_004 {
        let (first, second) = (run(seed, None, false), run(seed, None, false));
        assert_eq!(
            first.trace_hash, second.trace_hash,
            "seed {seed}: {:?} and {:?}",
            first.counts, second.counts
        );
    }
}

/// Checks that the simulation can find bugs at all: each of these within a number of seeds.
#[test]
fn injected_bugs_are_found() {
    // The other bugs have scenarios of their own in the modules beside this one.
    let bugs = [
        (Bug::EmptyDiskVotes, 200),
        (Bug::LeaderRestored, 60),
        (Bug::AcknowledgedBeforeSync, 60),
        (Bug::FailedWriteAcknowledged, 300),
        (Bug::VoteNotFlushed, 1_000),
        (Bug::GapAcknowledged, 60),
        (Bug::StateOutOfOrder, 60),
        (Bug::PurgedBeforeDurable, 60),
        (Bug::PurgedAtStart, 200),
        (Bug::SnapshotPositionAhead, 60),
        (Bug::SnapshotWithoutWatches, 60),
        (Bug::SnapshotWithoutLevel, 200),
        (Bug::RaiseIgnoresObservers, 200),
        (Bug::StaleAttachmentAccepted, 60),
        (Bug::RepeatedWriteApplied, 60),
        (Bug::LocalClock, 60),
        (Bug::ReadIndexWithoutQuorum, 60),
        (Bug::ReadIndexNotAwaited, 400),
        (Bug::AcknowledgementsMisdated, SEEDS),
        (Bug::LagIgnored, SEEDS),
        (Bug::WrongPartyKept, SEEDS),
    ];
    let wanted = std::env::var("CORRAL_BUG").ok();
    let is_listed = |name: &String| bugs.iter().any(|(bug, _)| *name == format!("{bug:?}"));
    assert!(wanted.as_ref().is_none_or(is_listed), "CORRAL_BUG must name one of {bugs:?}");
    let (next, missed) = (AtomicU64::new(0), Mutex::new(Vec::new()));
    let look_for = |bug: Bug, within: u64| {
        let within = env_number("CORRAL_SEEDS").unwrap_or(within);
        let found =
            (0..within).find_map(|seed| run_seed(seed, Some(bug)).err().map(|failure| (seed + 1, failure)));
        match found {
            Some((seeds, failure)) => {
                println!(
                    "{bug:?}: found within {seeds} seeds: {}",
                    failure.lines().next().unwrap_or_default()
                );
            }
            None => missed.lock().push(format!("{bug:?}: not found within {within} seeds")),
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                while let Some((bug, within)) =
                    bugs.get(usize::try_from(next.fetch_add(1, Ordering::Relaxed)).unwrap_or(usize::MAX))
                {
                    if wanted.as_ref().is_none_or(|wanted| *wanted == format!("{bug:?}")) {
                        look_for(*bug, *within);
                    }
                }
            });
        }
    });
    let missed = missed.into_inner();
    assert!(missed.is_empty(), "{missed:?}");
}
