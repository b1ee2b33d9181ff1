//! A session that changes its own znodes continuously, in every way that watches distinguish.
//!
//! A step picks one znode, and creates, writes or deletes it or its children. Some steps make
//! several changes in one multi, and some undo a change at once. The writer records all changes,
//! from which the [check](super::check) derives the events that the watchers must receive.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use harness::session::SessionLost;

use super::client::{Disconnected, RecordingClient};
use super::history::{Change, ChangeKind};
use super::paths::PathId;
use super::tracked_writes::TrackedWrites;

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
    writes: TrackedWrites,
    znodes: WriterZnodes,
    /// Average pause between two steps.
    pause: Duration,
}

impl Writer {
    pub(super) fn new(client: RecordingClient, znodes: WriterZnodes, pause: Duration) -> Self {
        Self { writes: TrackedWrites::new(znodes.base), client, znodes, pause }
    }

    /// Writes until `stop` is set. Returns all changes and all violations.
    pub(super) fn run(mut self, stop: &AtomicBool) -> (Vec<Change>, Vec<String>) {
        while self.run_step(stop.load(Ordering::SeqCst)).is_ok_and(|more| more) {}
        let _closed = self.client.call(&harness::Op::close_session());
        (self.writes.changes, self.client.log.violations)
    }

    /// Runs one step. Returns whether there is more to do.
    fn run_step(&mut self, is_stopping: bool) -> Result<bool, SessionLost> {
        if !self.client.session.is_connected() {
            self.client.connect()?;
        }
        if self.writes.resolve_unanswered(&mut self.client).is_err() {
            return Ok(true);
        }

        if !is_stopping {
            // If the connection breaks, the next step determines the outcome of the last write.
            let _broken = self.write_randomly();
            let pause = self.client.rng.f64() * 2.0 * self.pause.as_secs_f64();
            std::thread::sleep(Duration::from_secs_f64(pause));
        }

        // A session without watches does not need its observations.
        self.client.log.observations.clear();
        Ok(!is_stopping)
    }

    fn write_randomly(&mut self) -> Result<(), Disconnected> {
        let client = &mut self.client;
        let writes = &mut self.writes;
        let rng = &mut client.rng;
        let &(path, ref children) = &self.znodes.znodes[rng.usize(..self.znodes.znodes.len())];
        let existing: Vec<PathId> = children.iter().copied().filter(|child| writes.exists(*child)).collect();
        let missing: Vec<PathId> = children.iter().copied().filter(|child| !writes.exists(*child)).collect();
        let missing = rng.choice(missing);
        let delete_with_children =
            || existing.iter().copied().chain([path]).map(|deleted| (deleted, ChangeKind::Deleted));

        if !writes.exists(path) {
            return match rng.u8(..10) {
                0..2 => {
                    writes.write(client, &[(path, ChangeKind::Created)])?;
                    writes.write(client, &[(path, ChangeKind::Deleted)])
                }
                2 => writes.write(client, &[(path, ChangeKind::Created), (path, ChangeKind::DataChanged)]),
                3 if missing.is_some() => {
                    let child = missing.unwrap_or(path);
                    writes.write(client, &[(path, ChangeKind::Created), (child, ChangeKind::Created)])
                }
                _ => writes.write(client, &[(path, ChangeKind::Created)]),
            };
        }

        match rng.u8(..20) {
            0..8 => writes.write(client, &[(path, ChangeKind::DataChanged)]),
            8..12 => match missing {
                Some(child) => writes.write(client, &[(child, ChangeKind::Created)]),
                None => writes.write(client, &[(children[0], ChangeKind::Deleted)]),
            },
            12..14 => match existing.first() {
                Some(child) => writes.write(client, &[(*child, ChangeKind::Deleted)]),
                None => writes.write(client, &[(self.znodes.base, ChangeKind::DataChanged)]),
            },
            14 => {
                let more: Vec<_> = existing.iter().map(|child| (*child, ChangeKind::DataChanged)).collect();
                writes.write(client, &[&[(path, ChangeKind::DataChanged)], &more[..]].concat())
            }
            // Delete and create the znode, in two transactions or in one.
            15..17 => {
                writes.write(client, &delete_with_children().collect::<Vec<_>>())?;
                writes.write(client, &[(path, ChangeKind::Created)])
            }
            17 => {
                let changes: Vec<_> = delete_with_children().chain([(path, ChangeKind::Created)]).collect();
                writes.write(client, &changes)
            }
            _ => writes.write(client, &delete_with_children().collect::<Vec<_>>()),
        }
    }
}
