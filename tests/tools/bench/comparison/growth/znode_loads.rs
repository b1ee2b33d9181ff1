//! Defines the loads whose size is a number of znodes.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use harness::Op;
use harness::op::flags::{EPHEMERAL, PERSISTENT};
use proto::acl::Permissions;

use super::trial::Trial;
use crate::client::Client;

/// Requests in flight of the loads that use no multis.
const DEPTH: usize = 100;

/// Number of chains. One chain of the greatest depth is too little work.
const CHAINS: usize = 10;

/// Long enough that all TTL znodes exist at the same time.
const TTL_MS: i64 = 500;

/// Time limit for the leader to delete all znodes, and the interval of the checks.
const DELETION_WAIT_MAX: Duration = Duration::from_secs(120);
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Creates children of one znode, lists them once, and deletes them.
pub(super) fn fill_and_empty_parent(trial: &mut Trial, children: usize) -> Result<()> {
    let paths = trial.child_paths(children);
    trial.client.run_in_multis(paths.iter().map(|path| Op::create(path, b"", PERSISTENT)))?;
    trial.client.call(Op::get_children(trial.root, false))?;
    trial.client.run_in_multis(paths.iter().map(|path| Op::delete(path)))
}

/// Creates chains of znodes with names of one character, and deletes them from their ends.
pub(super) fn build_and_remove_chains(trial: &mut Trial, levels: usize) -> Result<()> {
    let root = trial.root;
    let chain = |number| (0..levels).map(move |level| format!("{root}/{number}{}", "/x".repeat(level)));
    let paths: Vec<String> = (0..CHAINS).flat_map(chain).collect();
    trial.client.run(paths.iter().map(|path| Op::create(path, b"", PERSISTENT)), DEPTH)?;
    trial.client.run(paths.iter().rev().map(|path| Op::delete(path)), DEPTH).map(drop)
}

/// One session creates ephemeral znodes and closes.
pub(super) fn own_ephemerals(trial: &mut Trial, ephemerals: usize) -> Result<()> {
    let mut owner = Client::open(trial.servers[0])?;
    owner.run_in_multis(trial.child_paths(ephemerals).iter().map(|path| Op::create(path, b"", EPHEMERAL)))?;
    owner.close()?;
    wait_until_root_is_empty(trial)
}

/// Creates znodes that each have their own ACL, and deletes them.
pub(super) fn use_distinct_acls(trial: &mut Trial, acls: usize) -> Result<()> {
    let paths = trial.child_paths(acls);
    let create = |(number, path): (usize, &String)| {
        Op::create_with_acl(path, Permissions::ALL.bits(), "digest", &format!("user{number}:hash"))
    };
    trial.client.run_in_multis(paths.iter().enumerate().map(create))?;
    trial.client.run_in_multis(paths.iter().map(|path| Op::delete(path)))
}

/// Creates TTL znodes, and waits until the leader has deleted them.
pub(super) fn expire_ttl_znodes(trial: &mut Trial, znodes: usize) -> Result<()> {
    let paths = trial.child_paths(znodes);
    trial.client.run(paths.iter().map(|path| Op::create_ttl(path, b"", TTL_MS)), DEPTH)?;
    wait_until_root_is_empty(trial)
}

/// Creates containers with one child each, deletes the children, and waits until the leader has
/// deleted the containers.
pub(super) fn empty_containers(trial: &mut Trial, containers: usize) -> Result<()> {
    let paths = trial.child_paths(containers);
    let children: Vec<String> = paths.iter().map(|path| format!("{path}/child")).collect();
    trial.client.run(paths.iter().map(|path| Op::create_container(path)), DEPTH)?;
    trial.client.run_in_multis(children.iter().map(|path| Op::create(path, b"", PERSISTENT)))?;
    trial.client.run_in_multis(children.iter().map(|path| Op::delete(path)))?;
    wait_until_root_is_empty(trial)
}

fn wait_until_root_is_empty(trial: &mut Trial) -> Result<()> {
    let deadline = Instant::now() + DELETION_WAIT_MAX;
    loop {
        let left = trial.client.call(Op::exists(trial.root, false))?.stat().num_children;
        if left == 0 {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "{left} znodes are left after {DELETION_WAIT_MAX:?}");
        std::thread::sleep(CHECK_INTERVAL);
    }
}
