//! Walks the history in bounded steps, and yields the missed events in their order.
//!
//! The *history* is the log of recent changes in the replicated state. Changes that a client has
//! missed but that the history has already pruned form a *gap*, in which only the last event of
//! each znode can be *inferred*. Each step has a budget in bytes, which pays for sent events and
//! for searching. The parent module gives the overview.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use proto::{EventKind, ZnodePath, Zxid};

use super::delivered::{Coverage, ENTRY_BYTES};
use super::gap::{Gap, GapStep};
use super::logged_deletions::DeletionForgotten;
use super::recipient::{FoundEvent, MissedEvent, Output, Recipient};
use super::watched_paths::WatchedPaths;
use crate::Machine;
use crate::event_id::EventId;
use crate::history::{FILTERED_ROOTS_MAX, History};

/// The cost of reading a change or skipping a chunk, in bytes of a step's budget.
const CHANGE_COST: usize = 8;
/// The cost of comparing a znode.
const ZNODE_COST: usize = 64;

/// A cursor over the missed events of some watches. Its memory grows with the number of watches,
/// not of events. It stores its position as a zxid, so it stays valid when a snapshot is installed.
///
/// A replay has four phases. Any of them may be empty, or take several steps.
///
/// 1. **Inferred one-shot events.** These events of one-shot watches come from the tree or from the
///    replicated watches, not from the history. They have no id.
/// 2. **Gap.** If persistent watches have missed changes that are older than the history, the last
///    event of each znode is inferred.
/// 3. **History.** The cursor reads the recorded changes in order, and merges in the remaining
///    events of one-shot watches.
/// 4. **Second gap.** The history may prune changes between two steps, before the cursor has
///    reached them. Their events are inferred at the end.
#[derive(Clone, Debug, PartialEq)]
pub struct Replay {
    /// The client and its watches, which never change.
    scope: Arc<ReplayScope>,
    /// The events that earlier replays of the connection send, and this one must not repeat.
    earlier: Vec<Arc<Coverage>>,
    /// The unsent events of one-shot watches: first the inferred ones, then the rest by id.
    one_shot_events: VecDeque<FoundEvent>,
    /// The watched paths that may have changes ahead; empty once the history has been read. The
    /// list is cut at `FILTERED_ROOTS_MAX + 1` paths, because that many turn the filter off.
    roots: Vec<ZnodePath>,
    /// The cursor: the first event of the history that is still to come.
    next: EventId,
    /// The end of the replay, inclusive. The client receives later events live.
    last: EventId,
    /// The inference of phase 2 or 4, until it is finished.
    gap: Option<Gap>,
    /// The zxids (start excluded) that the history pruned ahead of the cursor: the second gap.
    pruned_range: Option<(Zxid, Zxid)>,
    /// See [`Self::condensed_range`].
    condensed_range: Option<(Zxid, Zxid)>,
    /// See [`Self::has_skipped_unconfirmed`].
    has_skipped_unconfirmed: bool,
    /// The znodes whose deletion the gap has sent after a one-shot watch had heard "created".
    deleted_again: BTreeSet<ZnodePath>,
}

/// The client of a replay, and the events that it is to receive.
#[derive(Debug, PartialEq)]
struct ReplayScope {
    recipient: Recipient,
    /// The persistent watches of this replay, and the events of its one-shot watches.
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
        one_shot_events: VecDeque<FoundEvent>,
    ) -> Self {
        let watches = &coverage.watches;
        let pruned_to = machine.history.pruned_to();
        let zxid = machine.last_zxid();
        let since = watches.iter().map(|(_, since)| since).fold(zxid, Zxid::min);

        // Events up to `pruned_to` are inferred, and later events are read from the history.
        let gap = (since < pruned_to)
            .then(|| Gap::new(machine, recipient.session, watches, (since, pruned_to), since));
        let roots = if since < zxid { Self::roots_with_changes(machine, watches) } else { Vec::new() };

        let last = EventId { zxid, ordinal: u32::MAX, kind: EventKind::ChildrenChanged };
        let next = EventId::first_after(since.max(pruned_to));
        let scope = Arc::new(ReplayScope { recipient, coverage });
        Self {
            scope,
            earlier,
            one_shot_events,
            roots,
            next,
            last,
            gap,
            pruned_range: None,
            condensed_range: None,
            has_skipped_unconfirmed: false,
            deleted_again: BTreeSet::new(),
        }
    }

    /// The watched paths that may have missed changes. All recursive watches are among them,
    /// because the history indexes changes by path, not by subtree.
    fn roots_with_changes(machine: &Machine, watches: &WatchedPaths) -> Vec<ZnodePath> {
        let Machine { tree, history, .. } = machine;
        let changed = watches.persistent.iter().filter(|(path, since)| {
            history.znode_changes(tree, path, **since).next().is_some()
                || history.children_changes(tree, path, **since).next().is_some()
        });
        let roots = changed.chain(&watches.recursive).take(FILTERED_ROOTS_MAX + 1);
        roots.map(|(path, _)| path.clone()).collect()
    }

    /// The last transaction that the replay covers.
    pub const fn until(&self) -> Zxid {
        self.last.zxid
    }

    /// Whether no step is left.
    pub fn is_finished(&self) -> bool {
        self.one_shot_events.is_empty() && self.has_read_history() && self.gap.is_none()
    }

    /// Whether the next events of persistent watches are older than the history.
    pub fn lacks_history(&self, machine: &Machine) -> bool {
        self.gap.is_some() || (!self.has_read_history() && self.next.zxid <= machine.history.pruned_to())
    }

    /// Whether the history has nothing more for the persistent watches. This holds from the start
    /// if none of their paths has changed.
    const fn has_read_history(&self) -> bool {
        self.roots.is_empty()
    }

    /// The range of zxids (start excluded) of which persistent watches may have received only the
    /// last event of each znode. `None` from a finished replay proves that they have received all.
    pub const fn condensed_range(&self) -> Option<(Zxid, Zxid)> {
        self.condensed_range
    }

    /// Whether it could not repeat some deletions that the client was sent, but has not confirmed.
    pub const fn has_skipped_unconfirmed(&self) -> bool {
        self.has_skipped_unconfirmed
    }

    /// The place before which it has yielded all events. `None` while the first inferred events
    /// remain, because they have no order.
    pub fn place(&self) -> Option<EventId> {
        let cursor = match self.pruned_range {
            _ if self.is_finished() => EventId::first_after(self.last.zxid),
            Some((since, _)) => EventId::first_after(since),
            None if self.gap.is_some() => return None,
            None => self.next,
        };
        self.one_shot_events.front().map_or(Some(cursor), |event| Some(event.id?.min(cursor)))
    }

    /// Estimated memory in bytes.
    pub fn bytes(&self) -> usize {
        let paths = self.one_shot_events.iter().map(|event| &event.path);
        let paths = paths.chain(self.scope.coverage.watches.iter().map(|(path, _)| path));
        size_of::<Self>() + paths.map(|path| ENTRY_BYTES + path.len()).sum::<usize>()
    }

    /// Yields the next events, up to about `bytes` of frames. Searching counts against the same
    /// budget, so a step may yield less. The state must [have its history](Machine::has_history).
    ///
    /// # Errors
    /// If not even the last event of each znode is known. The replay then never finishes.
    pub fn step(
        &mut self,
        machine: &Machine,
        bytes: usize,
        send: &mut dyn FnMut(MissedEvent<'_>),
    ) -> Result<(), DeletionForgotten> {
        let scope = self.scope.clone();
        let out = &mut Output::new(&scope.recipient, bytes, send);

        // Phase 1: the inferred events of one-shot watches.
        self.send_one_shot_events(None, out);

        // Phase 2, or phase 4 if an earlier step has read the history to its end.
        self.send_gap_events(machine, out)?;

        // Phase 3: the history. If a gap is unfinished, it has left no room in the output.
        let can_read = out.has_room() && !self.has_read_history();
        if can_read && self.read_history(&machine.history, out) == CursorStop::AtEnd {
            self.roots.clear();

            // Prepare phase 4, which the next steps run.
            let watches = &scope.coverage.watches;
            self.gap = self
                .pruned_range
                .map(|pruned| Gap::new(machine, scope.recipient.session, watches, pruned, self.last.zxid));
        }

        // The end of phase 3: the one-shot events that the cursor has not passed.
        if self.has_read_history() {
            self.send_one_shot_events(Some(self.last), out);
        }
        Ok(())
    }

    /// Sends the inferred events of one-shot watches, and then their recorded events before `end`.
    /// An `end` of `None` means only the inferred events, because no id is less than `None`.
    fn send_one_shot_events(&mut self, end: Option<EventId>, out: &mut Output<'_>) {
        while out.has_room()
            && let Some(event) =
                self.one_shot_events.pop_front_if(|event| event.id.is_none() || event.id < end)
        {
            out.send(event.id, event.kind, &event.path, event.acl.as_ref());
        }
    }

    /// Sends the events of the gap, until the gap is finished or the output is full.
    fn send_gap_events(&mut self, machine: &Machine, out: &mut Output<'_>) -> Result<(), DeletionForgotten> {
        // The events of the second gap must be the last ones, so finish phase 3 first.
        let is_second_gap = self.pruned_range.is_some() && self.has_read_history();
        if is_second_gap {
            self.send_one_shot_events(Some(self.last), out);
        }

        while out.has_room()
            && let Some(gap) = &mut self.gap
        {
            out.spend(ZNODE_COST);
            match gap.step(machine, &self.scope.coverage.watches)? {
                GapStep::Event(zxid, event) => self.send_inferred(zxid, &event, out),
                GapStep::Searching => {}
                GapStep::Finished => {
                    self.has_skipped_unconfirmed |= gap.has_skipped_unconfirmed();
                    if gap.may_hide_events || gap.has_skipped_unconfirmed() {
                        let since = self.condensed_range.map_or(gap.since, |(since, _)| since);
                        self.condensed_range = Some((since, gap.until));
                    }
                    self.gap = None;
                }
            }
        }
        Ok(())
    }

    /// Sends an event of the gap, unless a one-shot watch or an earlier replay delivers it.
    fn send_inferred(&mut self, zxid: Zxid, event: &FoundEvent, out: &mut Output<'_>) {
        let FoundEvent { kind, path, acl, .. } = event;
        if self.earlier.iter().any(|earlier| earlier.watches.covers(zxid, *kind, path))
            || self.has_one_shot_told(*kind, path)
        {
            return;
        }

        if *kind == EventKind::Deleted && self.has_inferred_one_shot(EventKind::Created, path) {
            self.deleted_again.insert(path.clone());
        }
        out.send(None, *kind, path, acl.as_ref());
    }

    /// Whether a one-shot watch has received this event, and no other event has contradicted it.
    ///
    /// For example, `/a` has an exist watch and a persistent watch, and is created, deleted and
    /// created again within the gap. Phase 1 sends "created", and the gap yields "deleted" and
    /// "created". If that last event were dropped as a duplicate, the client would conclude that
    /// `/a` is gone.
    fn has_one_shot_told(&self, kind: EventKind, path: &ZnodePath) -> bool {
        let opposites: &[EventKind] = match kind {
            EventKind::Deleted => &[EventKind::Created, EventKind::DataChanged],
            EventKind::Created | EventKind::DataChanged => &[EventKind::Deleted],
            EventKind::ChildrenChanged => &[],
        };

        // The second gap follows the events of the history, which may contradict any.
        self.pruned_range.is_none()
            && self.has_inferred_one_shot(kind, path)
            && !self.deleted_again.contains(path)
            && !opposites.iter().any(|opposite| self.has_inferred_one_shot(*opposite, path))
    }

    fn has_inferred_one_shot(&self, kind: EventKind, path: &ZnodePath) -> bool {
        let event = (kind, path.clone());
        self.earlier.iter().chain([&self.scope.coverage]).any(|coverage| coverage.inferred.contains(&event))
    }

    /// Moves the cursor past the changes that the history has pruned, and notes them for phase 4.
    fn pass_pruned_changes(&mut self, history: &History) {
        let pruned_to = history.pruned_to();
        if self.next.zxid <= pruned_to {
            let since = self.pruned_range.map_or(Zxid::new(self.next.zxid.get() - 1), |(since, _)| since);
            self.pruned_range = Some((since, pruned_to.min(self.last.zxid)));
            self.next = EventId::first_after(pruned_to);
        }
    }

    /// Sends the events of the history from the cursor on.
    fn read_history(&mut self, history: &History, out: &mut Output<'_>) -> CursorStop {
        self.pass_pruned_changes(history);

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

            let first = history.event_id(position, change, previous);

            // The cursor moves first, so that the next step resumes here if the output is full.
            self.next = self.next.max(first);
            self.send_one_shot_events(Some(first), out);
            if !out.has_room() {
                return CursorStop::OutputFull;
            }

            out.spend(CHANGE_COST + change.path.len() / 8);
            for (kind, path) in change.events() {
                let id = EventId { kind, ..first };
                if self.fire_watches(id, path) {
                    out.send(Some(id), kind, path, history.acl_of_event(position, kind));
                }
            }
            position += 1;
            previous = Some(first);
        }
        CursorStop::AtEnd
    }

    /// Fires the watches of this replay that the event concerns, which consumes a one-shot watch.
    /// Returns whether any has fired.
    fn fire_watches(&mut self, id: EventId, path: &str) -> bool {
        let fires_one_shot = self.one_shot_events.pop_front_if(|event| event.id == Some(id)).is_some();
        if fires_one_shot {
            return true;
        }

        self.next <= id
            && self.scope.coverage.watches.covers(id.zxid, id.kind, path)
            && !self.earlier.iter().any(|earlier| earlier.contains(id, path))
    }
}
