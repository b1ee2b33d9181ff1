//! Checks that replies are consistent while members are killed, and that the checker finds injected
//! inconsistencies.
#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

use std::time::Duration;

use harness::checker::check;
use harness::checker::injected_bugs::InjectedBug;
use harness::checker::round::{RoundResult, RoundSettings, run};
use harness::{Ensemble, EnsembleOptions, ServerKind};

fn settings() -> RoundSettings {
    let seed = std::env::var("CORRAL_SEED").ok().and_then(|seed| seed.parse().ok());
    RoundSettings {
        seed: seed.unwrap_or_else(|| fastrand::u64(..)),
        clients: 12,
        pause: Duration::from_millis(5),
    }
}

/// Runs clients while each member is killed once.
fn history() -> (RoundSettings, RoundResult) {
    let settings = settings();
    eprintln!("CORRAL_SEED={}", settings.seed);
    let options = EnsembleOptions::members(3).with_config_line("znode.container.checkIntervalMs=700");
    let mut ensemble = Ensemble::start(&if ServerKind::under_test().is_apache() {
        options
    } else {
        options.with_reference_observer()
    });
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
    (settings, outcome)
}

#[test]
fn replies_are_consistent_while_members_are_killed() {
    let (settings, outcome) = history();
    assert!(
        outcome.is_clean(),
        "CORRAL_SEED={}:\n{}\n{:#?}",
        settings.seed,
        outcome.verdict,
        outcome.differences
    );
}

#[test]
fn checker_finds_every_injected_bug() {
    let mut remaining = InjectedBug::ALL.to_vec();
    // On a busy machine, the history of one run may be too short for some of the bugs.
    for _ in 0..4 {
        let (settings, outcome) = history();
        assert!(outcome.is_clean(), "CORRAL_SEED={}:\n{}", settings.seed, outcome.verdict);
        remaining.retain(|(bug, rule)| {
            let injections = (0..4).filter(|number| {
                let mut history = outcome.history.clone();
                let mut rng = fastrand::Rng::with_seed(settings.seed.wrapping_add(*number));
                let applied = bug.inject(&mut history, &mut rng);
                let with_log = if applied { check(&history) } else { return false };
                // With a log the checker finds more, and reports some violations under another
                // rule.
                assert!(!with_log.violations.is_empty(), "{bug:?} {number}, CORRAL_SEED={}", settings.seed);
                history.log = None;
                let verdict = check(&history);
                let is_found = verdict.count_by_kind().contains_key(rule);
                assert!(is_found, "{bug:?} {number}, CORRAL_SEED={}:\n{verdict}", settings.seed);
                eprintln!("{bug:?} {number}: {:?}", verdict.count_by_kind());
                true
            });
            injections.count() == 0
        });
        if remaining.is_empty() {
            return;
        }
    }
    panic!("no history had a place for {remaining:?}");
}
