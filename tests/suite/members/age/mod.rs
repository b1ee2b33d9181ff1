//! Tests that a member's memory stays bounded, whatever its clients do and however long it runs.

mod clients;
mod rare_jobs;
mod state;

use harness::op::flags::PERSISTENT;
use harness::{Connection, Ensemble, EnsembleOptions, Op};

/// Members with the memory limit that they would have in a pod of the Helm chart, which has 1 GiB.
fn chart_members(members: usize) -> EnsembleOptions {
    EnsembleOptions::members(members)
        .with_config_line("corral.memoryMaxMiB=204")
        .with_config_line("maxSessionTimeout=86400000")
}

/// Opens a session that outlives the test without pings.
fn open(ensemble: &Ensemble, id: usize) -> Connection {
    Connection::open(ensemble.address(id), i32::MAX).0
}

#[track_caller]
fn create(client: &mut Connection, path: &str, data: &[u8]) {
    client.succeed(&Op::create(path, data, PERSISTENT));
}

/// Performs the writes in multis of a thousand.
#[track_caller]
fn write_all(client: &mut Connection, writes: impl Iterator<Item = Op>) {
    let mut writes = writes.peekable();
    while writes.peek().is_some() {
        client.succeed(&Op::multi(&writes.by_ref().take(1_000).collect::<Vec<_>>()));
    }
}
