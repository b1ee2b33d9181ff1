//! Checks that every session receives every watch event while members fail.
//!
//! Also checks that the watch checker finds injected bugs.

use std::fmt::Write as _;
use std::time::Duration;

use checkers::watch_checker::check::{Violation, ViolationKind};
use checkers::watch_checker::explain::explain;
use checkers::watch_checker::history::ReconnectBehavior;
use checkers::watch_checker::injected_bugs::EventBug;
use checkers::watch_checker::round::{FAULTS, RoundResult, RoundSettings, run};
use harness::faults::FaultKind;
use harness::{Ensemble, EnsembleOptions, test_seed};

fn settings(seed: u64, seconds: u64) -> RoundSettings {
    RoundSettings {
        seed,
        watchers: 24,
        writers: 4,
        pause: Duration::from_millis(10),
        reconnect_behaviors: ReconnectBehavior::ALL.to_vec(),
        faults: FAULTS.to_vec(),
        duration: Duration::from_secs(seconds),
        injected_bug: None,
    }
}

fn describe(outcome: &RoundResult) -> String {
    let RoundResult { verdict, history, paths } = outcome;
    let mut text = String::new();
    for violation in verdict.violations.iter().take(10) {
        let _written = writeln!(text, "{:?}: {}", violation.kind, violation.text);
        let _written = writeln!(text, "{}", explain(paths, history, violation));
    }
    let _written = write!(text, "{}", verdict.counts);
    text
}

#[test]
fn no_watch_event_is_lost_while_members_fail() {
    // Clients that do not send their watches sometimes receive an event twice, after the member
    // that they have left was frozen or partitioned: docs/develop/guarantees.md, "Limits".
    // `make check-watches` runs all combinations.
    // ZooKeeper loses events; the program `watch-checker` counts them.
    for (behaviors, faults) in [
        (ReconnectBehavior::ALL.to_vec(), vec![FaultKind::Kill, FaultKind::KillAndWait]),
        (vec![ReconnectBehavior::SetWatches2, ReconnectBehavior::SetWatches], FAULTS.to_vec()),
    ] {
        let settings = RoundSettings { reconnect_behaviors: behaviors, faults, ..settings(test_seed(), 25) };
        // A member that was down for a long time receives a snapshot, which includes the watches.
        let options = EnsembleOptions::corral(3)
            .with_relays()
            .with_config_line("corral.snapshotEvery=300")
            .with_config_line("corral.logKeep=100");
        let mut ensemble = Ensemble::start(&options);

        let outcome = run(&mut ensemble, &settings);
        let text = describe(&outcome);
        eprintln!("{text}\n{} faults", outcome.history.faults.len());
        assert!(outcome.verdict.violations.is_empty(), "{text}");

        let total = outcome.verdict.counts.total();
        assert!(
            total.expected > 1_000 && outcome.history.faults.len() > 2,
            "too few events or faults:\n{text}"
        );
    }
}

#[test]
fn checker_finds_every_injected_bug() {
    let mut ensemble = Ensemble::start(&EnsembleOptions::members(3));
    let mut seed = test_seed();
    for (bug, expected_kinds) in [
        // After a lost event the checker considers a one-shot watch still set, so it may report a
        // later event instead.
        (EventBug::Drop, &[ViolationKind::Missing, ViolationKind::Replaced][..]),
        (EventBug::Duplicate, &[ViolationKind::Duplicate]),
        (EventBug::Reorder, &[ViolationKind::OutOfOrder]),
        // If the connection breaks between the reply and the delayed event, the event is lost.
        (EventBug::Delay, &[ViolationKind::AfterReply, ViolationKind::Missing, ViolationKind::Replaced]),
        (EventBug::ChangeType, &[ViolationKind::Unexpected, ViolationKind::Replaced]),
    ] {
        // Rounds on the same ensemble need different seeds, because the seed names their znodes.
        seed = seed.wrapping_add(1);
        let mut settings = settings(seed, 4);
        settings.reconnect_behaviors = vec![ReconnectBehavior::SetWatches2];
        settings.faults.clear();
        // The bug affects one in ten events of the first watcher.
        settings.injected_bug = Some((bug, 10));

        let outcome = run(&mut ensemble, &settings);
        let verdict = &outcome.verdict;
        assert!(
            verdict.counts.violations.keys().any(|found| expected_kinds.contains(found)),
            "{bug:?}:\n{}",
            describe(&outcome)
        );

        // No violation may be reported for the other watchers.
        let is_first = |violation: &Violation| matches!(violation.position, Some((0, _)));
        assert!(verdict.violations.iter().all(is_first), "{bug:?}:\n{}", describe(&outcome));
    }
}
