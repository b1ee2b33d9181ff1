//! Collects the watches of a reconnecting client, and prepares the replay of their missed events.
//!
//! The caller creates an [`EventSearch`], adds watches, and calls [`EventSearch::finish`] for the
//! [`Replay`], a cursor over the events. Watches come from three sources:
//!
//! * *listed* watches are those in the client's `setWatches` request;
//! * *replicated* watches are those that the state machine has recorded for the session;
//! * *late* watches were replicated only after the session had moved to its present connection.

use std::sync::Arc;

use foldhash::fast::RandomState;
use hashbrown::HashSet;
use proto::request::SetWatches;
use proto::{EventKind, Text, ZnodePath, Zxid};

use super::delivered::{Coverage, DeliveredEvents};
use super::listed_watch::ListedWatch;
use super::recipient::{FoundEvent, Recipient};
use super::replay::Replay;
use super::watched_paths::add_since;
use crate::Machine;
use crate::command::WatchKind;
use crate::event_id::EventId;
use crate::one_shot::{FirstEvent, FirstEventSearch};
use crate::watch::ArmedWatch;

/// A set of watches whose missed events are sent to the client as one ordered replay.
///
/// Each method that adds watches returns those of them that still wait. The caller registers these
/// under the same lock, so that their live events begin where the replay ends. The state does not
/// change: if the connection breaks, the next member searches again.
pub struct EventSearch<'a> {
    /// The state, which stays locked for the whole search.
    machine: &'a Machine,
    /// The client that has missed the events.
    recipient: Recipient,
    /// What the earlier replays of the connection cover. [`Self::finish`] adds this one.
    delivered: &'a mut DeliveredEvents,
    /// A client's list that names a lower zxid is stale. `None` if the caller knows that its zxids
    /// are right.
    current_from: Option<Zxid>,
    /// What the replay will cover, for the watches added so far.
    coverage: Coverage,
    /// The events of one-shot watches, in the order in which the watches were added.
    one_shot_events: Vec<FoundEvent>,
}

/// What has become of a watch while its client was away.
#[derive(Clone, Copy, PartialEq, Eq)]
enum WatchFate {
    /// It waits for events, so the caller must register it.
    Waiting,
    /// It has fired, or is registered already.
    Settled,
}

impl<'a> EventSearch<'a> {
    /// Begins a search for the events that `delivered` does not cover yet.
    pub fn new(machine: &'a Machine, recipient: Recipient, delivered: &'a mut DeliveredEvents) -> Self {
        Self {
            machine,
            recipient,
            delivered,
            current_from: None,
            coverage: Coverage::default(),
            one_shot_events: Vec::new(),
        }
    }

    /// Makes the search validate the zxid of each list, because the lists come from a client. A
    /// zxid below `current_from` is stale.
    #[must_use]
    pub const fn for_client_lists(mut self, current_from: Zxid) -> Self {
        self.current_from = Some(current_from);
        self
    }

    /// Adds the watches that a client lists (`proto/protocol.md`, "SetWatches"). Persistent watches
    /// get no events up to `received`. One-shot watches do, because a client lists only those whose
    /// event has not arrived.
    pub fn add_listed(&mut self, watches: &SetWatches, received: Zxid) -> SetWatches {
        let since = watches.relative_zxid;
        let mut waiting = SetWatches::default();
        for (kind, paths) in WatchKind::lists(watches) {
            // A request may name the same path 100,000 times.
            let mut known: HashSet<&str, RandomState> = HashSet::default();
            for text in paths.iter().filter(|path| known.insert(path)) {
                let fate = match ZnodePath::parse(text) {
                    // An illegal path never has a znode.
                    Err(_) => WatchFate::Waiting,
                    Ok(path) if !kind.is_one_shot() => {
                        self.add_persistent(path, kind, since.max(received));
                        WatchFate::Waiting
                    }
                    // It is registered already, and receives its event live or has received it.
                    Ok(path) if self.delivered.is_waiting(kind, &path) => WatchFate::Settled,
                    Ok(path) => self.add_one_shot(&path, self.first_of_listed(&path, kind, since)),
                };
                if fate == WatchFate::Waiting {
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
            let Some(since) = seen(path, watch.kind) else { continue };
            if self.add_armed(path, watch, since) == WatchFate::Waiting {
                watch.kind.list(&mut waiting).push(Text::from(path.as_str()));
            }
        }
        waiting
    }

    /// Adds watches that were replicated after the session had moved to another connection. The
    /// client has had no answer for a persistent watch among them, so that one has missed nothing.
    pub fn add_late(&mut self, late: &SetWatches) -> SetWatches {
        let mut waiting = SetWatches::default();
        for (kind, paths) in WatchKind::lists(late) {
            for text in paths {
                if let Some(watch) = self.machine.watches.armed(self.recipient.session, text, kind)
                    && let Ok(path) = ZnodePath::parse(text)
                    && (!kind.is_one_shot()
                        || self.add_armed(&path, watch, late.relative_zxid) == WatchFate::Waiting)
                {
                    kind.list(&mut waiting).push(text.clone());
                }
            }
        }
        waiting
    }

    /// Whether the watches added so far have no events to replay.
    pub fn is_empty(&self) -> bool {
        self.coverage.len() == 0
    }

    /// Returns the replay up to the present state, and records it as delivered.
    pub fn finish(mut self) -> Replay {
        // Inferred events come first, in the order of their watches.
        self.one_shot_events.sort_by_key(|event| event.id);
        let coverage = Arc::new(self.coverage);
        let earlier = self.delivered.earlier.clone();
        self.delivered.add(coverage.clone());
        Replay::new(self.machine, self.recipient, coverage, earlier, self.one_shot_events.into())
    }

    const fn search_since(&self, since: Zxid) -> FirstEventSearch<'a> {
        FirstEventSearch { tree: &self.machine.tree, history: &self.machine.history, since }
    }

    /// The first event of a watch that the client lists with the zxid `since`.
    fn first_of_listed(&self, path: &str, kind: WatchKind, since: Zxid) -> FirstEvent {
        let Some(current_from) = self.current_from else {
            return self.search_since(since).first_of(path, kind);
        };
        let session = self.recipient.session;
        ListedWatch { machine: self.machine, session, path, kind, since }.first_event(current_from)
    }

    /// Adds a replicated watch.
    fn add_armed(&mut self, path: &ZnodePath, watch: ArmedWatch, since: Zxid) -> WatchFate {
        if !watch.kind.is_one_shot() {
            // If it was set after `since`, the client has not seen the reply that set it.
            self.add_persistent(path.clone(), watch.kind, watch.set_at.max(since));
            return WatchFate::Waiting;
        }
        // The client has received the event that fired it, and has not set the watch again.
        if watch.fired.is_some_and(|fired| fired.zxid <= since) {
            return WatchFate::Settled;
        }

        // No reply that sets a watch has the zxid 0, so a client that names 0 does not track zxids.
        let since = if since == Zxid::ZERO { watch.set_at } else { since };
        let first = self.search_since(since).first_of_replicated(path, &watch);
        if matches!(first, FirstEvent::Waiting) {
            self.delivered.set_waiting(watch.kind, path);
        }
        self.add_one_shot(path, first)
    }

    /// Adds a persistent or recursive watch, unless an earlier replay covers its events.
    fn add_persistent(&mut self, path: ZnodePath, kind: WatchKind, since: Zxid) {
        let is_recursive = kind == WatchKind::Recursive;
        let is_known = self.delivered.earlier.iter().any(|earlier| {
            let paths = if is_recursive { &earlier.watches.recursive } else { &earlier.watches.persistent };
            paths.get(&path).is_some_and(|known| *known <= since)
        });
        if is_known {
            return;
        }

        let watches = &mut self.coverage.watches;
        let paths = if is_recursive { &mut watches.recursive } else { &mut watches.persistent };
        add_since(paths, path, since);
    }

    /// Adds the first event of a one-shot watch, unless another watch receives the same event.
    fn add_one_shot(&mut self, path: &ZnodePath, first: FirstEvent) -> WatchFate {
        let Machine { tree, history, .. } = self.machine;
        let earlier = &self.delivered.earlier;

        match first {
            FirstEvent::Waiting | FirstEvent::Unknown => WatchFate::Waiting,
            FirstEvent::Inferred(kind) => {
                let event = (kind, path.clone());
                let is_delivered = earlier.iter().any(|coverage| coverage.inferred.contains(&event));
                if !is_delivered && self.coverage.inferred.insert(event) {
                    let acl = match kind {
                        EventKind::Deleted => None,
                        _ => tree.get(path).map(|znode| znode.acl.clone()),
                    };
                    self.one_shot_events.push(FoundEvent { id: None, kind, path: path.clone(), acl });
                }
                WatchFate::Settled
            }
            FirstEvent::Recorded(position, kind, zxid) => {
                let id = EventId { zxid, ordinal: history.ordinal(position), kind };
                let is_delivered = earlier.iter().any(|coverage| coverage.contains(id, path));
                if !is_delivered && self.coverage.one_shot.insert(id) {
                    let acl = history.acl_of_event(position, kind).cloned();
                    self.one_shot_events.push(FoundEvent { id: Some(id), kind, path: path.clone(), acl });
                }
                WatchFate::Settled
            }
        }
    }
}
