//! Tests that a noisy neighbour, a client that misbehaves, is contained and named.
//!
//! These tests check outcomes, and not latencies.

mod cliffs;
mod fairness;
mod reserve;
mod shares;

use harness::op::flags::PERSISTENT;
use harness::{Ensemble, EnsembleOptions, Op};

fn start(members: usize, line: &str) -> Ensemble {
    let options = EnsembleOptions::members(members).with_admin().with_config_line("maxSessionTimeout=600000");
    Ensemble::start(&options.with_config_line(line))
}

fn create(path: &str) -> Op {
    Op::create(path, b"", PERSISTENT)
}

fn status(ensemble: &Ensemble, id: usize) -> String {
    ensemble.ask(id, &["status"]).to_string()
}
