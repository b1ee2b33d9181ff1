//! Checks all replies for consistency while members are killed, frozen, partitioned and slowed.
//!
//! Clients record their requests and replies in a *history*, which the checker then verifies. The
//! *reference observer* is an extra non-voting member that keeps the whole log.

use std::time::Duration;

use checkers::history_checker::history_file;
use checkers::history_checker::round::{RoundSettings, run};
use fastrand::Rng;
use harness::faults::{FaultKind, inject_faults};
use harness::{Ensemble, EnsembleOptions, ServerKind, test_seed};

const LINEARIZABLE_READS: &str = "corral.linearizableReads=true";

/// Runs clients for `seconds` under faults of these kinds, and checks their history. `test` is the
/// caller's name, for the command that repeats a failure.
#[track_caller]
fn check(test: &str, members: usize, kinds: &[FaultKind], seconds: u64) {
    check_with(test, EnsembleOptions::members(members), kinds, seconds);
}

#[track_caller]
fn check_with(test: &str, options: EnsembleOptions, kinds: &[FaultKind], seconds: u64) {
    if ServerKind::under_test().is_apache() {
        return; // ZooKeeper's zxids follow other rules, and its members cannot be partitioned here.
    }

    let seed = test_seed();
    let command = format!("CORRAL_SEED={seed} cargo test --test checkers faults::{test}");
    let has_linearizable_reads = options.config_lines.iter().any(|line| line == LINEARIZABLE_READS);
    let options = options
        .with_relays()
        .with_reference_observer()
        .with_admin()
        .with_config_line("znode.container.checkIntervalMs=1000");
    // Keep enough log for the reference observer. Its log decides the outcome of unanswered
    // requests.
    let options =
        options.with_config_line("corral.snapshotEvery=300").with_config_line("corral.logKeep=5000");
    let options = if kinds.contains(&FaultKind::DiskFailure) { options.with_disk_faults() } else { options };
    let options = if kinds.contains(&FaultKind::ClockShift) { options.with_clock_shifts() } else { options };
    let mut ensemble = Ensemble::start(&options);

    let settings =
        RoundSettings { seed, clients: 12, pause: Duration::from_millis(10), has_linearizable_reads };
    let mut rng = Rng::with_seed(seed);
    let mut faults = Vec::new();
    let outcome = run(&mut ensemble, &settings, |ensemble| {
        faults = inject_faults(ensemble, kinds, &mut rng, Duration::from_secs(seconds), |fault| {
            eprintln!("{:>6} ms {} {}", fault.started_at.as_millis(), fault.kind, fault.description);
        });
    });

    eprintln!("{} faults; {}", faults.len(), outcome.verdict);
    if !outcome.is_clean() {
        let file_path = ensemble.keep_files().join("history.json");
        history_file::write(&outcome.history, &file_path).unwrap();
        eprintln!("the history is in {}; `faults --check-history` checks it again", file_path.display());
    }

    assert!(outcome.is_clean(), "{command}\n{}\n{:#?}", outcome.verdict, outcome.differences);
    assert_eq!(outcome.missing_log_reason, None, "the history was checked without a log");
    let counts = outcome.verdict.counts;
    assert!(counts.writes > 300 && counts.reads > 300, "too few requests: {counts}");
    assert!(counts.synced_reads > 30, "too few reads after a sync: {counts}");
}

#[test]
fn consistent_under_crashes_and_slow_disks() {
    check(
        "consistent_under_crashes_and_slow_disks",
        3,
        &[FaultKind::Kill, FaultKind::KillAndWait, FaultKind::SlowDisk],
        18,
    );
}

#[test]
fn consistent_under_freezes_and_partitions() {
    let kinds = [
        FaultKind::Freeze,
        FaultKind::Isolate,
        FaultKind::Disconnect,
        FaultKind::OneWay,
        FaultKind::BridgedPartition,
    ];
    check("consistent_under_freezes_and_partitions", 3, &kinds, 18);
}

#[test]
fn consistent_under_late_replies() {
    check("consistent_under_late_replies", 3, &[FaultKind::LateReplies], 10);
}

#[test]
fn plain_reads_are_linearizable_under_faults_with_the_key() {
    let options = EnsembleOptions::members(3).with_config_line(LINEARIZABLE_READS);
    let kinds = [FaultKind::Freeze, FaultKind::Isolate, FaultKind::LateReplies, FaultKind::Kill];
    check_with("plain_reads_are_linearizable_under_faults_with_the_key", options, &kinds, 12);
}

#[test]
fn five_members_are_consistent_under_partitions() {
    check(
        "five_members_are_consistent_under_partitions",
        5,
        &[FaultKind::Partition, FaultKind::BridgedPartition, FaultKind::OneWay, FaultKind::KillAndWait],
        18,
    );
}

#[test]
fn consistent_under_full_and_rolling_restarts() {
    check(
        "consistent_under_full_and_rolling_restarts",
        3,
        &[FaultKind::KillAll, FaultKind::Restart, FaultKind::RollingRestart],
        18,
    );
}

#[test]
fn consistent_under_clock_jumps() {
    check(
        "consistent_under_clock_jumps",
        3,
        &[FaultKind::ClockShift, FaultKind::ClockShift, FaultKind::Kill],
        15,
    );
}

#[test]
fn consistent_under_disk_failures_damage_and_loss() {
    let kinds =
        [FaultKind::DiskFailure, FaultKind::IncompleteRecord, FaultKind::DiskCorruption, FaultKind::DiskLoss];
    check("consistent_under_disk_failures_damage_and_loss", 3, &kinds, 18);
}
