//! Takes the watches of a returning client, and prepares the replay of their events.

use std::sync::Arc;

use foldhash::fast::RandomState;
use hashbrown::HashSet;
use proto::request::SetWatches;
use proto::{EventKind, Text, ZnodePath, Zxid};

use super::delivered::{Coverage, DeliveredEvents, EventId};
use super::recipient::{FoundEvent, Recipient};
use super::replay::Replay;
use super::watched_paths::add_since;
use crate::Machine;
use crate::command::WatchKind;
use crate::one_shot::{FirstEvent, FirstEventSearch};
use crate::watch::ArmedWatch;

/// The watches whose missed events a client receives in one order.
///
/// Each method that adds watches returns those of them that still wait. The caller registers these
/// under the same lock, so that their live events begin where the replay ends. The state does not
/// change: if the connection breaks, the next member searches again.
pub struct EventSearch<'a> {
    machine: &'a Machine,
    recipient: Recipient,
    delivered: &'a mut DeliveredEvents,
    coverage: Coverage,
    /// The events of one-shot watches.
    found: Vec<FoundEvent>,
}

impl<'a> EventSearch<'a> {
    /// Begins a search for the events that are not `delivered`.
    pub fn new(machine: &'a Machine, recipient: Recipient, delivered: &'a mut DeliveredEvents) -> Self {
        Self { machine, recipient, delivered, coverage: Coverage::default(), found: Vec::new() }
    }

    /// Adds the watches that a client lists (`docs/protocol.md`, "SetWatches"). Persistent watches
    /// get no events up to `received`. One-shot watches do, because a client lists only those whose
    /// event has not arrived.
    pub fn add_listed(&mut self, watches: &SetWatches, received: Zxid) -> SetWatches {
        let since = watches.relative_zxid;
        let mut waiting = SetWatches::default();
        for (kind, paths) in WatchKind::lists(watches) {
            // A request may name the same path 100,000 times.
            let mut known: HashSet<&str, RandomState> = HashSet::default();
            for text in paths.iter().filter(|path| known.insert(path)) {
                let is_waiting = match ZnodePath::parse(text) {
                    // An illegal path never has a znode.
                    Err(_) => true,
                    Ok(path) if !kind.is_one_shot() => {
                        self.add_persistent(path, kind, since.max(received));
                        true
                    }
                    // It is registered already, and receives its event live or has received it.
                    Ok(path) if self.delivered.is_waiting(kind, &path) => false,
                    Ok(path) => self.add_one_shot(&path, kind, self.since(since).first_of(&path, kind)),
                };
                if is_waiting {
                    kind.list(&mut waiting).push(text.clone());
                }
            }
        }
        waiting
    }

    /// Adds the replicated watches of the session. `seen` gives the zxid up to which the client has
    /// the events of a watch, or `None` to leave the watch out.
    pub fn add_replicated(&mut self, seen: &dyn Fn(&ZnodePath, WatchKind) -> Option<Zxid>) -> SetWatches {
        let mut waiting = SetWatches::default();
        for (path, watch) in self.machine.watches.of_session(self.recipient.session) {
            if seen(path, watch.kind).is_some_and(|since| self.add_armed(path, watch, since)) {
                watch.kind.list(&mut waiting).push(Text::from(path.as_str()));
            }
        }
        waiting
    }

    /// Adds watches that were replicated after the session had moved to another connection.
    pub fn add_late(&mut self, late: &SetWatches) -> SetWatches {
        let mut waiting = SetWatches::default();
        for (kind, paths) in WatchKind::lists(late) {
            for text in paths {
                if let Some(watch) = self.machine.watches.armed(self.recipient.session, text, kind)
                    && let Ok(path) = ZnodePath::parse(text)
                    && self.add_armed(&path, watch, late.relative_zxid)
                {
                    kind.list(&mut waiting).push(text.clone());
                }
            }
        }
        waiting
    }

    /// The paths of the one-shot watches that have fired, of those added so far.
    pub fn fired(&self) -> impl Iterator<Item = &ZnodePath> {
        self.found.iter().map(|event| &event.path)
    }

    /// Whether the watches so far can have no event.
    pub fn is_empty(&self) -> bool {
        self.coverage.len() == 0
    }

    /// Returns the replay up to the present state, and records it as delivered.
    pub fn finish(mut self) -> Replay {
        // Inferred events come first, in the order of their watches.
        self.found.sort_by_key(|event| event.id);
        let coverage = Arc::new(self.coverage);
        let earlier = self.delivered.earlier.clone();
        self.delivered.add(coverage.clone());
        Replay::new(self.machine, self.recipient, coverage, earlier, self.found.into())
    }

    const fn since(&self, since: Zxid) -> FirstEventSearch<'a> {
        FirstEventSearch { tree: &self.machine.tree, history: &self.machine.history, since }
    }

    /// Adds a replicated watch. Returns whether it still waits.
    fn add_armed(&mut self, path: &ZnodePath, watch: ArmedWatch, since: Zxid) -> bool {
        if !watch.kind.is_one_shot() {
            // If it was set after `since`, the client has not seen the reply that set it.
            self.add_persistent(path.clone(), watch.kind, watch.set_at.max(since));
            return true;
        }
        // The client has received the event that fired it, and has not set the watch again.
        let is_received = watch.fired.is_some_and(|fired| fired.zxid <= since);
        !is_received
            && self.add_one_shot(path, watch.kind, self.since(since).first_of_replicated(path, &watch))
    }

    fn add_persistent(&mut self, path: ZnodePath, kind: WatchKind, since: Zxid) {
        let is_recursive = kind == WatchKind::Recursive;
        let is_known = self.delivered.earlier.iter().any(|earlier| {
            let paths = if is_recursive { &earlier.watches.recursive } else { &earlier.watches.persistent };
            paths.get(&path).is_some_and(|known| *known <= since)
        });
        if !is_known {
            let watches = &mut self.coverage.watches;
            add_since(
                if is_recursive { &mut watches.recursive } else { &mut watches.persistent },
                path,
                since,
            );
        }
    }

    /// Adds the first event of a one-shot watch. Returns whether the watch still waits.
    fn add_one_shot(&mut self, path: &ZnodePath, watch: WatchKind, first: FirstEvent) -> bool {
        let Machine { tree, history, .. } = self.machine;
        let mut earlier = self.delivered.earlier.iter();
        match first {
            FirstEvent::Waiting => {
                self.delivered.set_waiting(watch, path);
                return true;
            }
            FirstEvent::Unknown => return true,
            FirstEvent::Inferred(kind) => {
                let event = (kind, path.clone());
                if !earlier.any(|it| it.inferred.contains(&event)) && self.coverage.inferred.insert(event) {
                    let acl = tree.get(path).filter(|_| kind != EventKind::Deleted).map(|it| it.acl.clone());
                    self.found.push(FoundEvent { id: None, kind, path: path.clone(), acl });
                }
            }
            FirstEvent::Recorded(position, kind, zxid) => {
                let id = EventId { zxid, ordinal: history.ordinal(position), kind };
                if !earlier.any(|it| it.contains(id, path)) && self.coverage.one_shot.insert(id) {
                    let acl = history.acl_of_event(position, kind).cloned();
                    self.found.push(FoundEvent { id: Some(id), kind, path: path.clone(), acl });
                }
            }
        }
        false
    }
}
