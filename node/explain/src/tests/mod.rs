//! Checks that losing facts leaves a verdict unchanged or makes it unknown.
//!
//! Each seed runs a model [`ensemble`] twice: once with all records, and once with losses such as
//! small ring buffers, a short history, restarted or unresponsive members, or a stale state. Both
//! runs are then asked the same questions.

mod ensemble;

use std::collections::BTreeMap;

use ensemble::{Losses, ModelEnsemble, PATHS};
use machine::Machine;
use proto::{SessionId, ZnodePath, Zxid};

use super::event::facts::{Facts, PathHistory};
use super::event::rules;
use super::inquiry::Replica;
use super::session::verdict;
use super::tree::last_change::{self, ZnodeFacts};
use super::tree::locks::queue::Recipe;
use super::tree::locks::verdict::{self as lock, LockFacts};

const SEEDS: u64 = 250;

/// With this many seeds, as in `make test-full-size`, even the rarest verdict survives the losses
/// at least once.
const SEEDS_FOR_ALL_VERDICTS: u64 = 1_500;

impl Replica for Machine {
    fn with_state<T>(&self, read: impl FnOnce(&Machine) -> T) -> T {
        read(self)
    }
}

#[derive(Clone, Debug)]
enum Question {
    Event(ZnodePath, Option<Zxid>),
    Session,
    Znode(ZnodePath),
}

fn ask(ensemble: &ModelEnsemble, question: &Question) -> &'static str {
    match question {
        Question::Event(path, until) => {
            let mut history = PathHistory::find(&ensemble.machine, path, *until);
            let authors =
                ensemble.authors(&Vec::from_iter(history.changes.iter().map(|change| change.zxid)), None);
            for change in &mut history.changes {
                change.time = authors.get(change.zxid).map(|transaction| transaction.at.time).or(change.time);
            }
            rules::judge(&Facts::new(&ensemble.machine, &history, ensemble.timeline(Some(path)))).name()
        }
        Question::Session => verdict::judge(&ensemble.timeline(None)).name(),
        Question::Znode(path) => {
            let facts = ZnodeFacts::find(&ensemble.machine, path, ensemble.is_current);
            last_change::judge(&facts, &ensemble.authors(&facts.zxids(), Some(path))).name()
        }
    }
}

#[test]
fn verdicts_are_true_and_stay_or_become_unknown_when_records_are_lost() {
    // For each verdict: how often it was given, and how often it survived the losses.
    let mut seen = BTreeMap::<&str, [u32; 2]>::new();
    // The shortest timeline that reproduces each kind of failure.
    let mut failures = BTreeMap::<String, String>::new();

    let seeds = std::env::var("CORRAL_SEEDS").map_or(SEEDS, |text| SEEDS.max(text.parse().unwrap()));
    for seed in 0..seeds {
        let losses = Losses::random(seed);
        let whole = ModelEnsemble::run(seed, &Losses::none());
        let partial = ModelEnsemble::run(seed, &losses);
        let mut restarted = ModelEnsemble::run(seed, &Losses::none());
        restarted.restart_idle_members();

        let paths = PATHS.map(|path| ZnodePath::parse(path).unwrap());
        let events = whole.events.iter().map(|event| Question::Event(event.path.clone(), Some(event.zxid)));
        let last = paths
            .iter()
            .flat_map(|path| [Question::Event(path.clone(), None), Question::Znode(path.clone())]);

        for question in events.chain(last).chain([Question::Session]) {
            let verdict = ask(&whole, &question);
            let with_losses = ask(&partial, &question);
            assert_eq!(
                ask(&restarted, &question),
                verdict,
                "after a clean restart: seed {seed}, {question:?}"
            );

            // Compare the verdict of the run without losses with the ground truth.
            let is_true = match &question {
                _ if verdict == "unknown" => true,
                // A socket accepts events even while its client is partitioned.
                Question::Event(..)
                    if verdict == "session_ended"
                        && !["connected", "disconnected", "closed"].contains(&whole.fate) =>
                {
                    true
                }
                Question::Event(path, Some(zxid)) => {
                    ["sent", "probably_discarded"].contains(&verdict) == whole.was_sent(path, *zxid)
                }
                Question::Event(..) => true,
                Question::Session => verdict == whole.fate,
                Question::Znode(path) => (verdict == "deleted") != whole.machine.contains(path),
            };

            let has_changed = with_losses != verdict && with_losses != "unknown";
            if !is_true || has_changed {
                let timeline = format!("seed {seed}, {question:?}, {losses:?}\n{}", whole.log.join("\n"));
                let kind = if is_true {
                    format!("{verdict} became {with_losses}")
                } else {
                    format!("{verdict} is false")
                };
                let known = failures.entry(kind).or_insert_with(|| timeline.clone());
                *known = std::cmp::min_by_key(timeline, known.clone(), String::len);
            }

            let [given, kept] = seen.entry(verdict).or_default();
            *given += 1;
            *kept += u32::from(with_losses == verdict);
        }
    }

    failures.iter().for_each(|(kind, timeline)| println!("{kind}: {timeline}\n"));
    assert!(failures.is_empty(), "{:?}", failures.keys());
    println!("{seen:?}");

    // Rules that always answer "unknown" would pass the checks above.
    let all = "sent probably_discarded withheld waiting session_ended no_watch watch_too_late watch_used_up \
               watch_removed wrong_watch nothing_changed connected disconnected closed \
               ended_by_operator silent member_failed refused closed_by_member returned_too_late \
               never_returned created changed deleted";
    let is_rare = |verdict: &&str| ["never_returned", "returned_too_late"].contains(verdict);
    for verdict in all.split(' ').filter(|verdict| !is_rare(verdict) || seeds >= SEEDS_FOR_ALL_VERDICTS) {
        assert!(seen.get(verdict).is_some_and(|[_, kept]| *kept > 0), "{verdict} never stayed: {seen:?}");
    }
}

#[test]
fn verdict_about_a_lock_stays_or_becomes_unknown_when_facts_are_lost() {
    let mut random = fastrand::Rng::with_seed(59);
    for _ in 0..10_000 {
        let holders = (0..random.i64(0..3)).map(|id| (SessionId::from_wire(id), Some(random.u8(..4) > 0)));
        let whole = LockFacts {
            holders: holders.collect(),
            is_current: true,
            recipe: random.choice([Recipe::Single, Recipe::Queue, Recipe::Unknown]).unwrap(),
            is_complete: true,
            unwatching: Vec::from_iter(random.bool().then_some(SessionId::from_wire(9))),
            is_settled: Some(random.bool()),
        };

        let mut partial = whole.clone();
        let mut is_kept = || random.u8(..4) > 0;
        partial.is_current = is_kept();
        partial.is_complete = is_kept();
        partial.is_settled = whole.is_settled.filter(|_| is_kept());
        partial
            .holders
            .iter_mut()
            .for_each(|(_, is_connected)| *is_connected = is_connected.filter(|_| is_kept()));
        partial.holders.retain(|_| partial.is_current && partial.is_complete || is_kept());

        let verdict = lock::judge(&whole).name();
        let with_losses = lock::judge(&partial).name();
        assert!(
            with_losses == verdict || with_losses == "unknown",
            "{whole:?} is {verdict}, but {partial:?} is {with_losses}"
        );
    }
}
