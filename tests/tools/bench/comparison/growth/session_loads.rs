//! Defines the loads whose size is a number of sessions or watches.

use anyhow::Result;
use harness::Op;
use harness::op::flags::{EPHEMERAL_SEQUENTIAL, PERSISTENT};

use super::trial::Trial;
use crate::client::ClientGroup;
use crate::ensemble;

/// How often the watches of one path fire. The limit for open files allows too few sessions for a
/// long enough load with one change.
const CHANGES: usize = 3;

/// Sessions that share the persistent or recursive watches, and the requests in flight of each.
const WATCHING_SESSIONS: usize = 6;
const DEPTH: usize = 500;

/// Modes of `addWatch`.
const PERSISTENT_WATCH: i32 = 0;
const RECURSIVE_WATCH: i32 = 1;

/// Opens all sessions, and then closes them.
pub(super) fn open_and_close(trial: &mut Trial, sessions: usize) -> Result<()> {
    ClientGroup::open(&trial.servers, sessions)?.close()
}

/// The sessions watch one path, set their watches again after each change, and close while their
/// watches are set.
pub(super) fn watch_one_path(trial: &mut Trial, sessions: usize) -> Result<()> {
    let root = trial.root;
    let mut group = ClientGroup::open(&trial.servers, sessions)?;
    trial.end_preparation()?;

    for round in 0..=CHANGES {
        // The order of the session ids would be the best case for a sorted list of watchers.
        fastrand::shuffle(&mut group.clients);
        group.call_each(|_| [Op::get_data(root, true)])?;
        if round < CHANGES {
            trial.client.call(Op::set_data(root, b"changed", -1))?;
            group.clients.iter_mut().try_for_each(|client| client.wait_for_events(1))?;
        }
    }

    fastrand::shuffle(&mut group.clients);
    group.close()
}

/// Each znode gets a persistent watch and is written once.
pub(super) fn watch_persistently(trial: &mut Trial, watches: usize) -> Result<()> {
    watch_and_write(trial, watches, PERSISTENT_WATCH, |path| Op::set_data(path, b"changed", -1))
}

/// Each znode gets a recursive watch, and then a child.
pub(super) fn watch_recursively(trial: &mut Trial, watches: usize) -> Result<()> {
    watch_and_write(trial, watches, RECURSIVE_WATCH, |path| {
        Op::create(&format!("{path}/child"), b"", PERSISTENT)
    })
}

/// Each waiter watches its predecessor, and releases the lock as soon as it has it. No waiter lists
/// the children, because these lists alone would be quadratic.
pub(super) fn pass_lock(trial: &mut Trial, waiters: usize) -> Result<()> {
    let mut group = ClientGroup::open(&trial.servers, waiters)?;
    trial.end_preparation()?;

    let join = Op::create(&format!("{}/lock-", trial.root), b"", EPHEMERAL_SEQUENTIAL);
    let replies = group.call_each(|_| [join.clone()])?;
    let mut queue: Vec<_> = replies.into_iter().map(|reply| reply.path()).zip(group.clients).collect();
    queue.sort_by(|(one, _), (other, _)| one.cmp(other));
    let (paths, clients): (Vec<String>, _) = queue.into_iter().unzip();
    let mut group = ClientGroup { clients };
    ensemble::sync_members(&trial.servers)?;

    // The first waiter has no predecessor, and only checks its own znode.
    group.call_each(|position| [Op::exists(&paths[position.saturating_sub(1)], position > 0)])?;
    for (position, (client, path)) in group.clients.iter_mut().zip(&paths).enumerate() {
        client.wait_for_events(usize::from(position > 0))?;
        client.call(Op::delete(path))?;
    }

    group.close()
}

/// Sets all watches, fires each of them once with a write, and closes the sessions.
fn watch_and_write(trial: &mut Trial, watches: usize, mode: i32, write: fn(&str) -> Op) -> Result<()> {
    let paths = trial.child_paths(watches);
    trial.client.run_in_multis(paths.iter().map(|path| Op::create(path, b"", PERSISTENT)))?;
    let mut group = ClientGroup::open(&trial.servers, WATCHING_SESSIONS)?;
    trial.end_preparation()?;

    let shares = paths.chunks(watches.div_ceil(WATCHING_SESSIONS));
    for (client, share) in group.clients.iter_mut().zip(shares.clone()) {
        client.run(share.iter().map(|path| Op::add_watch(path, mode)), DEPTH)?;
    }

    // Each session writes what it watches, so it reads its events while they arrive.
    for (client, share) in group.clients.iter_mut().zip(shares) {
        client.run(share.iter().map(|path| write(path)), DEPTH)?;
        client.wait_for_events(share.len())?;
    }

    group.close()
}
