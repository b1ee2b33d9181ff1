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
use harness::op::flags::PERSISTENT;
use harness::{Ensemble, Op, corral_command, output_text, run_corral, wait};

const TIMEOUT_MS: i32 = 60_000;

#[track_caller]
fn create(ensemble: &Ensemble, id: usize, path: &str) {
    assert_eq!(ensemble.open(id).call(&Op::create(path, b"", PERSISTENT)).err, 0);
}

#[track_caller]
fn exists(ensemble: &Ensemble, id: usize, path: &str) -> bool {
    ensemble.open(id).call(&Op::exists(path, false)).err == 0
}

/// Starts a member that must refuse to serve, with this text in its last log line.
#[track_caller]
fn assert_refuses(ensemble: &mut Ensemble, id: usize, text: &str) {
    ensemble.start_member(id);
    assert!(!ensemble.wait_until_serving_or_exited(id), "member {id} serves");
    let log = ensemble.log(id);
    assert!(log.lines().last().unwrap().contains(text), "`{text}` does not end\n{log}");
}

#[track_caller]
fn force_new_ensemble(ensemble: &Ensemble, id: usize) {
    let mut command = corral_command(&["recover", "--force-new-ensemble", "--accept-data-loss"]);
    run_successfully(command.arg(ensemble.directory(id).join("zoo.cfg")));
}

/// Waits until `corral status` at this member prints all these parts, and returns its text.
#[track_caller]
fn wait_for_status(ensemble: &Ensemble, id: usize, parts: &[&str]) -> String {
    let mut text = String::new();
    let found = wait::within(wait::TIMEOUT, || {
        let output = run_corral(&["status", "--server", &ensemble.address(id).to_string()]);
        text = Vec::from_iter(output_text(&output).split_whitespace()).join(" ");
        parts.iter().all(|part| text.contains(part)).then_some(())
    });
    assert!(found.is_some(), "{parts:?} are not in\n{text}");
    text
}

/// The exit status of `corral health` with this option.
fn is_healthy(ensemble: &Ensemble, id: usize, option: &str) -> bool {
    run_corral(&["health", option, &ensemble.address(id).to_string()]).status.success()
}
