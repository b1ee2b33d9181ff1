//! Tests disks that are copied, restored or lost, and ensembles that move to other addresses.

mod different_data;
mod losses;
mod moves;
mod old_logs;
mod random;
mod restores;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use harness::containers::run_successfully;
use harness::op::flags::PERSISTENT;
use harness::{Ensemble, Op, accepts_sessions, corral_command, wait};

/// Replaces a directory by a copy of another one.
pub(crate) fn copy(from: &Path, to: &Path) {
    let _ = fs::remove_dir_all(to);
    run_successfully(Command::new("cp").arg("-aT").args([from, to]));
}

/// Copies the disk of a running member as a snapshot of its volume would.
fn take_snapshot(ensemble: &mut Ensemble, id: usize, name: &str) -> PathBuf {
    let snapshot = ensemble.directory(id).join(name);
    ensemble.pause(id);
    copy(&ensemble.data_dir(id), &snapshot);
    ensemble.resume(id);
    snapshot
}

#[track_caller]
fn wait_until_served(ensemble: &Ensemble, id: usize) {
    wait::until(&format!("member {id} served"), || accepts_sessions(ensemble.address(id)).then_some(()));
}

/// Creates a znode, and returns its zxid.
#[track_caller]
pub(crate) fn create(ensemble: &Ensemble, id: usize, path: &str) -> i64 {
    wait_until_served(ensemble, id);
    let reply = ensemble.open(id).call(&Op::create(path, b"", PERSISTENT));
    assert_eq!(reply.err, 0, "{path}");
    reply.zxid
}

/// The children of the root that a member serves, in order.
#[track_caller]
pub(crate) fn tree(ensemble: &Ensemble, id: usize) -> Vec<String> {
    wait_until_served(ensemble, id);
    let mut children = ensemble.open(id).call(&Op::get_children("/", false)).children();
    children.retain(|name| name != "zookeeper");
    children
}

/// Runs an offline command on a member.
#[track_caller]
pub(crate) fn run_on(ensemble: &Ensemble, id: usize, arguments: &[&str]) -> String {
    run_successfully(corral_command(arguments).arg(ensemble.directory(id).join("zoo.cfg")))
}

/// Follows the runbook "Force a new ensemble".
#[track_caller]
pub(crate) fn force_new_ensemble(ensemble: &mut Ensemble, survivor: usize) {
    ensemble.kill_all();
    run_on(ensemble, survivor, &["recover", "--force-new-ensemble", "--accept-data-loss"]);
    ensemble.others(survivor).into_iter().for_each(|id| ensemble.clear_data(id));
    ensemble.start_all();
}
