//! Writes znodes that no other session writes, and determines the outcome of every write.
//!
//! A test of watches needs every change with its zxid, even if the reply was lost. Since a znode
//! has only one writer, its Stat after the reconnect shows whether that write was executed, and
//! when.

use std::collections::HashMap;

use anyhow::{Result, anyhow, ensure};
use proto::EventKind;

use crate::codes::{CREATED, DATA_CHANGED, DELETED};
use crate::connection::Reply;
use crate::op::flags::PERSISTENT;
use crate::{CallOutcome, Op, Session};

/// Kind of a change. As a number, it is the type of its event on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i32)]
pub enum ChangeKind {
    /// The znode was created.
    Created = CREATED,
    /// The znode was deleted.
    Deleted = DELETED,
    /// The znode's data was written.
    DataChanged = DATA_CHANGED,
}

impl ChangeKind {
    /// The event for watches on the znode itself.
    pub fn event(self) -> EventKind {
        match self {
            Self::Created => EventKind::Created,
            Self::Deleted => EventKind::Deleted,
            Self::DataChanged => EventKind::DataChanged,
        }
    }
}

/// The changes of one transaction, by path. The last one must leave a trace, so it may not delete a
/// znode that the same transaction has created.
pub type Transaction = Vec<(String, ChangeKind)>;

/// The writes of one session. No other session may create or delete siblings of its znodes.
///
/// It does no I/O itself: `call` sends a request, and fails if the connection breaks.
#[derive(Debug)]
pub struct WriteTracker {
    /// All executed changes in order, each with its zxid and its path.
    pub changes: Vec<(i64, ChangeKind, String)>,
    /// Replies that a correct server cannot have sent.
    pub violations: Vec<String>,
    /// Builds the request that creates a znode with this data.
    pub create_request: fn(&str, &[u8]) -> Op,
    /// Data versions of the existing znodes.
    versions: HashMap<String, i32>,
    /// The transaction that has no reply.
    unanswered: Transaction,
}

impl WriteTracker {
    /// Begins with these znodes, which must exist with the version 0.
    pub fn new(existing: &[&str]) -> Self {
        Self {
            changes: Vec::new(),
            violations: Vec::new(),
            create_request: |path, data| Op::create(path, data, PERSISTENT),
            versions: existing.iter().map(|path| (path.to_string(), 0)).collect(),
            unanswered: Vec::new(),
        }
    }

    /// The data version of a znode, if it exists.
    pub fn version(&self, path: &str) -> Option<i32> {
        self.versions.get(path).copied()
    }

    /// Sends a transaction. If `call` fails, [`Self::resolve`] must come before the next one.
    pub fn write<E>(
        &mut self,
        transaction: Transaction,
        call: impl FnOnce(&Op) -> Result<Reply, E>,
    ) -> Result<(), E> {
        let data = self.changes.len().to_string();
        let mut ops = Vec::from_iter(transaction.iter().map(|(path, kind)| match kind {
            ChangeKind::Created => (self.create_request)(path, data.as_bytes()),
            ChangeKind::Deleted => Op::delete(path),
            ChangeKind::DataChanged => Op::set_data(path, data.as_bytes(), -1),
        }));
        let op = if ops.len() == 1 { ops.remove(0) } else { Op::multi(&ops) };

        self.unanswered = transaction;
        let reply = call(&op)?;
        let transaction = std::mem::take(&mut self.unanswered);
        if reply.is_failure(&op) {
            self.violations.push(format!("{transaction:?} failed: {reply:?}"));
        } else {
            self.record(transaction, reply.zxid);
        }
        Ok(())
    }

    /// Determines the outcome of the unanswered transaction, if there is one. `call` must use a new
    /// connection of the same session, so that the old one can no longer write.
    pub fn resolve<E>(&mut self, mut call: impl FnMut(&Op) -> Result<Reply, E>) -> Result<(), E> {
        let Some((path, _)) = self.unanswered.last() else { return Ok(()) };
        call(&Op::sync(path))?;
        let reply = call(&Op::exists(path, false))?;
        let stat = (reply.err == 0).then(|| reply.stat());

        let found = stat.as_ref().map(|stat| stat.version);
        let before = self.version(path);
        let own_changes = self.unanswered.iter().filter(|(changed, _)| changed == path);
        let after = own_changes.fold(before, |version, (_, kind)| next_version(version, *kind));
        // A znode that is deleted and created again may have the same version as before.
        let is_new = stat.as_ref().is_some_and(|stat| stat.czxid > self.last_zxid());

        if found == after && (after != before || is_new) {
            let zxid = match stat {
                Some(stat) => stat.mzxid,
                None => call(&Op::exists(proto::path::parent(path).unwrap_or("/"), false))?.stat().pzxid,
            };
            let transaction = std::mem::take(&mut self.unanswered);
            self.record(transaction, zxid);
        } else if found != before {
            self.violations.push(format!("{:?} had an impossible result: {reply:?}", self.unanswered));
        }
        self.unanswered.clear();
        Ok(())
    }

    /// Executes a transaction exactly once, over as many connections as that takes.
    ///
    /// # Errors
    /// If the session is lost, or there is a violation.
    pub fn execute(&mut self, session: &mut Session, transaction: &Transaction) -> Result<()> {
        let changes_before = self.changes.len();
        while self.changes.len() == changes_before {
            let written = self.write(transaction.clone(), |op| match session.call(op) {
                Ok(CallOutcome::Reply(reply)) => Ok(reply),
                _ => Err(()),
            });
            if written.is_err() {
                let resolved = self.resolve(|op| session.call_until_answered(op));
                resolved.map_err(|lost| anyhow!("a writer has lost its session: {lost:?}"))?;
            }
            ensure!(self.violations.is_empty(), "{}", self.violations.join("\n"));
        }
        Ok(())
    }

    fn last_zxid(&self) -> i64 {
        self.changes.last().map_or(0, |(zxid, ..)| *zxid)
    }

    fn record(&mut self, transaction: Transaction, zxid: i64) {
        if zxid <= self.last_zxid() {
            self.violations.push(format!("{transaction:?} has the zxid {zxid:#x}, which is not the newest"));
        }

        for (path, kind) in transaction {
            match next_version(self.version(&path), kind) {
                Some(version) => self.versions.insert(path.clone(), version),
                None => self.versions.remove(&path),
            };
            self.changes.push((zxid, kind, path));
        }
    }
}

fn next_version(version: Option<i32>, kind: ChangeKind) -> Option<i32> {
    match kind {
        ChangeKind::Created => Some(0),
        ChangeKind::Deleted => None,
        ChangeKind::DataChanged => version.map(|version| version + 1),
    }
}
