//! Tests what ZooKeeper operators do with their files and directories, and what their tools expect.

mod data_directories;
mod defaults;
mod drift;
mod hosts;
mod in_sync;
mod local_ensemble;
mod maintenance;
mod mapped_ports;
mod other_users;
mod probes;
mod reloads;
mod runbooks;
mod server_lines;
pub(crate) mod slips;

use harness::containers::run_successfully;
use harness::{Ensemble, Op, corral_command, output_text, run_corral, wait};

const TIMEOUT_MS: i32 = 60_000;

#[track_caller]
fn create(ensemble: &Ensemble, id: usize, path: &str) {
    ensemble.open(id).create(path);
}

#[track_caller]
fn exists(ensemble: &Ensemble, id: usize, path: &str) -> bool {
    ensemble.open(id).call(&Op::exists(path, false)).err == 0
}

#[track_caller]
fn force_new_ensemble(ensemble: &Ensemble, id: usize) {
    let mut command = corral_command(&["recover", "--force-new-ensemble", "--accept-data-loss"]);
    run_successfully(command.arg(ensemble.directory(id).join("zoo.cfg")));
}

/// Waits until `corral status` at this member prints all these parts, and returns its text.
#[track_caller]
fn wait_for_status(ensemble: &Ensemble, id: usize, parts: &[&str]) -> String {
    wait::for_text(parts, || {
        let output = run_corral(&["status", "--server", &ensemble.address(id).to_string()]);
        Vec::from_iter(output_text(&output).split_whitespace()).join(" ")
    })
}

/// The exit status of `corral health` with this option.
fn is_healthy(ensemble: &Ensemble, id: usize, option: &str) -> bool {
    run_corral(&["health", option, &ensemble.address(id).to_string()]).status.success()
}
