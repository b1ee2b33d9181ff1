//! Runs a number of seeds, and checks that injected bugs are found.

use std::iter::once;

use crate::runtime::injected_bugs::Bug;
use crate::runtime::lower_priority;
use crate::simulation::run::{SimResult, run};
use crate::simulation::seed_runner::{self, env_number, selected_bug};

scenarios![no_fault_loses_acknowledged_writes, same_seed_repeats_the_run, injected_bugs_are_found];

/// Seeds in each test run.
const SEEDS: u64 = 8;

/// Runs one seed. An error contains the command that repeats it.
fn run_seed(seed: u64, bug: Option<Bug>) -> Result<SimResult, String> {
    seed_runner::run_seed(seed, "simulate", |verbose| run(seed, bug, verbose))
}

/// The environment selects seeds, threads and an injected bug, see `make simulate`.
fn no_fault_loses_acknowledged_writes() {
    let bug = selected_bug(&findable_bugs());
    seed_runner::run_seeds(SEEDS, &|seed| run_seed(seed, bug));
}

fn same_seed_repeats_the_run() {
    let [first, second] = [1_000_001; 2].map(|seed| run(seed, None, false));
    assert_eq!(first.trace_hash, second.trace_hash, "{:?} and {:?}", first.counts, second.counts);
}

/// Bugs that random seeds must find: (bug, number of seeds, a seed that has found it). The other
/// bugs have scenarios of their own in the modules beside this one.
///
/// The search begins with the known seed, which saves minutes. A change of the timing makes that
/// seed useless, and then the test is slower and prints the next one.
const BUGS: [(Bug, u64, u64); 23] = [
    (Bug::EmptyDiskVotes, 200, 0),
    (Bug::AcknowledgedBeforeSync, 60, 2),
    (Bug::FailedWriteAcknowledged, 300, 10),
    (Bug::VoteNotFlushed, 1_000, 8),
    (Bug::GapAcknowledged, 60, 8),
    (Bug::StateOutOfOrder, 60, 5),
    (Bug::PurgedBeforeDurable, 60, 0),
    (Bug::PurgedAtStart, 200, 112),
    (Bug::SnapshotPositionAhead, 60, 7),
    (Bug::SnapshotWithoutWatches, 60, 0),
    (Bug::SnapshotWithoutLevel, 200, 4),
    (Bug::RaiseIgnoresObservers, 200, 26),
    (Bug::StaleAttachmentAccepted, 60, 2),
    (Bug::RepeatedWriteApplied, 60, 5),
    (Bug::LocalClock, 60, 0),
    (Bug::ReadIndexWithoutQuorum, 60, 5),
    (Bug::ReadIndexNotAwaited, 400, 0),
    (Bug::AcknowledgementsMisdated, 120, 19),
    (Bug::LagIgnored, 400, 313),
    (Bug::WrongPartyKept, 120, 65),
    (Bug::ConfirmationNeverAges, 120, 6),
    (Bug::HeartbeatWaitsForDisk, 120, 12),
    (Bug::NoHandover, 120, 6),
];

pub(super) fn findable_bugs() -> Vec<Bug> {
    BUGS.iter().map(|(bug, ..)| *bug).collect()
}

/// Checks that the simulation can find bugs at all.
fn injected_bugs_are_found() {
    lower_priority();
    let mut missed = Vec::new();
    for (bug, seeds, known) in BUGS {
        let seeds = env_number("CORRAL_SEEDS").unwrap_or(seeds);
        match once(known).chain(0..seeds).find_map(|seed| run_seed(seed, Some(bug)).err()) {
            Some(failure) => println!("{bug:?}: {}", failure.lines().next().unwrap_or_default()),
            None => missed.push(format!("{bug:?}: not found within {seeds} seeds")),
        }
    }
    assert!(missed.is_empty(), "{missed:?}");
}
