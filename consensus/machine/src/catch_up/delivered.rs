//! Tracks which missed events a connection receives, so that it receives none twice.
//!
//! A client that reconnects may send its watches in several overlapping lists. Each list gets a
//! *replay*, a cursor over the events that its watches have missed (see the parent module). The
//! *coverage* of a replay is the set of events that it sends, which later replays leave out.

use std::sync::Arc;

use foldhash::fast::RandomState;
use hashbrown::HashSet;
use proto::{EventKind, ZnodePath};

use super::watched_paths::{WatchedPaths, add_since};
use crate::command::WatchKind;
use crate::event_id::EventId;

/// Estimated memory of an entry besides its path.
pub(super) const ENTRY_BYTES: usize = 64;

/// The events that the replays of one connection cover. The caller starts afresh when the client
/// may have set the same watches again.
#[derive(Debug, Default)]
pub struct DeliveredEvents {
    /// The coverage of earlier replays. Each replay needs its own view of those before it, and
    /// copying them would take quadratic time, so they are shared. Each entry is more than twice as
    /// large as the next, which keeps the list short.
    pub(super) earlier: Vec<Arc<Coverage>>,
    /// Replicated one-shot watches that were left waiting, and that a later list may name. They
    /// receive their event when it happens. A data watch and an exist watch at the same path are
    /// separate: the data watch may have fired without an event, because the client could not read
    /// the znode, while the exist watch still waits.
    waiting: HashSet<(WatchKind, ZnodePath), RandomState>,
    /// The estimated memory of `earlier`. `waiting` only refers to replicated watches, which are
    /// counted already.
    bytes: usize,
}

/// The set of events that one or more replays send, so that a later replay can leave them out.
///
/// A persistent watch may have millions of events, so it is stored as a path and a zxid. A one-shot
/// watch has at most one event, which is stored itself.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Coverage {
    /// Persistent watches, which receive all events after their zxids, missed and live ones.
    pub(super) watches: WatchedPaths,
    /// Events of one-shot watches from the history.
    pub(super) one_shot: HashSet<EventId, RandomState>,
    /// Events of one-shot watches that were inferred, from the tree or from a replicated watch.
    pub(super) inferred: HashSet<(EventKind, ZnodePath), RandomState>,
}

impl DeliveredEvents {
    /// Whether no event is covered and no watch was left waiting.
    pub fn is_empty(&self) -> bool {
        self.earlier.is_empty() && self.waiting.is_empty()
    }

    /// Estimated memory in bytes.
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds the events of a replay.
    pub(super) fn add(&mut self, mut new: Arc<Coverage>) {
        let paths = new.watches.iter().map(|(path, _)| path).chain(new.inferred.iter().map(|(_, path)| path));
        self.bytes += new.len() * ENTRY_BYTES + paths.map(|path| path.len()).sum::<usize>();

        // Merging keeps each coverage more than twice as large as the next.
        while let Some(mut last) = self.earlier.pop_if(|last| last.len() <= 2 * new.len()) {
            Arc::make_mut(&mut last).merge(&new);
            new = last;
        }
        if new.len() > 0 {
            self.earlier.push(new);
        }
    }

    /// Records that a one-shot watch was left waiting.
    pub(super) fn set_waiting(&mut self, kind: WatchKind, path: &ZnodePath) {
        self.waiting.insert((kind, path.clone()));
    }

    /// Whether a one-shot watch was left waiting before.
    pub(super) fn is_waiting(&self, kind: WatchKind, path: &ZnodePath) -> bool {
        self.waiting.contains(&(kind, path.clone()))
    }
}

impl Coverage {
    /// Whether this event from the history is covered.
    pub(super) fn contains(&self, id: EventId, path: &str) -> bool {
        self.one_shot.contains(&id) || self.watches.covers(id.zxid, id.kind, path)
    }

    /// The number of entries.
    pub(super) fn len(&self) -> usize {
        self.watches.persistent.len()
            + self.watches.recursive.len()
            + self.one_shot.len()
            + self.inferred.len()
    }

    fn merge(&mut self, other: &Self) {
        for (path, since) in &other.watches.persistent {
            add_since(&mut self.watches.persistent, path.clone(), *since);
        }
        for (path, since) in &other.watches.recursive {
            add_since(&mut self.watches.recursive, path.clone(), *since);
        }
        self.one_shot.extend(&other.one_shot);
        self.inferred.extend(other.inferred.iter().cloned());
    }
}
