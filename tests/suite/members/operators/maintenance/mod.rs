//! Tests the commands that move the leader, drain a member and end a session.

mod access;
mod drain;
mod end_session;
mod leader;

use harness::load::WriteRecord;
use harness::load_check::check_load;
use harness::{Ensemble, EnsembleOptions, Load, output_text, run_corral, unless_stalled, wait};

use crate::watched_znode::{ZnodeWriter, check_events, start_watchers};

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

/// Calls `maintain` while clients of all members write and watch. Checks that no write, event or
/// session is lost, and returns the records of the writers.
fn under_load(ensemble: &Ensemble, maintain: impl FnOnce(&Load)) -> Vec<WriteRecord> {
    let addresses = ensemble.addresses();
    let load = Load::start(&addresses, 9);
    let writer = ZnodeWriter::start(&addresses);
    let watchers = start_watchers(&addresses);
    let version_at_start = writer.changes_so_far();
    load.wait_for_progress(10);

    maintain(&load);
    load.wait_for_progress(10);

    let records = load.pause();
    check_load(&addresses, &records);
    let history = writer.stop();
    for watcher in &watchers {
        check_events(watcher, version_at_start, &history);
    }
    records
}
