//! Tests the commands that move the leader, drain a member and end a session.

mod access;
mod drain;
mod end_session;
mod leader;

use harness::{Ensemble, EnsembleOptions, output_text, run_corral, unless_stalled, wait};

/// Three members whose leader changes only when a test moves it.
fn options() -> EnsembleOptions {
    EnsembleOptions::members(3).with_admin().with_slow_elections()
}

/// Runs a command against one member. Returns its exit code and its output.
fn run(ensemble: &Ensemble, id: usize, command: &str) -> (i32, String) {
    let address = ensemble.address(id).to_string();
    let arguments = Vec::from_iter(command.split(' ').chain(["--server", &address]));
    let output = run_corral(&arguments);
    (output.status.code().unwrap(), output_text(&output))
}

/// Runs a command that is safe to repeat, and checks its exit code and a part of its output.
/// Members wait only briefly for each other, so a run during a stall of the machine is repeated.
#[track_caller]
fn expect(ensemble: &Ensemble, id: usize, command: &str, code: i32, part: &str) {
    let found = wait::until("the command ran without a stall of the machine", || {
        unless_stalled(|| run(ensemble, id, command))
    });
    assert!(found.0 == code && found.1.contains(part), "`{command}` at member {id}: {found:?}");
}
