//! Walks the history in bounded steps, and yields the missed events in their order.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use proto::limits::SENT_EVENTS_REMEMBERED_MAX;
use proto::{EventKind, ZnodePath, Zxid};

use super::delivered::{Coverage, ENTRY_BYTES, EventId};
use super::gap::Gap;
use super::recipient::{FoundEvent, MissedEvent, Output, Recipient};
use super::watched_paths::WatchedPaths;
use crate::Machine;
use crate::history::{FILTERED_ROOTS_MAX, History};

/// The cost of reading a change or skipping a chunk, in bytes of a step's budget.
const CHANGE_COST: usize = 8;
/// The cost of comparing a znode.
const ZNODE_COST: usize = 64;

/// A cursor over the missed events of some watches. Its memory grows with the number of watches,
/// not of events. It stores its position as a zxid, so it stays valid when a snapshot is installed.
///
/// Inferred events come first, and those from the history follow. If the history drops changes
/// before the cursor has reached them, their events are inferred at the end.
#[derive(Clone, Debug, PartialEq)]
pub struct Replay {
    scope: Arc<ReplayScope>,
    /// What other replays of the connection send.
    earlier: Vec<Arc<Coverage>>,
    /// The events of one-shot watches, in order.
    found: VecDeque<FoundEvent>,
    /// The watched paths that may have changes ahead; empty once the history has been read. The
    /// list is cut at `FILTERED_ROOTS_MAX + 1` paths, because that many turn the filter off.
    roots: Vec<ZnodePath>,
    /// The events from `next` up to `last` are still to come.
    next: EventId,
    last: EventId,
    gap: Option<Gap>,
    /// The range of zxids that the history dropped before the cursor had reached them.
    overtaken: Option<(Zxid, Zxid)>,
    possible_loss: Option<(Zxid, Zxid)>,
    /// See [`Self::skip`].
    sent: BTreeSet<EventId>,
    /// The znodes for which an event outside `sent` was replayed. Their later events must follow.
    rewound: BTreeSet<Box<str>>,
}

/// The client of a replay, and its persistent watches.
#[derive(Debug, PartialEq)]
struct ReplayScope {
    recipient: Recipient,
    coverage: Arc<Coverage>,
}

/// Why a step has stopped reading the history.
#[derive(PartialEq, Eq)]
enum CursorStop {
    AtEnd,
    OutputFull,
}

impl Replay {
    pub(super) fn new(
        machine: &Machine,
        recipient: Recipient,
        coverage: Arc<Coverage>,
        earlier: Vec<Arc<Coverage>>,
        found: VecDeque<FoundEvent>,
    ) -> Self {
        let watches = &coverage.watches;
        let pruned_to = machine.history.pruned_to();
        let zxid = machine.last_zxid();
        let since = watches.iter().map(|(_, since)| since).fold(zxid, Zxid::min);

        // Events up to `pruned_to` are inferred, and later events are read from the history.
        let gap =
            (since < pruned_to).then(|| Gap::new(machine, &recipient, watches, (since, pruned_to), since));
        let roots = if since < zxid { Self::roots_with_changes(machine, watches) } else { Vec::new() };

        let last = EventId { zxid, ordinal: u32::MAX, kind: EventKind::ChildrenChanged };
        let next = EventId::first_after(since.max(pruned_to));
        let scope = Arc::new(ReplayScope { recipient, coverage });
        Self {
            scope,
            earlier,
            found,
            roots,
            next,
            last,
            gap,
            overtaken: None,
            possible_loss: None,
            sent: BTreeSet::new(),
            rewound: BTreeSet::new(),
        }
    }

    /// The watched paths that may have missed changes. All recursive watches are among them,
    /// because the history has no chain for a whole subtree.
    fn roots_with_changes(machine: &Machine, watches: &WatchedPaths) -> Vec<ZnodePath> {
        let Machine { tree, history, .. } = machine;
        let changed = watches.persistent.iter().filter(|(path, since)| {
            history.znode_changes(tree, path, **since).next().is_some()
                || history.children_changes(tree, path, **since).next().is_some()
        });
        let roots = changed.chain(&watches.recursive).take(FILTERED_ROOTS_MAX + 1);
        roots.map(|(path, _)| path.clone()).collect()
    }

    /// The last transaction that it covers.
    pub const fn until(&self) -> Zxid {
        self.last.zxid
    }

    /// Leaves out events that the client has received in other ways, unless an older event of their
    /// znode is sent. Otherwise the last word on a znode that exists again could be "deleted".
    pub fn skip(&mut self, sent: Vec<EventId>) {
        self.sent.extend(sent);
    }

    /// Whether no step is left.
    pub fn is_finished(&self) -> bool {
        self.found.is_empty() && self.roots.is_empty() && self.gap.is_none()
    }

    /// Whether the next events of persistent watches are older than the history.
    pub fn lacks_history(&self, machine: &Machine) -> bool {
        self.gap.is_some() || (!self.roots.is_empty() && self.next.zxid <= machine.history.pruned_to())
    }

    /// The range of zxids (start excluded) in which persistent watches may have lost events. `None`
    /// from a finished replay proves that they have lost none.
    pub const fn possible_loss(&self) -> Option<(Zxid, Zxid)> {
        self.possible_loss
    }

    /// Estimated memory in bytes.
    pub fn bytes(&self) -> usize {
        let paths = self.found.iter().map(|event| &event.path);
        let paths = paths.chain(self.scope.coverage.watches.iter().map(|(path, _)| path));
        size_of::<Self>() + paths.map(|path| ENTRY_BYTES + path.len()).sum::<usize>()
    }

    /// Yields the next events, up to about `bytes` of frames. Searching counts against the same
    /// budget, so a step may yield less. The state must [have its history](Machine::has_history).
    pub fn step(&mut self, machine: &Machine, bytes: usize, send: &mut dyn FnMut(MissedEvent<'_>)) {
        let scope = self.scope.clone();
        let out = &mut Output::new(&scope.recipient, bytes, send);

        // Inferred events come first: those of one-shot watches, and then those of the gap.
        self.send_found(None, out);
        self.infer(machine, out);

        let can_read = out.has_room() && !self.roots.is_empty();
        if can_read && self.read_history(&machine.history, out) == CursorStop::AtEnd {
            self.roots.clear();
            // The next steps infer the changes that the history has dropped ahead of the cursor.
            let watches = &scope.coverage.watches;
            self.gap = self
                .overtaken
                .map(|dropped| Gap::new(machine, &scope.recipient, watches, dropped, self.last.zxid));
        }

        if self.roots.is_empty() {
            self.send_found(Some(self.last), out);
        }
    }

    /// Sends the events of one-shot watches before `end`, or only the inferred ones.
    fn send_found(&mut self, end: Option<EventId>, out: &mut Output<'_>) {
        while out.has_room()
            && let Some(event) = self.found.pop_front_if(|event| event.id.is_none() || event.id < end)
        {
            if event.id.is_none_or(|id| self.is_needed(id, &event.path)) {
                out.send(event.id, event.kind, &event.path, event.acl.as_ref());
            }
        }
    }

    /// Sends the events of the gap, until the gap is finished or the output is full.
    fn infer(&mut self, machine: &Machine, out: &mut Output<'_>) {
        // The events of the gap must be the last ones if the history was read before it.
        if self.overtaken.is_some() && self.roots.is_empty() {
            self.send_found(Some(self.last), out);
        }

        while out.has_room()
            && let Some(gap) = &mut self.gap
        {
            out.spend(ZNODE_COST);
            if let Some((zxid, event)) = gap.found.pop_front() {
                self.send_inferred(zxid, event, out);
            } else if !gap.compare_next(&machine.tree, &self.scope.coverage.watches) {
                if gap.may_hide_events {
                    let since = self.possible_loss.map_or(gap.since, |(since, _)| since);
                    self.possible_loss = Some((since, gap.until));
                }
                self.gap = None;
            }
        }
    }

    /// Sends an event of the gap, unless a one-shot watch or an earlier replay delivers it.
    fn send_inferred(&mut self, zxid: Zxid, event: FoundEvent, out: &mut Output<'_>) {
        let FoundEvent { kind, path, acl, .. } = event;
        let is_recreated = kind == EventKind::Created && self.rewound.contains(path.as_str());
        if kind == EventKind::Deleted {
            self.rewound.insert(path.as_str().into());
        }

        // The event of a one-shot watch came before any deletion that was inferred here, and before
        // the events of the history. So it cannot stand in for an event that must follow these.
        let one_shot_counts = !is_recreated && self.overtaken.is_none();
        let key = (kind, path.clone());
        let has_fired = |coverage: &Coverage| one_shot_counts && coverage.inferred.contains(&key);
        if has_fired(&self.scope.coverage) {
            return;
        }
        if self.earlier.iter().any(|earlier| has_fired(earlier) || earlier.watches.covers(zxid, kind, &path))
        {
            return;
        }

        out.send(None, kind, &path, acl.as_ref());
    }

    /// Moves the cursor past the changes that the history has dropped, and notes them for a gap.
    fn pass_dropped_changes(&mut self, history: &History) {
        let pruned_to = history.pruned_to();
        if self.next.zxid <= pruned_to {
            let since = self.overtaken.map_or(Zxid::new(self.next.zxid.get() - 1), |(since, _)| since);
            self.overtaken = Some((since, pruned_to.min(self.last.zxid)));
            self.next = EventId::first_after(pruned_to);
        }
    }

    /// Sends the events of the history from the cursor on.
    fn read_history(&mut self, history: &History, out: &mut Output<'_>) -> CursorStop {
        self.pass_dropped_changes(history);

        let filter = history.filter(self.roots.iter().map(ZnodePath::as_str));
        let mut position = history.position_of(self.next.zxid) + u64::from(self.next.ordinal);
        let mut previous: Option<EventId> = None;
        while let Some(change) = history.get(position).filter(|change| change.zxid <= self.last.zxid) {
            if out.has_room()
                && let Some(next_chunk) = history.skip_chunk(position, &filter)
            {
                out.spend(CHANGE_COST);
                position = next_chunk;
                previous = None;
                continue;
            }

            let first = EventId::of_change(history, position, change, previous);

            // The cursor moves first, so that the next step resumes here if the output is full.
            self.next = self.next.max(first);
            self.send_found(Some(first), out);
            if !out.has_room() {
                return CursorStop::OutputFull;
            }

            out.spend(CHANGE_COST + change.path.len() / 8);
            for (kind, path) in change.events() {
                let id = EventId { kind, ..first };
                if self.is_due(id, path) && self.is_needed(id, path) {
                    out.send(Some(id), kind, path, history.acl_of_event(position, kind));
                }
            }
            position += 1;
            previous = Some(first);
        }
        CursorStop::AtEnd
    }

    /// Whether a watch of this replay receives the event. The event consumes a one-shot watch.
    fn is_due(&mut self, id: EventId, path: &str) -> bool {
        let fires_one_shot = self.found.pop_front_if(|event| event.id == Some(id)).is_some();
        if fires_one_shot {
            return true;
        }

        self.next <= id
            && self.scope.coverage.watches.covers(id.zxid, id.kind, path)
            && !self.earlier.iter().any(|earlier| earlier.contains(id, path))
    }

    /// Whether an event must be sent in spite of [`Self::skip`]. Once an event of a znode is sent,
    /// all its later events are sent too.
    fn is_needed(&mut self, id: EventId, path: &str) -> bool {
        if self.sent.is_empty() || self.rewound.len() > SENT_EVENTS_REMEMBERED_MAX {
            return true;
        }

        let is_new = !self.sent.contains(&id);
        // All such events of a znode are equal, so their order does not matter.
        if id.kind == EventKind::ChildrenChanged {
            return is_new;
        }
        if is_new {
            self.rewound.insert(path.into());
        }
        self.rewound.contains(path)
    }
}
