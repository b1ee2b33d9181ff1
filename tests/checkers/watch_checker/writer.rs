//! A session that changes its own znodes continuously, in every way that watches distinguish.
//!
//! A step picks one znode, and creates, writes or deletes it or its children. Some steps make
//! several changes in one multi, and some undo a change at once. The writer records all changes,
//! from which the [check](super::check) derives the events that the watchers must receive.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use harness::session::SessionLost;
use harness::write_tracker::ChangeKind::{Created, DataChanged, Deleted};
use harness::write_tracker::WriteTracker;

use super::client::{Disconnected, RecordingClient};
use super::paths::PathId;

/// The znodes of one writer.
#[derive(Clone, Debug)]
pub(super) struct WriterZnodes {
    /// Parent of all of them. It always exists.
    pub(super) base: PathId,
    /// Its children, each with children of its own.
    pub(super) znodes: Vec<(PathId, Vec<PathId>)>,
}

/// A session that writes.
#[derive(Debug)]
pub(super) struct Writer {
    client: RecordingClient,
    writes: WriteTracker,
    znodes: WriterZnodes,
    /// Average pause between two steps.
    pause: Duration,
}

impl Writer {
    pub(super) fn new(client: RecordingClient, znodes: WriterZnodes, pause: Duration) -> Self {
        Self { writes: WriteTracker::new(&[client.context.paths.name(znodes.base)]), client, znodes, pause }
    }

    /// Writes until `stop` is set. Returns its changes, with all violations.
    pub(super) fn run(mut self, stop: &AtomicBool) -> WriteTracker {
        while self.run_step(stop.load(Ordering::SeqCst)).is_ok_and(|more| more) {}
        let _closed = self.client.call(&harness::Op::close_session());
        self.writes.violations.append(&mut self.client.recorder.log.violations);
        self.writes
    }

    /// Runs one step. Returns whether there is more to do.
    fn run_step(&mut self, is_stopping: bool) -> Result<bool, SessionLost> {
        if !self.client.session.is_connected() {
            self.client.connect()?;
        }
        if self.writes.resolve(|op| self.client.call(op)).is_err() {
            return Ok(true);
        }

        if !is_stopping {
            // If the connection breaks, the next step determines the outcome of the last write.
            let _broken = self.write_randomly();
            let pause = self.client.rng.f64() * 2.0 * self.pause.as_secs_f64();
            std::thread::sleep(Duration::from_secs_f64(pause));
        }

        // A session without watches does not need its observations.
        self.client.recorder.log.observations.clear();
        Ok(!is_stopping)
    }

    fn write_randomly(&mut self) -> Result<(), Disconnected> {
        let Self { client, writes, znodes: WriterZnodes { base, znodes }, .. } = self;
        let exists = |path: &PathId| writes.version(client.context.paths.name(*path)).is_some();
        let &(path, ref children) = &znodes[client.rng.usize(..znodes.len())];
        let (existing, missing): (Vec<PathId>, Vec<PathId>) = children.iter().copied().partition(exists);
        let missing = client.rng.choice(missing);
        let with_children = |kind| Vec::from_iter(existing.iter().chain([&path]).map(|path| (*path, kind)));

        let transactions = if exists(&path) {
            match client.rng.u8(..20) {
                0..8 => vec![vec![(path, DataChanged)]],
                8..12 => vec![vec![missing.map_or((children[0], Deleted), |child| (child, Created))]],
                12..14 => {
                    vec![vec![existing.first().map_or((*base, DataChanged), |child| (*child, Deleted))]]
                }
                14 => vec![with_children(DataChanged)],
                // Delete and create the znode, in two transactions or in one.
                15..17 => vec![with_children(Deleted), vec![(path, Created)]],
                17 => vec![[with_children(Deleted), vec![(path, Created)]].concat()],
                _ => vec![with_children(Deleted)],
            }
        } else {
            match client.rng.u8(..10) {
                0..2 => vec![vec![(path, Created)], vec![(path, Deleted)]],
                2 => vec![vec![(path, Created), (path, DataChanged)]],
                3 => vec![vec![(path, Created), (missing.unwrap_or(children[0]), Created)]],
                _ => vec![vec![(path, Created)]],
            }
        };

        transactions.into_iter().try_for_each(|mut changes| {
            // A multi also writes the parent, whose watches then fire twice for one zxid.
            if changes.len() > 1 {
                changes.insert(0, (*base, DataChanged));
            }
            client.write(writes, &changes)
        })
    }
}
