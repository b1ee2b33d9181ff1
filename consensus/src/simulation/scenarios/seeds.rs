//! Runs the random simulation for a number of seeds, and checks that it finds injected bugs.

use std::{env, fs};

use runtime::injected_bugs::Bug;
use runtime::lower_priority;

use crate::simulation::run::{SimResult, run};
use crate::simulation::seed_runner::{self, env_number, selected_bug};

scenarios![no_fault_loses_acknowledged_writes, same_seed_repeats_the_run, injected_bugs_are_found];

/// The default number of seeds in a test run.
const SEEDS: u64 = 6;

/// Runs one seed. An error contains the command that repeats it.
fn run_seed(seed: u64, bug: Option<Bug>) -> Result<SimResult, String> {
    seed_runner::run_seed(seed, "simulate", |verbose| run(seed, bug, verbose))
}

/// Runs random faults, during which no invariant may be violated. Environment variables select the
/// seeds, the threads and an injected bug: see `make simulate`.
fn no_fault_loses_acknowledged_writes() {
    let bug = selected_bug(&findable_bugs());
    seed_runner::run_seeds(SEEDS, &|seed| run_seed(seed, bug));
}

/// Two runs of one seed must produce exactly the same events.
fn same_seed_repeats_the_run() {
    let [first, second] = [1_000_001; 2].map(|seed| run(seed, None, false));
    assert_eq!(first.trace_hash, second.trace_hash, "{:?} and {:?}", first.counts, second.counts);
}

/// The file that records, for each bug, a seed that has found it. The search begins with that seed,
/// which saves minutes. A change in timing invalidates these seeds, and `make bless` renews them.
const REVEALING_SEEDS: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/data/fixtures/revealing_seeds.txt");

/// The bugs that random seeds must find, each with the number of seeds that it may take. The other
/// bugs have their own scenarios in the neighboring modules.
const BUGS: [(Bug, u64); 25] = [
    (Bug::EmptyDiskVotes, 200),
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
    (Bug::ReadIndexIgnoresAnnouncement, 400),
    (Bug::CommitBeforeLeaderFsync, 2_000),
    (Bug::AcknowledgementsMisdated, 120),
    (Bug::LagIgnored, 400),
    (Bug::WrongPartyKept, 120),
    (Bug::ConfirmationNeverAges, 120),
    (Bug::HeartbeatWaitsForDisk, 120),
    (Bug::NoHandover, 120),
];

pub(super) fn findable_bugs() -> Vec<Bug> {
    BUGS.iter().map(|(bug, _)| *bug).collect()
}

/// Tests the simulation itself: it must find each bug in `BUGS` within that bug's number of seeds.
fn injected_bugs_are_found() {
    lower_priority();
    let known = fs::read_to_string(REVEALING_SEEDS).unwrap();

    let mut found = Vec::new();
    let mut missed = Vec::new();
    for (bug, seeds) in BUGS {
        let seeds = env_number("CORRAL_SEEDS").unwrap_or(seeds);
        let name = format!("{bug:?} ");
        let first = known.lines().find_map(|line| line.strip_prefix(&name)?.parse().ok());

        match first.into_iter().chain(0..seeds).find(|seed| run_seed(*seed, Some(bug)).is_err()) {
            Some(seed) => found.push(format!("{name}{seed}\n")),
            None => missed.push(format!("{bug:?}: not found within {seeds} seeds")),
        }
    }

    if env::var_os("UPDATE_GOLDENFILES").is_some() {
        fs::write(REVEALING_SEEDS, found.concat()).unwrap();
    }
    assert!(missed.is_empty(), "{missed:?}");
}
