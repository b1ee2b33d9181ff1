//! Takes the next step that `corral status`, a log line or a startup error suggests.
//!
//! Each test causes a fault, waits until the advice is shown, follows it, and checks the result. It
//! matches only the words that name the step. `tests/guarantees.md` lists the advice and its tests.

mod certificates;
mod connections;
mod failed_starts;
mod log_lines;
mod lost_data;
mod membership;
mod quorum;
mod resources;

use std::fs;

use harness::{Ensemble, EnsembleOptions, output_text, run_corral, wait};

use crate::copies::{create, data_dir, tree};

fn options(members: usize) -> EnsembleOptions {
    EnsembleOptions::members(members).with_admin()
}

/// Starts members that can all vote, and that all have the znode `/kept`.
fn start(options: &EnsembleOptions) -> Ensemble {
    let ensemble = Ensemble::start(options);
    ensemble.wait_until_recovered();
    create(&ensemble, 1, "/kept");
    ensemble.ids().for_each(|id| assert_eq!(tree(&ensemble, id), ["kept"]));
    ensemble
}

/// Waits until the output of `corral status` at a member contains all these parts.
#[track_caller]
fn wait_for_status(ensemble: &Ensemble, id: usize, parts: &[&str]) {
    let address = ensemble.address(id).to_string();
    let mut status = String::new();
    let found = wait::within(wait::TIMEOUT / 2, || {
        status = output_text(&run_corral(&["status", "--json", "--server", &address]));
        parts.iter().all(|part| status.contains(part)).then_some(())
    });
    assert!(found.is_some(), "member {id} never said {parts:?}:\n{status}");
}

/// Checks that nothing is left to do: the ensemble is healthy, and each of `members` serves exactly
/// these children of the root, and accepts a write.
#[track_caller]
fn assert_repaired(ensemble: &Ensemble, members: &[usize], children: &[&str]) {
    wait_for_status(ensemble, members[0], &[r#""verdict": "healthy""#]);
    for id in members {
        assert_eq!(tree(ensemble, *id), children, "member {id}");
        create(ensemble, *id, &format!("/{}/through-{id}", children[0]));
    }
}

/// Replaces a text in the configuration of a member.
#[track_caller]
fn edit(ensemble: &Ensemble, id: usize, old: &str, new: &str) {
    let config = ensemble.config(id);
    assert!(config.contains(old), "no `{old}` in:\n{config}");
    ensemble.set_config(id, &config.replace(old, new));
}

/// Moves these entries out of the `dataDir` of a stopped member.
fn move_away(ensemble: &Ensemble, id: usize, names: &[&str]) {
    let away = ensemble.directory(id).join("away");
    fs::create_dir_all(&away).unwrap();
    for name in names {
        fs::rename(data_dir(ensemble, id).join(name), away.join(name)).unwrap();
    }
}
