//! Builds a state incrementally from a stream of changed records.
//!
//! A migration uses this while it follows a ZooKeeper ensemble, whose state keeps changing.

use proto::ZnodePath;

use crate::apply::Machine;
use crate::history::{History, HistoryLimits};
use crate::records::{Record, RecordKey, RestoreError, from_record, restore_deletions};
use crate::tree::RESERVED;

/// A state under construction, without history and watches. It need not be consistent until
/// [`Self::finish`], which, unlike [`Machine::restore`], takes no longer for a large state.
#[derive(Default)]
pub struct MachineBuilder {
    machine: Machine,
    /// The error of the first change that could not be applied.
    error: Option<RestoreError>,
}

impl MachineBuilder {
    /// Writes and removes znodes, sessions and the global values, and adds imported deletions. A
    /// parent must come before its children. Removing a znode removes its descendants, and the
    /// reserved znodes stay.
    pub fn write(&mut self, changes: Vec<(RecordKey, Option<Record>)>) {
        for (key, record) in changes {
            let written = self.write_one(key, record);
            self.error = self.error.take().or(written.err());
        }

        // The records are on disk already.
        self.machine.tree.take_changed();
        self.machine.sessions.take_changed();
    }

    /// Returns the state, whose records must be complete and consistent by now.
    ///
    /// # Errors
    /// The error of the first change that could not be applied.
    pub fn finish(self) -> Result<Machine, RestoreError> {
        self.error.map_or(Ok(self.machine), Err)
    }

    fn write_one(&mut self, key: RecordKey, record: Option<Record>) -> Result<(), RestoreError> {
        let Machine { tree, sessions, .. } = &mut self.machine;
        match (key, record) {
            (_, Some(Record::Globals(globals))) => {
                self.machine.history = History::new(HistoryLimits::default(), globals.pruned_to);
                self.machine.globals = globals;
                self.machine.taken_globals = Some(globals);
            }
            (RecordKey::Session(id), None) => drop(sessions.remove(id)),
            (RecordKey::Session(id), Some(Record::Session(session))) => {
                sessions.remove(id);
                return sessions.insert(session).then_some(()).ok_or(RestoreError::SharedConnection(id));
            }
            (RecordKey::Znode(path), None) if is_reserved(&path) => {}
            (RecordKey::Znode(path), None) => tree.remove_subtree(path),
            (RecordKey::Znode(path), Some(Record::Znode(record))) => {
                if path.parent().is_some_and(|parent| tree.get(parent).is_none()) {
                    return Err(RestoreError::MissingParent(path));
                }
                let znode = from_record(tree, record);
                tree.overwrite(znode);
            }
            (_, Some(Record::Deletions(record))) => {
                return restore_deletions(&mut self.machine.watches, &record);
            }
            (key, _) => return Err(RestoreError::OutOfOrder(key)),
        }
        Ok(())
    }
}

fn is_reserved(path: &ZnodePath) -> bool {
    RESERVED.contains(&path.as_str())
}
