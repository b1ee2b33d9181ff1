//! Runs a session that sets and removes random watches, and occasionally reconnects.
//!
//! The session only records what it observes, and the [check](super::check) judges it afterwards.
//! It also writes a znode of its own, because an acknowledged write proves that its earlier watches
//! are replicated.
//!
//! After a reconnect, a session normally resends its watches, as client libraries do. One with
//! [`ReconnectBehavior::Nothing`] relies on their replication instead, and sets again only those
//! that were too new to be certain.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use harness::session::SessionLost;
use harness::write_tracker::WriteTracker;
use harness::{Op, wait};

use super::client::{Disconnected, RecordingClient};
use super::history::{ChangeKind, Millis, Observation, ReconnectBehavior, SessionLog, Watch};
use super::paths::PathId;

/// A watch younger than this may not be replicated yet, unless a write was acknowledged after it. A
/// client that does not resend its watches must set such a watch again after a reconnect.
const REPLICATION_CERTAIN_MS: Millis = 10_000;

/// How long a client that does not set such a watch again at once waits before it does. By then the
/// previous member has replicated the watch, if that member is alive.
const RESET_DELAY_MS: Millis = 8_000;

/// Limits for the watches of a session, by kind.
const ONE_SHOT_MAX: usize = 24;
const PERSISTENT_MAX: usize = 3;
const RECURSIVE_MAX: usize = 1;

/// Paths to watch.
#[derive(Clone, Debug)]
pub(super) struct WatchTargets {
    /// Any znode.
    pub(super) znodes: Vec<PathId>,
    /// Znodes with many changes below them.
    pub(super) busy_subtrees: Vec<PathId>,
}

/// A session that watches.
#[derive(Debug)]
pub(super) struct Watcher {
    client: RecordingClient,
    writes: WriteTracker,
    own_znode: PathId,
    targets: WatchTargets,
    /// Watches to set: the reply was lost, or the watch may not exist any more.
    to_set: Vec<(Watch, PathId)>,
    /// Watches to set again, and when.
    to_set_later: Vec<(Watch, PathId, Millis)>,
    /// Whether the client sets unreplicated watches again at once, as recipes do, or waits for the
    /// previous member first.
    sets_at_once: bool,
    /// Watches to remove: the reply to the removal was lost.
    to_remove: Vec<(Watch, PathId)>,
    /// How many steps out of a thousand disconnect, and how many write.
    disconnect_rate: u32,
    write_rate: u32,
}

impl Watcher {
    pub(super) fn new(mut client: RecordingClient, own_znode: PathId, targets: WatchTargets) -> Self {
        let disconnect_rate = client.rng.u32(..20);
        let write_rate = [10, 60, 200][client.rng.usize(..3)];

        // Set one watch at the start, so that there are events from the beginning.
        let first = match client.recorder.log.reconnect_behavior {
            ReconnectBehavior::SetWatches => {
                (Watch::Exists, targets.znodes[client.rng.usize(..targets.znodes.len())])
            }
            _ => (Watch::Recursive, targets.busy_subtrees[client.rng.usize(..targets.busy_subtrees.len())]),
        };
        let sets_at_once = client.rng.bool();

        Self {
            writes: WriteTracker::new(&[client.context.paths.name(own_znode)]),
            client,
            own_znode,
            targets,
            to_set: vec![first],
            to_set_later: Vec::new(),
            sets_at_once,
            to_remove: Vec::new(),
            disconnect_rate,
            write_rate,
        }
    }

    /// Runs until `end` is set and all changes up to that zxid are visible. Returns the log and the
    /// session's own changes.
    pub(super) fn run(mut self, end: &AtomicI64) -> (SessionLog, WriteTracker) {
        if self.run_until(end).is_ok() {
            let _closed = self.client.call(&Op::close_session());
        }
        self.client.disconnect();
        (self.client.recorder.log, self.writes)
    }

    fn run_until(&mut self, end: &AtomicI64) -> Result<(), SessionLost> {
        loop {
            let end = end.load(Ordering::SeqCst);
            if !self.client.session.is_connected() {
                self.client.connect()?;
                if self.restore_session().is_err() {
                    continue;
                }
            }

            if end == 0 {
                // After a disconnect, the next iteration reconnects.
                let _broken = self.step();
            } else if self.wait_until_visible(end).is_ok() {
                return Ok(());
            }
        }
    }

    /// Waits until all changes up to `end` are visible and late events have had time to arrive.
    fn wait_until_visible(&mut self, end: i64) -> Result<(), Disconnected> {
        self.client.receive_events(Duration::from_millis(500))?;

        let path = self.client.context.paths.name(self.own_znode).to_owned();
        let result = wait::within(wait::TIMEOUT, || {
            let reply = self.client.call(&Op::sync(&path));
            reply.map_or_else(
                |disconnected| Some(Err(disconnected)),
                |reply| (reply.zxid >= end).then_some(Ok(())),
            )
        });
        result.unwrap_or_else(|| {
            self.client.recorder.report(format!("the acknowledged zxid {end:#x} never became visible"));
            Ok(())
        })
    }

    /// Sets a watch that is due, or else takes one random action.
    fn step(&mut self) -> Result<(), Disconnected> {
        if let Some((watch, path)) = self.to_set.pop() {
            return self.set_watch(watch, path);
        }

        let now = self.client.context.now();
        if let Some(position) = self.to_set_later.iter().position(|(.., due_at)| *due_at <= now) {
            let (watch, path, _) = self.to_set_later.swap_remove(position);
            // If the watch is gone, it has fired, so it was replicated.
            return if self.client.recorder.watches.contains_key(&(path, watch.slot())) {
                self.set_watch(watch, path)
            } else {
                Ok(())
            };
        }

        let roll = self.client.rng.u32(..1_000);
        let result = match roll {
            _ if roll < self.disconnect_rate => {
                self.client.disconnect();
                Ok(())
            }
            _ if roll < self.disconnect_rate + self.write_rate => {
                self.client.write(&mut self.writes, &[(self.own_znode, ChangeKind::DataChanged)])
            }
            500..510 => {
                // The client is busy. Events wait in the socket and may never be read.
                std::thread::sleep(Duration::from_millis(self.client.rng.u64(50..600)));
                if self.client.rng.bool() {
                    self.client.disconnect();
                }
                Ok(())
            }
            510..530 => self.client.call(&Op::ping()).map(drop),
            530..550 => self.remove_random_watch(),
            600..1_000 => self.set_random_watch(),
            _ => {
                let duration = Duration::from_millis(self.client.rng.u64(2..40));
                self.client.receive_events(duration)
            }
        };

        self.client.recorder.remove_fired_watches();
        result
    }

    fn set_random_watch(&mut self) -> Result<(), Disconnected> {
        let rng = &mut self.client.rng;
        let watch = match self.client.recorder.log.reconnect_behavior {
            // `setWatches` can resend only the three kinds of one-shot watches.
            ReconnectBehavior::SetWatches => Watch::ALL[rng.usize(..3)],
            ReconnectBehavior::SetWatches2 | ReconnectBehavior::Nothing => Watch::ALL[rng.usize(..5)],
        };
        let path = match watch {
            Watch::Recursive => self.targets.busy_subtrees[rng.usize(..self.targets.busy_subtrees.len())],
            _ => self.targets.znodes[rng.usize(..self.targets.znodes.len())],
        };

        let count = |fits: fn(Watch) -> bool| {
            self.client.recorder.watches.values().filter(|active| fits(active.watch)).count()
        };
        let has_enough = match watch {
            Watch::Persistent => count(|watch| watch == Watch::Persistent) >= PERSISTENT_MAX,
            Watch::Recursive => count(|watch| watch == Watch::Recursive) >= RECURSIVE_MAX,
            _ => count(Watch::is_one_shot) >= ONE_SHOT_MAX,
        };

        if has_enough || self.client.recorder.watches.contains_key(&(path, watch.slot())) {
            return self.client.receive_events(Duration::from_millis(5));
        }
        self.set_watch(watch, path)
    }

    fn set_watch(&mut self, watch: Watch, path: PathId) -> Result<(), Disconnected> {
        let op = watch.set_request(self.client.context.paths.name(path));
        self.client.recorder.observe(Observation::SettingWatch(watch, path));
        let reply = self.client.call(&op).inspect_err(|_| self.to_set.push((watch, path)))?;
        self.client.recorder.record_watch(watch, path, &reply, self.client.context.now());
        Ok(())
    }

    fn remove_random_watch(&mut self) -> Result<(), Disconnected> {
        let active: Vec<(PathId, Watch)> = self.client.recorder.watches.keys().copied().collect();
        match self.client.rng.choice(active) {
            Some((path, watch)) => self.remove_watch(watch, path),
            None => Ok(()),
        }
    }

    fn remove_watch(&mut self, watch: Watch, path: PathId) -> Result<(), Disconnected> {
        let op = watch.remove_request(self.client.context.paths.name(path));
        self.client.recorder.watches.remove(&(path, watch.slot()));
        self.client.recorder.observe(Observation::RemovingWatch(watch, path));
        let reply = self.client.call(&op).inspect_err(|_| self.to_remove.push((watch, path)))?;
        self.client.recorder.record_removal(watch, path, &reply, self.client.context.now());
        Ok(())
    }

    /// Restores the watches and resolves the unanswered requests after a reconnect.
    fn restore_session(&mut self) -> Result<(), Disconnected> {
        self.resend_watches()?;
        self.client.recorder.remove_fired_watches();
        self.writes.resolve(|op| self.client.call(op))?;
        self.client.recorder.remove_fired_watches();

        let now = self.client.context.now();
        let is_recent = |at: Millis| now.saturating_sub(at) < REPLICATION_CERTAIN_MS;
        while let Some((watch, path)) = self.to_remove.pop() {
            self.remove_watch(watch, path)?;
            self.client.recorder.remove_fired_watches();
        }

        if self.client.recorder.log.reconnect_behavior == ReconnectBehavior::Nothing {
            let unreplicated = self
                .client
                .recorder
                .watches
                .iter()
                .filter(|(_, active)| !active.is_replicated && is_recent(active.at));
            let mut unreplicated: Vec<_> =
                unreplicated.map(|((path, _), active)| (active.watch, *path)).collect();
            unreplicated.sort_unstable();
            if self.sets_at_once {
                self.to_set.extend(unreplicated);
            } else {
                let due_at = now + RESET_DELAY_MS;
                self.to_set_later.extend(unreplicated.into_iter().map(|(watch, path)| (watch, path, due_at)));
            }
        }

        while let Some((watch, path)) = self.to_set.pop() {
            // The watch may have fired in the meantime. Setting it again does no harm.
            let result = self.set_watch(watch, path);
            self.client.recorder.remove_fired_watches();
            result?;
        }
        Ok(())
    }

    fn resend_watches(&mut self) -> Result<(), Disconnected> {
        let request =
            self.client.recorder.watch_list(&self.client.context.paths, self.client.session.last_zxid());
        let Some(op) = request else { return Ok(()) };

        let reply = self.client.call(&op)?;
        if reply.err != 0 {
            self.client.recorder.report(format!("cannot resend the watches: {reply:?}"));
        }
        Ok(())
    }
}
