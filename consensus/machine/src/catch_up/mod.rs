//! Computes the events that the watches of a session have missed since a zxid.
//!
//! The history contains every change back to its oldest transaction. Older changes are in the
//! *gap*: events from there are inferred from the current tree, by comparing stats as ZooKeeper
//! does.

mod delivered;
mod event_search;
mod one_shot;
mod persistent;

use foldhash::fast::RandomState;
use hashbrown::HashSet;
use proto::request::SetWatches;
use proto::{Event, Text, ZnodePath, Zxid};

use crate::command::{Identities, WatchKind};
use crate::history::History;
use crate::tree::Tree;
use crate::watch::{ArmedWatch, FiredEvent};
use event_search::EventSearch;
use one_shot::FirstEvent;

pub use delivered::{DeliveredEvents, EventId};

/// The events and the remaining watches of a reconnecting client.
#[derive(Debug, Default)]
pub struct CatchUp {
    /// Missed events that this connection has not received yet. Events inferred from the tree come
    /// first and have no zxid. Events from the history follow, ordered by zxid.
    pub events: Vec<Event>,
    /// The ids of the events from the history, up to [`proto::limits::SENT_EVENTS_REMEMBERED_MAX`].
    pub first_ids: Vec<EventId>,
    /// Watches that are still waiting: the lists of the request without the one-shot watches that
    /// fired. Their zxid has no meaning.
    pub waiting: SetWatches,
    /// Whether the events are all that the persistent and recursive watches missed. They are not if
    /// the history does not reach back far enough: a znode that was created and deleted in the gap
    /// leaves no trace in the tree, and neither does a deletion below a recursive watch. They are
    /// not either if there were more than [`proto::limits::CATCH_UP_EVENTS_MAX`].
    pub is_complete: bool,
}

/// Computes the missed events for the watch lists that a reconnecting client sends. A one-shot
/// watch gets its first event even if the client may not read the znode: the client has named the
/// path itself, and ZooKeeper does the same. A persistent watch gets every event that it would have
/// received at the time, except those up to `received`.
pub(crate) fn catch_up(
    tree: &Tree,
    history: &History,
    watches: &SetWatches,
    received: Zxid,
    identities: Identities<'_>,
    delivered: &mut DeliveredEvents,
) -> CatchUp {
    let since = watches.relative_zxid;
    let mut search = EventSearch::new(tree, history, since, identities);
    let data = search.one_shot_watches(WatchKind::Data, &watches.data, delivered);
    let exist = search.one_shot_watches(WatchKind::Exist, &watches.exist, delivered);
    let child = search.one_shot_watches(WatchKind::Child, &watches.child, delivered);
    let (persistent, recursive) = (distinct(&watches.persistent), distinct(&watches.recursive));
    let received = since.max(received);
    let caught_up = search.finish(parse(&persistent, received), parse(&recursive, received), delivered);
    let (persistent, recursive) =
        [persistent, recursive].map(|list| list.into_iter().cloned().collect()).into();
    CatchUp {
        waiting: SetWatches { relative_zxid: since, data, exist, child, persistent, recursive },
        ..caught_up
    }
}

/// Computes the events that replicated watches have missed, each since its own zxid.
pub(crate) fn missed_events<'a>(
    tree: &Tree,
    history: &History,
    watches: impl Iterator<Item = (&'a ZnodePath, ArmedWatch, Zxid)>,
    identities: Identities<'_>,
    delivered: &mut DeliveredEvents,
) -> CatchUp {
    let mut search = EventSearch::new(tree, history, Zxid::ZERO, identities);
    let mut waiting = SetWatches::default();
    let (mut persistent, mut recursive) = (Vec::new(), Vec::new());
    // The watches may come in any order. The result must not depend on it.
    let mut watches: Vec<_> = watches.collect();
    watches.sort_unstable_by_key(|(path, watch, _)| (*path, watch.kind));
    for (path, watch, since) in watches {
        search.since = since;
        // For a persistent watch that was set after `since`, the client did not see the answer that
        // set it. It gets only events after it was set.
        let missed_since = (path.clone(), watch.set_at.max(since));
        match watch.kind {
            WatchKind::Persistent => persistent.push(missed_since),
            WatchKind::Recursive => recursive.push(missed_since),
            WatchKind::Data | WatchKind::Exist | WatchKind::Child => {}
        }
        let is_waiting = match watch.kind {
            WatchKind::Data | WatchKind::Exist | WatchKind::Child => {
                let first = search.first_of_replicated(path, &watch);
                // The client has received the event that fired it, and has not set the watch again.
                let is_received = watch.fired.is_some_and(|fired| fired.zxid <= since);
                let is_waiting = search.record_first(path.clone(), first) && !is_received;
                if is_waiting {
                    delivered.set_waiting(watch.kind, path);
                }
                is_waiting
            }
            WatchKind::Persistent | WatchKind::Recursive => true,
        };
        if is_waiting {
            watch.kind.list(&mut waiting).push(Text::from(path.as_str()));
        }
    }
    CatchUp { waiting, ..search.finish(persistent, recursive, delivered) }
}

/// Returns the first event of a one-shot watch since it was set.
pub(crate) fn first_event(
    tree: &Tree,
    history: &History,
    path: &str,
    kind: WatchKind,
    set_at: Zxid,
) -> Option<FiredEvent> {
    let anonymous = Identities { address: &Text::new(), authenticated: &[] };
    match EventSearch::new(tree, history, set_at, anonymous).first_since(path, kind) {
        FirstEvent::Waiting => None,
        FirstEvent::Recorded(_, kind, change) => Some(FiredEvent { zxid: change.zxid, kind }),
        // The exact zxid is unknown. This is an upper bound.
        FirstEvent::Inferred(kind) => Some(FiredEvent { zxid: history.pruned_to().max(set_at.next()), kind }),
    }
}

/// Removes duplicates. A request frame of 1 MiB may name the same path 100,000 times, and each copy
/// would get all events of that path.
fn distinct(paths: &[Text]) -> Vec<&Text> {
    let mut known: HashSet<&str, RandomState> = HashSet::default();
    paths.iter().filter(|path| known.insert(path)).collect()
}

/// Parses the paths of persistent watches and adds the zxid since which each has missed events. An
/// illegal path never has a znode, so it is left out.
fn parse(paths: &[&Text], since: Zxid) -> Vec<(ZnodePath, Zxid)> {
    paths.iter().filter_map(|path| Some((ZnodePath::parse(path).ok()?, since))).collect()
}
