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

use crate::copies::{create, tree};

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
    wait::for_text(parts, || output_text(&run_corral(&["status", "--json", "--server", &address])));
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

/// Moves these entries out of the `dataDir` of a stopped member.
fn move_away(ensemble: &Ensemble, id: usize, names: &[&str]) {
    let away = ensemble.directory(id).join("away");
    fs::create_dir_all(&away).unwrap();
    for name in names {
        fs::rename(ensemble.data_dir(id).join(name), away.join(name)).unwrap();
    }
}
