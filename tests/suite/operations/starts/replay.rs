//! Replays paths of the model in `consensus/src/recovery/model` on real members.
//!
//! The model explores how three members start with various disks. Each line of `paths.txt` is one
//! such *path*, and `CORRAL_PATHS` selects a range of lines. For example:
//!
//! ```text
//! empty current forced | start-1 lose-1 start-2 start-1 stop-2 start-2 start-3 | other-ensemble
//! ```
//!
//! The first part names the initial disk, or *volume*, of each member. The second has the actions:
//! a member starts, starts with only its own server line (`alone`), gets all lines by a `reload`,
//! is killed (`stop`), or is killed and loses its disk (`lose`). The third has the outcomes that
//! the model allows: the znode that all members serve, such as `/main`, or a *cause* for which they
//! wait for an operator. The test then follows their advice until all of them serve.

use std::path::PathBuf;
use std::thread::sleep;
use std::time::{Duration, Instant};

use harness::{Ensemble, EnsembleOptions, wait};

use super::{ALL, run_alone, start_with};
use crate::copies::{copy, create, force_new_ensemble, run_on, tree};

/// The name of each cause in `paths.txt`, and a part of the text with which a member reports it.
const CAUSES: [(&str, &str); 3] = [
    ("other-ensemble", "the data of another ensemble"),
    ("majority-lost", "has lost its logs"),
    ("replaced", " has an outdated log"),
];

/// How long the members' answers must have been stable before the operator acts.
const STEADY_FOR: Duration = Duration::from_millis(1_500);

fn volume(ensemble: &Ensemble, id: usize, name: &str) -> PathBuf {
    ensemble.directory(id).join(name)
}

fn save_volumes(ensemble: &Ensemble, name: &str) {
    ALL.into_iter().for_each(|id| copy(&ensemble.data_dir(id), &volume(ensemble, id, name)));
}

/// Saves one volume of each kind for each member:
///
/// | kind | comes from |
/// |---|---|
/// | `empty` | a member that has never run |
/// | `unused` | a server without server lines, to which no client has written |
/// | `single` | the same, with a znode |
/// | `forced` | the same, after `corral recover --force-new-ensemble` |
/// | `foreign` | another ensemble with the same server lines |
/// | `outdated` | the main ensemble |
/// | `current` | the main ensemble, after each member has been emptied and has recovered |
fn prepare_volumes() -> Ensemble {
    let mut ensemble = Ensemble::prepare(&EnsembleOptions::members(3));
    save_volumes(&ensemble, "empty");

    ALL.into_iter().for_each(|id| run_alone(&mut ensemble, id, None));
    save_volumes(&ensemble, "unused");

    ALL.into_iter().for_each(|id| run_alone(&mut ensemble, id, Some(&format!("/of-{id}"))));
    save_volumes(&ensemble, "single");

    ALL.into_iter()
        .for_each(|id| _ = run_on(&ensemble, id, &["recover", "--force-new-ensemble", "--accept-data-loss"]));
    save_volumes(&ensemble, "forced");

    for (name, path) in [("foreign", "/foreign"), ("outdated", "/main")] {
        ALL.into_iter().for_each(|id| ensemble.clear_data(id));
        ensemble.start_all();
        ensemble.wait_until_recovered();
        create(&ensemble, 1, path);
        ALL.into_iter().for_each(|id| _ = tree(&ensemble, id));
        ensemble.stop_all();
        save_volumes(&ensemble, name);
    }

    for id in ALL {
        ensemble.clear_data(id);
        ensemble.start_all();
        ensemble.wait_until_recovered();
        ensemble.stop_all();
    }
    save_volumes(&ensemble, "current");

    // A member with only its own line is then an ensemble of one, which a reload can grow.
    ALL.into_iter().for_each(|id| ensemble.append_config_line(id, "standaloneEnabled=false"));
    ensemble
}

/// A cause that a member reports.
#[derive(Debug)]
struct Advice {
    /// Its name in [`CAUSES`].
    cause: &'static str,
    /// The member that reports it.
    adviser: usize,
    /// The part of the report before the text of the cause.
    before: String,
}

/// What a member says about its readiness, as in `corral health --in-sync=own`.
fn says(ensemble: &Ensemble, id: usize) -> String {
    ensemble.four_letter(id, "iown").unwrap_or_default()
}

/// Waits until all members serve and can vote, or keep reporting one of the allowed causes. Returns
/// the tree, or else that cause.
fn wait_for_end(ensemble: &Ensemble, allows: impl Fn(&str) -> bool) -> Result<String, Advice> {
    // The last answers of the members, and since when they have not changed.
    let mut last = (<[String; 3]>::default(), Instant::now());
    let end = wait::within(wait::TIMEOUT, || {
        let said = ALL.map(|id| says(ensemble, id));
        if said != last.0 {
            last = (said.clone(), Instant::now());
        }

        let serving = Vec::from_iter(ALL.into_iter().filter(|id| said[id - 1].starts_with("in sync")));
        let reported_by = |(cause, text): (&'static str, &str), adviser: usize| {
            let (before, _) = said[adviser - 1].split_once(text)?;
            Some(Advice { cause, adviser, before: before.to_owned() })
        };
        let mut causes = CAUSES.into_iter().filter(|(cause, _)| allows(cause));
        let cause = causes.find_map(|cause| ALL.into_iter().find_map(|id| reported_by(cause, id)));
        // Even service is no end at once: a member that was started alone serves its own tree until
        // it has heard from the others.
        if last.1.elapsed() < STEADY_FOR || (serving.len() < ALL.len() && cause.is_none()) {
            return None;
        }

        let trees = Vec::from_iter(serving.iter().map(|id| tree(ensemble, *id)));
        assert!(trees.iter().all(|other| *other == trees[0]), "the members {serving:?} serve {trees:?}");
        Some(cause.map_or_else(|| Ok(format!("/{}", trees[0].concat())), Err))
    });
    end.unwrap_or_else(|| panic!("neither service nor an expected cause: {:#?}", last.0))
}

/// Does what a member advises.
fn follow_advice(ensemble: &mut Ensemble, Advice { cause, adviser, before }: Advice) {
    let said = ALL.map(|id| says(ensemble, id));
    // Find the member whose data must go. A lost majority needs other steps.
    let id = match cause {
        "majority-lost" => {
            let survivor = ALL.into_iter().find(|id| !said[id - 1].contains(CAUSES[1].1));
            if let Some(survivor) = survivor {
                return force_new_ensemble(ensemble, survivor);
            }
            ensemble.kill_all();
            ALL.into_iter().for_each(|id| ensemble.clear_data(id));
            return ensemble.start_all();
        }
        // The report is "member 3 has an outdated log".
        "replaced" => before[before.len() - 1..].parse().unwrap(),
        _ => {
            // An ensemble that serves is the one to keep.
            let is_foreign_and_idle = |id: &usize| {
                said[adviser - 1].contains(&format!("server.{id}")) && !said[id - 1].starts_with("in sync")
            };
            ALL.into_iter().find(is_foreign_and_idle).unwrap_or(adviser)
        }
    };

    ensemble.kill(id);
    match cause {
        "replaced" => _ = run_on(ensemble, id, &["recover", "--even-if-well"]),
        _ => ensemble.clear_data(id),
    }
    ensemble.start_member(id);
}

fn replay(ensemble: &mut Ensemble, number: usize, path: &str) {
    let [volumes, events, ends] = Vec::from_iter(path.split(" | "))[..] else { panic!("{path}") };
    let mut rng = fastrand::Rng::with_seed(number as u64);

    for (id, name) in ALL.into_iter().zip(volumes.split(' ')) {
        copy(&volume(ensemble, id, name), &ensemble.data_dir(id));
    }

    for (event, id) in events.split(' ').filter_map(|event| event.split_once('-')) {
        let id = id.parse().unwrap();
        match event {
            "start" => start_with(ensemble, id, &ALL),
            "alone" => start_with(ensemble, id, &[id]),
            "reload" => {
                // Until a member has started, SIGHUP would end it.
                wait::until("the member answered", || ensemble.four_letter(id, "ruok").ok());
                ensemble.set_members(id, &ALL);
                ensemble.reload(id);
            }
            _ => ensemble.kill(id),
        }
        if event == "lose" {
            ensemble.clear_data(id);
        }
        sleep(Duration::from_millis(rng.choice([0, 50, 200, 1_000]).unwrap()));
    }

    let allows = |end: &str| ends.split(' ').any(|allowed| allowed == end);
    let mut end = wait_for_end(ensemble, allows);
    assert!(end.as_ref().ok().is_none_or(|tree| allows(tree)), "all serve {end:?}");

    let mut commands = Vec::new();
    while let Err(advice) = end {
        commands.push(advice.cause);
        assert!(commands.len() <= 5, "the advice does not help: {commands:?}");
        follow_advice(ensemble, advice);
        end = wait_for_end(ensemble, |_| true);
    }

    create(ensemble, 1, "/last");
    assert!(ALL.iter().all(|id| tree(ensemble, *id).contains(&"last".to_owned())));
    eprintln!("all serve {} after {commands:?}", end.unwrap());
    ensemble.kill_all();
}

#[test]
fn real_members_end_as_the_model_says() {
    let range = std::env::var("CORRAL_PATHS").unwrap_or_else(|_| harness::size("0..2", "0..4").to_owned());
    let (first, end) = range.split_once("..").unwrap();
    let paths = include_str!("paths.txt").lines().enumerate();
    let mut ensemble = prepare_volumes();

    for (number, path) in paths.take(end.parse().unwrap()).skip(first.parse().unwrap()) {
        eprintln!("path {number}: {path}");
        replay(&mut ensemble, number, path);
    }
}
