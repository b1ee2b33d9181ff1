//! Writes znodes that no other session writes, and determines the outcome of every write.
//!
//! The checker needs every change with its zxid, even if the reply was lost. Since a znode has only
//! one writer, its Stat after the reconnect shows whether that write was executed, and when.

use std::collections::HashMap;

use harness::Op;
use harness::codes::NO_NODE;
use harness::op::flags::PERSISTENT;

use super::client::{Disconnected, RecordingClient};
use super::history::{Change, ChangeKind, Observation};
use super::paths::PathId;

/// The writes of one session.
#[derive(Debug)]
pub(super) struct TrackedWrites {
    /// A znode that every multi also writes. Its version shows whether a multi without an answer
    /// was executed.
    marker: PathId,
    /// Versions of the existing znodes.
    versions: HashMap<PathId, i32>,
    /// All executed changes.
    pub(super) changes: Vec<Change>,
    /// Changes of the request without an answer.
    pending: Vec<(PathId, ChangeKind)>,
}

impl TrackedWrites {
    /// `marker` must exist with version 0 and belong to this session.
    pub(super) fn new(marker: PathId) -> Self {
        Self { marker, versions: [(marker, 0)].into(), changes: Vec::new(), pending: Vec::new() }
    }

    pub(super) fn exists(&self, path: PathId) -> bool {
        self.versions.contains_key(&path)
    }

    /// Applies one change, or several in one transaction.
    pub(super) fn write(
        &mut self,
        client: &mut RecordingClient,
        changes: &[(PathId, ChangeKind)],
    ) -> Result<(), Disconnected> {
        let mut changes = changes.to_vec();
        let op = match changes[..] {
            [(path, change)] => encode(client.context.paths.name(path), change),
            _ => {
                changes.insert(0, (self.marker, ChangeKind::DataChanged));
                let ops: Vec<Op> = changes
                    .iter()
                    .map(|(path, change)| encode(client.context.paths.name(*path), *change))
                    .collect();
                Op::multi(&ops)
            }
        };

        self.pending = changes;
        let reply = client.call(&op)?;
        let changes = std::mem::take(&mut self.pending);

        // The record of a failed multi begins with an error result, whose opcode is -1.
        let is_failed_multi = changes.len() > 1 && reply.body.starts_with(&[0xff; 4]);
        if reply.err != 0 || is_failed_multi {
            let text = format!("{} failed: {:?}", describe(client, &changes), reply);
            client.log.violations.push(text);
            return Ok(());
        }

        self.record_changes(client, &changes, reply.zxid);
        client.log.observations.push(Observation::WriteAcknowledged);
        Ok(())
    }

    /// Determines the outcome of a request without an answer. Must run on a new connection of the
    /// same session.
    pub(super) fn resolve_unanswered(&mut self, client: &mut RecordingClient) -> Result<(), Disconnected> {
        let Some(&(path, change)) = self.pending.first() else { return Ok(()) };

        let name = client.context.paths.name(path).to_owned();
        client.call(&Op::sync(&name))?;
        let reply = client.call(&Op::exists(&name, false))?;

        // The zxid of the write, if it was executed. That of a deletion is the parent's pzxid.
        let zxid = match (change, reply.err) {
            (ChangeKind::DataChanged, 0)
                if reply.stat().version > self.versions.get(&path).copied().unwrap_or(-1) =>
            {
                Some(reply.stat().mzxid)
            }
            (ChangeKind::Created, 0) => Some(reply.stat().czxid),
            (ChangeKind::Deleted, NO_NODE) => {
                let parent = client.context.paths.parent(path).unwrap_or(path);
                let parent = client.context.paths.name(parent).to_owned();
                let reply = client.call(&Op::exists(&parent, false))?;
                Some(reply.stat().pzxid)
            }
            (ChangeKind::DataChanged | ChangeKind::Deleted, 0) | (ChangeKind::Created, NO_NODE) => None,
            _ => {
                let text = format!("{} had an impossible result: {reply:?}", describe(client, &self.pending));
                client.log.violations.push(text);
                None
            }
        };

        let changes = std::mem::take(&mut self.pending);
        if let Some(zxid) = zxid {
            self.record_changes(client, &changes, zxid);
        }
        Ok(())
    }

    fn record_changes(&mut self, client: &mut RecordingClient, changes: &[(PathId, ChangeKind)], zxid: i64) {
        if self.changes.last().is_some_and(|last| last.zxid >= zxid) {
            let text = format!(
                "{} has zxid {zxid:#x}, which is not newer than the previous one",
                describe(client, changes)
            );
            client.log.violations.push(text);
        }

        for &(path, change) in changes {
            match change {
                ChangeKind::Created => {
                    self.versions.insert(path, 0);
                }
                ChangeKind::DataChanged => *self.versions.entry(path).or_default() += 1,
                ChangeKind::Deleted => {
                    self.versions.remove(&path);
                }
            }
            self.changes.push(Change { zxid, path, kind: change });
        }
    }
}

fn encode(path: &str, change: ChangeKind) -> Op {
    match change {
        ChangeKind::Created => Op::create(path, b"", PERSISTENT),
        ChangeKind::Deleted => Op::delete(path),
        ChangeKind::DataChanged => Op::set_data(path, b"x", -1),
    }
}

fn describe(client: &RecordingClient, changes: &[(PathId, ChangeKind)]) -> String {
    let parts: Vec<String> = changes
        .iter()
        .map(|(path, change)| format!("{change:?} {}", client.context.paths.name(*path)))
        .collect();
    parts.join(", ")
}
