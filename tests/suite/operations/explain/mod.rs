//! Provokes each verdict with a client, and checks that an operator's commands report it.
//!
//! A *verdict* is the short conclusion in an answer of `corral explain` or `corral status`, such as
//! `watch_used_up`. `docs/reference/verdicts.md` lists them. `Ensemble::ask` runs such a command
//! and returns its JSON, and `Ensemble::wait_for_verdict` repeats it until the verdict appears.

mod access;
mod clients;
mod commands;
mod events;
mod logins;
mod members;
mod morning;
mod overview;
mod pages;
mod sessions;
mod tour;
mod watchers;
mod znodes;

use harness::connection::ConnectResponse;
use harness::op::flags::PERSISTENT;
use harness::{Connection, Ensemble, EnsembleOptions, Op};

const TIMEOUT_MS: i32 = 60_000;

/// A short session timeout. A stall of a third of the timeout rightly counts as the cause of an
/// expiry, so a third must exceed the usual stalls of a busy machine.
const SHORT_MS: i32 = 10_000;

/// Starts members with an AdminServer and these configuration lines.
fn start(members: usize, lines: &[&str]) -> Ensemble {
    let options = EnsembleOptions::members(members).with_admin().with_config_line("maxSessionTimeout=600000");
    Ensemble::start(&lines.iter().fold(options, |options, line| options.with_config_line(line)))
}

fn restart(ensemble: &mut Ensemble, id: usize) {
    ensemble.stop(id);
    ensemble.start_and_wait(id);
}

/// Opens a session, and returns its id in the hexadecimal form that operators use.
fn open(ensemble: &Ensemble, id: usize, timeout_ms: i32) -> (Connection, String, ConnectResponse) {
    let (client, response) = Connection::open(ensemble.address(id), timeout_ms);
    (client, format!("{:#x}", response.session), response)
}

/// Sends requests that must succeed. Events may arrive meanwhile.
#[track_caller]
fn succeed(client: &mut Connection, requests: &[Op]) {
    for request in requests {
        assert_eq!(client.call_with_events(request).1.err, 0, "{request:?}");
    }
}

fn create(path: &str) -> Op {
    Op::create(path, b"", PERSISTENT)
}

fn set(path: &str) -> Op {
    Op::set_data(path, b"new", -1)
}

/// Writes until the history has dropped all earlier changes.
fn outrun_history(client: &mut Connection) {
    let long = format!("/{}", "x".repeat(500_000));
    succeed(client, &[create(&long)]);
    (0..=proto::limits::HISTORY_BYTES_MAX / 500_000).for_each(|_| succeed(client, &[set(&long)]));
}

/// Asserts that the text of an answer contains all these parts.
#[track_caller]
fn assert_says(answer: &serde_json::Value, parts: &[&str]) {
    assert!(
        parts.iter().all(|part| answer["text"].as_str().unwrap().contains(part)),
        "{parts:?}: {answer:#}"
    );
}
