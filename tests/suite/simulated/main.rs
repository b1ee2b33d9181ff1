//! Tests client sessions and watches in simulated time.
//!
//! Clients speak the real protocol to simulated members, which crash, freeze and are partitioned.
//! The clients must receive every watch event all the same. Some also send bursts of writes and
//! reads, and each read must show exactly the writes before it.
//!
//! The members are those of the `consensus` simulation, with all of `node` except sockets. `make
//! simulate-sessions` runs more seeds.
#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

mod applied;
mod caches;
mod client;
mod cpu;
mod invented;
mod lease;
mod linearizable_reads;
mod members;
mod overload;
mod read_waits;
mod session_bounds;
mod slow_reconnects;
mod workload;

use std::sync::Arc;

use consensus::simulation::{
    Bug, SESSION_BUGS, SimResult, run_seed, run_seeds, run_with_workload, selected_bug,
};

use workload::SessionWorkload;

/// Number of seeds in each test run.
const SEEDS: u64 = 4;

fn run(seed: u64, bug: Option<Bug>, verbose: bool) -> SimResult {
    // Bursts contain many writes, and each write replicates the watches before it. So some seeds
    // have no bursts, which leaves their watches unreplicated for longer.
    let has_bursts = !seed.is_multiple_of(4);
    run_with_workload(seed, bug, verbose, Arc::new(SessionWorkload::new(seed, has_bursts, false)))
}

/// Runs random faults. Every client must receive each event that its watches promise.
#[test]
fn no_fault_loses_watch_events() {
    let bug = selected_bug(&SESSION_BUGS);
    run_seeds(SEEDS, &|seed| run_seed(seed, "simulate-sessions", |verbose| run(seed, bug, verbose)));
}

/// Two runs of one seed must produce exactly the same events.
#[test]
fn same_seed_gives_the_same_run() {
    let [first, second] = [1_000_001; 2].map(|seed| run(seed, None, false));
    assert_eq!(first.trace_hash, second.trace_hash, "{:?} and {:?}", first.counts, second.counts);
}

/// Tests the checker itself. Without this test, a simulation that detects nothing would pass.
#[test]
fn client_that_drops_events_is_detected() {
    let run = |seed| run_with_workload(seed, None, false, Arc::new(SessionWorkload::new(seed, false, true)));
    let detected = (0..20).any(|seed| run(seed).violation.is_some());
    assert!(detected, "clients that drop one event in fifty were not detected");
}

#[test]
fn injected_bugs_of_sessions_are_found() {
    for bug in SESSION_BUGS {
        let is_found = (0..20).any(|seed| run(seed, Some(bug), false).violation.is_some());
        assert!(is_found, "{bug:?} was not found");
    }
}
