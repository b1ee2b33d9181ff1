//! Compares the verdicts of `corral explain event` with what the watch checker's clients received.
//!
//! The watch checker runs watchers and writers under faults, and records every change and every
//! received event. The test then asks about a sample of both. Unless a verdict is inconclusive, it
//! must say that the event was sent exactly if the client has received the event.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use checkers::watch_checker::history::{Observation, ReconnectBehavior};
use checkers::watch_checker::round::{FAULTS, RoundResult, RoundSettings, run};
use harness::{Ensemble, EnsembleOptions, test_seed};

/// Questions for each session: half about events that it received, half about any change.
const QUESTIONS: usize = 60;

#[test]
fn no_verdict_contradicts_what_a_client_received_under_faults() {
    let seed = test_seed();
    let settings = RoundSettings {
        seed,
        watchers: 12,
        writers: 2,
        pause: Duration::from_millis(60),
        reconnect_behaviors: ReconnectBehavior::ALL.to_vec(),
        faults: FAULTS.to_vec(),
        duration: Duration::from_secs(15),
        injected_bug: None,
    };
    let mut ensemble = Ensemble::start(&EnsembleOptions::members(3).with_relays().with_admin());

    let RoundResult { history, paths, verdict } = run(&mut ensemble, &settings);
    assert!(verdict.violations.is_empty(), "the events themselves are wrong: {:?}", verdict.violations);

    let mut random = fastrand::Rng::with_seed(seed);
    let mut verdicts = BTreeMap::<String, u32>::new();
    let mut contradictions = Vec::new();
    for log in &history.sessions {
        let received =
            BTreeSet::from_iter(log.observations.iter().filter_map(|observation| match observation {
                Observation::EventReceived { zxid, path, .. } => Some((*zxid, paths.name(*path))),
                _ => None,
            }));
        let mut questions =
            random.choose_multiple(received.iter().copied().filter(|(zxid, _)| *zxid > 0), QUESTIONS / 2);
        questions.extend(random.choose_multiple(
            history.changes.iter().map(|change| (change.zxid, paths.name(change.path))),
            QUESTIONS / 2,
        ));

        for (zxid, path) in questions {
            let question = [
                "explain",
                "event",
                path,
                "--session",
                &log.session.to_string(),
                "--zxid",
                &zxid.to_string(),
            ];
            let answer = ensemble.ask(random.usize(1..=3), &question);
            let verdict = answer["verdict"].as_str().unwrap();

            // An event that was sent on a connection that then broke may not have arrived.
            let is_inconclusive = matches!(verdict, "unknown" | "possibly_lost")
                || answer.to_string().contains("may not have arrived");
            // Unlike kazoo, the checker's clients keep the watches that they do not list.
            let is_sent = verdict == "sent"
                || (verdict == "probably_discarded" && log.reconnect_behavior == ReconnectBehavior::Nothing);
            if !is_inconclusive && is_sent != received.contains(&(zxid, path)) {
                contradictions.push(format!("{question:?}, {:?}: {answer:#}", log.reconnect_behavior));
            }
            *verdicts.entry(verdict.to_owned()).or_default() += 1;
        }
    }

    eprintln!("{verdicts:?} after {} faults", history.faults.len());
    assert!(
        contradictions.is_empty(),
        "{} contradictions, first {}",
        contradictions.len(),
        contradictions[0]
    );
    assert!(verdicts.len() > 2 && verdicts["sent"] > 20, "too few verdicts: {verdicts:?}");
}
