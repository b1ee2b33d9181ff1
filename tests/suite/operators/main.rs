//! Tests what operators of ZooKeeper do with their files and folders, and what their tools expect.
#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

mod data_folders;
mod probes;
mod server_lines;

use std::process::Command;

use harness::op::flags::PERSISTENT;
use harness::{Connection, Ensemble, Op, corral_binary};

const TIMEOUT_MS: i32 = 60_000;

#[track_caller]
fn open(ensemble: &Ensemble, id: usize) -> Connection {
    Connection::open(ensemble.address(id), TIMEOUT_MS).0
}

#[track_caller]
fn create(ensemble: &Ensemble, id: usize, path: &str) {
    assert_eq!(open(ensemble, id).call(&Op::create(path, b"", PERSISTENT)).err, 0);
}

#[track_caller]
fn exists(ensemble: &Ensemble, id: usize, path: &str) -> bool {
    open(ensemble, id).call(&Op::exists(path, false)).err == 0
}

#[track_caller]
fn wait_for_log(ensemble: &Ensemble, id: usize, text: &str) {
    ensemble.wait_for_line(id, &[text]);
}

/// Starts a member, which must end with this text in its last line.
#[track_caller]
fn assert_refuses(ensemble: &mut Ensemble, id: usize, text: &str) {
    ensemble.start_member(id);
    assert!(!ensemble.wait_until_serving_or_exited(id), "member {id} serves");
    let log = ensemble.log(id);
    assert!(log.lines().last().unwrap().contains(text), "`{text}` does not end\n{log}");
}

#[track_caller]
fn force_new_ensemble(ensemble: &Ensemble, id: usize) {
    let mut command = Command::new(corral_binary().unwrap());
    command.args(["recover", "--force-new-ensemble", "--accept-data-loss"]);
    let output = command.arg(ensemble.directory(id).join("zoo.cfg")).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
