//! Tracks which missed events a connection has received, so that it receives none twice.

use foldhash::fast::RandomState;
use hashbrown::hash_map::Entry;
use hashbrown::{HashMap, HashSet};
use proto::path::ancestors;
use proto::{Event, EventKind, ZnodePath, Zxid, limits};

use super::CatchUp;
use crate::command::WatchKind;
use crate::history::{ChangePosition, History};

/// The missed events that a connection has received. A client may send its watches in several lists
/// that overlap. Dropped at the client's next request of another kind, because from then on the
/// client may set the same watches again.
#[derive(Debug, Default)]
pub struct DeliveredEvents {
    /// Events inferred from the tree.
    inferred: HashSet<(EventKind, ZnodePath), RandomState>,
    /// Events of one-shot watches from the history.
    one_shot: HashSet<EventId, RandomState>,
    /// Events that the caller has sent by other ways.
    sent: HashSet<EventId, RandomState>,
    /// Persistent watches, each with the zxid since which it has received all events, missed and
    /// live ones.
    persistent: HashMap<ZnodePath, Zxid, RandomState>,
    /// The same for recursive watches.
    recursive: HashMap<ZnodePath, Zxid, RandomState>,
    /// One-shot watches that were left waiting and receive their event when it happens, by list. A
    /// data watch and an exist watch at the same path are separate: the data watch may have fired
    /// without an event, because the client could not read the znode, while the exist watch still
    /// waits.
    waiting: HashSet<(WatchKind, ZnodePath), RandomState>,
    /// Estimated memory of all of the above.
    bytes: usize,
}

/// Identifies an event, whichever watch receives it. A path would not do, because a multi may cause
/// equal events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct EventId {
    /// The transaction.
    pub zxid: Zxid,
    /// The number of changes before this one in the transaction.
    pub ordinal: u32,
    /// Tells the event of the znode from that of its parent.
    pub kind: EventKind,
}

/// Estimated memory of an entry besides its path.
const ENTRY_BYTES: usize = 64;

/// A missed event from the history.
#[derive(Debug)]
pub(super) struct RecordedEvent {
    /// The position of the change in the history.
    pub(super) position: ChangePosition,
    /// Whether this is the first event of a one-shot watch rather than one of many of a persistent
    /// watch.
    pub(super) is_one_shot: bool,
    /// Whether the client may read the znode. If not, no persistent watch has received the event.
    pub(super) is_readable: bool,
    /// The event.
    pub(super) event: Event,
}

impl RecordedEvent {
    /// Identifies the event, whichever watch receives it. The deletion of a znode comes before the
    /// change of its parent's children.
    fn dedup_key(&self) -> (ChangePosition, bool) {
        (self.position, self.event.kind == EventKind::ChildrenChanged)
    }

    fn id(&self, history: &History) -> EventId {
        EventId {
            zxid: self.event.zxid.unwrap_or(Zxid::ZERO),
            ordinal: u32::try_from(history.ordinal(self.position)).unwrap_or(u32::MAX),
            kind: self.event.kind,
        }
    }
}

impl DeliveredEvents {
    /// Whether no event was received and no watch left waiting.
    pub fn is_empty(&self) -> bool {
        self.inferred.is_empty()
            && self.one_shot.is_empty()
            && self.sent.is_empty()
            && self.persistent.is_empty()
            && self.recursive.is_empty()
            && self.waiting.is_empty()
    }

    /// Estimated memory in bytes.
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Records that the connection has received this event. It comes again only after an older
    /// event of its znode.
    pub fn insert(&mut self, event: EventId) {
        if self.sent.insert(event) {
            self.bytes += ENTRY_BYTES;
        }
    }

    /// Sorts the missed events, removes those that the connection has received, and records the
    /// rest as received. The result is complete if all of them fit into one answer.
    pub(super) fn deduplicate(
        &mut self,
        history: &History,
        inferred: Vec<Event>,
        mut recorded: Vec<RecordedEvent>,
    ) -> CatchUp {
        // Sort the event of a one-shot watch first, so that it is kept: it must not be dropped
        // below.
        recorded.sort_unstable_by_key(|recorded| (recorded.dedup_key(), !recorded.is_one_shot));
        recorded.dedup_by_key(|recorded| recorded.dedup_key());
        if !self.one_shot.is_empty() {
            recorded.retain(|recorded| !self.one_shot.contains(&recorded.id(history)));
        }
        recorded.retain(|recorded| !self.is_received_by_persistent_watch(recorded));
        if !self.sent.is_empty() {
            self.remove_sent(history, &mut recorded);
        }
        let fits = recorded.len() <= limits::CATCH_UP_EVENTS_MAX;
        if !fits {
            keep_last_per_znode(&mut recorded);
        }
        let mut events = inferred;
        events.retain(|event| self.inferred.insert((event.kind, event.path.clone())));
        self.bytes += events.iter().map(|event| memory_bytes(&event.path)).sum::<usize>();
        let first = recorded.iter().take(limits::SENT_EVENTS_REMEMBERED_MAX);
        let first_ids = first.map(|recorded| recorded.id(history)).collect();
        for recorded in recorded {
            if recorded.is_one_shot {
                self.one_shot.insert(recorded.id(history));
                self.bytes += ENTRY_BYTES;
            }
            events.push(recorded.event);
        }
        CatchUp { events, first_ids, is_complete: fits, ..CatchUp::default() }
    }

    /// Removes the events that the caller has sent, unless an older event of their znode remains.
    /// Otherwise the last word on a znode that exists again could be "deleted".
    fn remove_sent(&self, history: &History, recorded: &mut Vec<RecordedEvent>) {
        let mut rewound: HashSet<ZnodePath, RandomState> = HashSet::default();
        recorded.retain(|recorded| {
            let is_new = !self.sent.contains(&recorded.id(history));
            // These all say the same, so their order does not matter.
            if recorded.event.kind == EventKind::ChildrenChanged {
                return is_new;
            }
            if is_new {
                rewound.insert(recorded.event.path.clone());
            }
            rewound.contains(&recorded.event.path)
        });
    }

    /// Records that these watches have received all events since their zxids, and receive later
    /// ones live.
    pub(super) fn delivered_since(
        &mut self,
        persistent: Vec<(ZnodePath, Zxid)>,
        recursive: Vec<(ZnodePath, Zxid)>,
    ) {
        for (known, watches) in [(&mut self.persistent, persistent), (&mut self.recursive, recursive)] {
            for (path, since) in watches {
                let bytes = memory_bytes(&path);
                match known.entry(path) {
                    Entry::Occupied(mut known) => *known.get_mut() = since.min(*known.get()),
                    Entry::Vacant(new) => {
                        new.insert(since);
                        self.bytes += bytes;
                    }
                }
            }
        }
    }

    /// Records that a one-shot watch was left waiting.
    pub(super) fn set_waiting(&mut self, kind: WatchKind, path: &ZnodePath) {
        if self.waiting.insert((kind, path.clone())) {
            self.bytes += memory_bytes(path);
        }
    }

    /// Whether a one-shot watch was left waiting before.
    pub(super) fn is_waiting(&self, kind: WatchKind, path: &ZnodePath) -> bool {
        self.waiting.contains(&(kind, path.clone()))
    }

    fn is_received_by_persistent_watch(&self, recorded: &RecordedEvent) -> bool {
        let RecordedEvent { event, is_readable, .. } = recorded;
        let is_delivered = |known: &HashMap<ZnodePath, Zxid, RandomState>, path: &str| {
            known.get(path).is_some_and(|&since| event.zxid.is_some_and(|zxid| zxid > since))
        };
        let (path, is_children_event) = (&*event.path, event.kind == EventKind::ChildrenChanged);
        let is_watched = || {
            is_delivered(&self.persistent, path)
                || (!is_children_event && !self.recursive.is_empty())
                    && std::iter::once(path)
                        .chain(ancestors(path))
                        .any(|path| is_delivered(&self.recursive, path))
        };
        *is_readable && is_watched()
    }
}

fn memory_bytes(path: &ZnodePath) -> usize {
    ENTRY_BYTES + path.len()
}

/// Keeps only the last event of each znode and the last one of its children, and all events of
/// one-shot watches.
fn keep_last_per_znode(recorded: &mut Vec<RecordedEvent>) {
    let mut kept: HashSet<(ZnodePath, bool), RandomState> = HashSet::default();
    recorded.reverse();
    recorded
        .retain(|event| kept.insert((event.event.path.clone(), event.dedup_key().1)) || event.is_one_shot);
    recorded.reverse();
}
