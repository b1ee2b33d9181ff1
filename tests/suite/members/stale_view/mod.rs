//! Tests members whose view of the leader, the log, the addresses or the time is outdated.
//!
//! The tests check the order of events, never their speed. A pause of the machine may keep a round
//! from provoking its fault, so tests with a narrow window run several rounds.

mod abandoned_connect;
mod clocks;
mod deposed_leader;
mod distant_follower;
mod empty_member;
mod log_lines;
mod names;
mod stalled_follower;

use std::net::SocketAddr;
use std::time::Duration;

use harness::connection::ConnectRequest;
use harness::op::flags::PERSISTENT;
use harness::{ConnectResponse, Connection, Ensemble, EnsembleOptions, Op, wait};

/// Session timeout that outlasts every fault of these tests.
const TIMEOUT_MS: i32 = 60_000;

/// How long a test waits for an outcome that takes a few seconds.
const WAIT_MAX: Duration = Duration::from_secs(40);

/// Options for members that keep their clients through an election on a busy machine.
fn options(members: usize) -> EnsembleOptions {
    let options = EnsembleOptions::corral(members);
    options.with_config_line(&format!("minSessionTimeout={TIMEOUT_MS}"))
}

/// Starts the members, and waits until they serve and can vote.
#[track_caller]
fn start(mut ensemble: Ensemble) -> Ensemble {
    ensemble.start_all();
    ensemble.wait_until_recovered();
    ensemble
}

/// Like [`wait::until`], with [`WAIT_MAX`].
#[track_caller]
fn eventually<T>(condition: &str, probe: impl FnMut() -> Option<T>) -> T {
    let Some(value) = wait::within(WAIT_MAX, probe) else { panic!("timed out waiting until {condition}") };
    value
}

/// Repeats a connect request until the member answers it.
#[track_caller]
fn connect(address: SocketAddr, request: &ConnectRequest) -> (Connection, ConnectResponse) {
    eventually(&format!("{address} answered a connect request"), || {
        Connection::try_connect(address, request, WAIT_MAX).ok()
    })
}

/// Opens a session as soon as the member serves.
#[track_caller]
fn open(ensemble: &Ensemble, id: usize) -> (Connection, ConnectResponse) {
    connect(ensemble.address(id), &ConnectRequest::new(TIMEOUT_MS))
}

/// Creates a znode in a new session at this member, and returns its zxid.
#[track_caller]
fn create(ensemble: &Ensemble, id: usize, path: &str) -> i64 {
    let reply = open(ensemble, id).0.call(&Op::create(path, b"", PERSISTENT));
    assert_eq!(reply.err, 0, "create {path} at member {id}");
    reply.zxid
}

/// Whether the member has logged a warning with this text.
fn has_warned(ensemble: &Ensemble, id: usize, text: &str) -> bool {
    ensemble.log(id).lines().any(|line| line.contains("WARN") && line.contains(text))
}
