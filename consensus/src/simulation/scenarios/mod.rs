//! Runs random seeds, and scripted scenarios for bugs that random faults would rarely reveal.
//!
//! A scenario builds an ensemble with the functions in `steps.rs`, injects a few specific faults,
//! and checks one promise. Many scenarios run twice. Without an injected bug the promise must hold.
//! With a `Bug` it must fail, which proves that the scenario can detect the problem.
//!
//! Scenarios are tests that need the private parts of this crate. As unit tests, they would make
//! the compiler generate all of Raft a second time. So the library lists them, and
//! `tests/suite/scenarios.rs` runs them. The compiler reports an unlisted scenario as dead code.
#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a scenario is a test")]

/// Lists the scenarios of a module.
macro_rules! scenarios {
    ($($function:ident),* $(,)?) => {
        pub(super) const SCENARIOS: &[super::Scenario] = &[$(super::Scenario {
            path: concat!(module_path!(), "::", stringify!($function)),
            run: $function,
        }),*];
    };
}

mod broken_connections;
mod chapters;
mod cluster_id;
mod copies;
mod disk_loss;
mod distance;
mod distant_members;
mod early_commit;
mod election;
mod failed_disk;
mod feature_level;
mod fresh_reads;
mod half_broken;
mod idle;
mod log_stream;
mod log_truncation;
mod membership;
mod moves;
mod names;
mod newest_data;
mod old_logs;
mod operator;
mod outages;
mod overrides;
mod power_loss;
mod read_index;
mod rebuilt_hosts;
mod reconfiguration;
mod second_machine;
mod seeds;
mod session_expiry;
mod shutdown;
mod slow_disks;
mod snapshot_transfer;
mod stale_view;
mod steps;
mod voter_recovery;

/// A test in simulated time.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    path: &'static str,
    /// Panics if the promise is broken.
    pub run: fn(),
}

impl Scenario {
    /// Lists all scenarios.
    pub fn all() -> Vec<Self> {
        [
            broken_connections::SCENARIOS,
            chapters::SCENARIOS,
            cluster_id::SCENARIOS,
            copies::SCENARIOS,
            disk_loss::SCENARIOS,
            distance::SCENARIOS,
            early_commit::SCENARIOS,
            election::SCENARIOS,
            failed_disk::SCENARIOS,
            feature_level::SCENARIOS,
            fresh_reads::SCENARIOS,
            half_broken::SCENARIOS,
            idle::SCENARIOS,
            log_stream::SCENARIOS,
            log_truncation::SCENARIOS,
            membership::SCENARIOS,
            moves::SCENARIOS,
            names::SCENARIOS,
            newest_data::SCENARIOS,
            old_logs::SCENARIOS,
            operator::SCENARIOS,
            outages::SCENARIOS,
            overrides::SCENARIOS,
            power_loss::SCENARIOS,
            read_index::SCENARIOS,
            rebuilt_hosts::SCENARIOS,
            reconfiguration::SCENARIOS,
            second_machine::SCENARIOS,
            seeds::SCENARIOS,
            session_expiry::SCENARIOS,
            shutdown::SCENARIOS,
            slow_disks::SCENARIOS,
            snapshot_transfer::SCENARIOS,
            stale_view::SCENARIOS,
            voter_recovery::SCENARIOS,
        ]
        .concat()
    }

    /// The scenario's module and function, such as `seeds::injected_bugs_are_found`.
    pub fn name(&self) -> &'static str {
        self.path.trim_start_matches(concat!(module_path!(), "::"))
    }
}
