//! Checks that replies stay consistent while members are killed.
//!
//! Also checks that the checker finds injected inconsistencies.
//!
//! The *reference observer* is an extra non-voting member that is never killed and keeps the whole
//! log. The checker reads that log to learn the outcome of writes that got no reply.

use std::time::Duration;

use checkers::history_checker::check;
use checkers::history_checker::history::History;
use checkers::history_checker::injected_bugs::InjectedBug;
use checkers::history_checker::round::{RoundSettings, run};
use harness::{Ensemble, EnsembleOptions, ServerKind, test_seed};

/// Runs clients while each member is killed once, and asserts that the replies are consistent.
fn consistent_history(seed: u64) -> History {
    let settings =
        RoundSettings { seed, clients: 12, pause: Duration::from_millis(5), has_linearizable_reads: false };
    let options = EnsembleOptions::members(3)
        .with_reference_observer()
        .with_config_line("znode.container.checkIntervalMs=700");
    let mut ensemble = Ensemble::start(&options);

    let outcome = run(&mut ensemble, &settings, |ensemble| {
        for id in ensemble.ids() {
            std::thread::sleep(Duration::from_secs(2));
            ensemble.kill(id);
            ensemble.start_member(id);
        }
        std::thread::sleep(Duration::from_secs(2));
    });

    eprintln!("{}", outcome.verdict);
    assert_eq!(outcome.missing_log_reason, None, "the history was checked without a log");
    assert!(outcome.is_clean(), "{}\n{:#?}", outcome.verdict, outcome.differences);
    outcome.history
}

#[test]
fn replies_are_consistent_while_members_are_killed() {
    if ServerKind::under_test().is_apache() {
        return; // The checker reads Corral's log.
    }
    consistent_history(test_seed());
}

#[test]
fn checker_finds_every_injected_bug() {
    if ServerKind::under_test().is_apache() {
        return; // The checker reads Corral's log.
    }
    let mut rng = fastrand::Rng::with_seed(test_seed());
    let mut remaining = InjectedBug::ALL.to_vec();

    // On a busy machine, the history of one run may be too short for some of the bugs.
    for _ in 0..4 {
        let recorded = consistent_history(rng.u64(..));
        for (bug, rule) in std::mem::take(&mut remaining) {
            let mut was_injected = false;
            for number in 0..4 {
                let mut history = recorded.clone();
                if !bug.inject(&mut history, &mut rng) {
                    continue;
                }
                was_injected = true;

                let verdict = check(&history);
                let is_found = verdict.count_by_kind().contains_key(&rule);
                assert!(is_found, "{bug:?} {number}:\n{verdict}");
                eprintln!("{bug:?} {number}: {:?}", verdict.count_by_kind());
            }

            if !was_injected {
                remaining.push((bug, rule));
            }
        }

        if remaining.is_empty() {
            return;
        }
    }
    panic!("no history had a place for {remaining:?}");
}
