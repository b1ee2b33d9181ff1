//! Removes intended differences in the events after a reconnect (`proto/protocol.md`,
//! "SetWatches").
//!
//! A client that reconnects lists its watches in a setWatches request. ZooKeeper compares these
//! lists with the stats of znodes. Corral knows which events the client missed, and their zxids.
//! Both send the events before the reply to the request.
//!
//! As in the [parent module](super), each function edits the messages of an [`Exchange`] until one
//! difference is gone. `theirs` is from ZooKeeper (`messages[0]`), and `ours` from Corral
//! (`messages[1]`). The fields of a message are text, and an event whose zxid is known has a
//! relative one, such as `+5`.

use std::ops::Range;

use harness::codes::{CHILDREN_CHANGED, CREATED, DATA_CHANGED, DELETED};
use proto::jute::read::{Malformed, Reader};

use super::{Repair, different_replies};
use crate::differential::exchange::Exchange;
use crate::differential::normalized::{Message, MessageKind, relative_zxid};
use crate::differential::opcode;
use crate::differential::step::{Request, ZxidRef};

/// The lists of setWatches2. For setWatches, the last two are empty.
#[derive(Debug, Default)]
struct WatchLists {
    data: Vec<String>,
    exist: Vec<String>,
    child: Vec<String>,
    persistent: Vec<String>,
    recursive: Vec<String>,
}

impl WatchLists {
    fn of(request: &Request) -> Option<Self> {
        let count = match request.op {
            opcode::SET_WATCHES => 3,
            opcode::SET_WATCHES2 => 5,
            _ => return None,
        };
        Self::read(&mut Reader::new(request.body.clone()), count).ok()
    }

    fn read(r: &mut Reader, count: usize) -> Result<Self, Malformed> {
        let _since = r.long()?;
        let mut lists = Self::default();
        let all = [
            &mut lists.data,
            &mut lists.exist,
            &mut lists.child,
            &mut lists.persistent,
            &mut lists.recursive,
        ];

        for list in all.into_iter().take(count) {
            let texts = r.vector(Reader::text)?.ok_or(Malformed)?;
            *list = texts.iter().map(ToString::to_string).collect();
        }
        Ok(lists)
    }

    /// Whether a persistent watch in the lists receives this event.
    fn matches_persistent(&self, event: &Message) -> bool {
        let path = event.field("path");
        let is_within = |root: &String| {
            path == root
                || root == "/"
                || path.strip_prefix(&**root).is_some_and(|rest| rest.starts_with('/'))
        };

        let is_watched = self.persistent.iter().any(|watched| watched == path);
        // A recursive watch receives no events about children.
        let is_watched_recursively =
            !event.is_event(CHILDREN_CHANGED) && self.recursive.iter().any(is_within);
        is_watched || is_watched_recursively
    }
}

/// The events that both servers sent before the reply to a setWatches request, as ranges of their
/// messages.
struct SetWatchesEvents {
    lists: WatchLists,
    theirs: Range<usize>,
    ours: Range<usize>,
}

fn events_before_replies(exchange: &Exchange) -> Vec<SetWatchesEvents> {
    let [theirs, ours] = &exchange.messages;
    let before_reply = |(index, request): (usize, &Request)| {
        let lists = WatchLists::of(request)?;
        Some(SetWatchesEvents {
            lists,
            theirs: events_before(theirs, index)?,
            ours: events_before(ours, index)?,
        })
    };
    exchange.requests.iter().enumerate().filter_map(before_reply).collect()
}

/// Returns the range of the events directly before the reply to the request with this index.
fn events_before(messages: &[Message], index: usize) -> Option<Range<usize>> {
    let end = messages.iter().position(|message| message.kind == MessageKind::Reply(index))?;
    let count = messages[..end].iter().rev().take_while(|message| message.kind == MessageKind::Event).count();
    Some(end - count..end)
}

fn is_same_event(a: &Message, b: &Message) -> bool {
    a.field("type") == b.field("type") && a.field("path") == b.field("path")
}

/// Matches the events of both servers in pairs. Returns the indexes of those that only Corral sent,
/// and of those that only ZooKeeper sent.
fn unmatched_events(exchange: &Exchange, events: &SetWatchesEvents) -> (Vec<usize>, Vec<usize>) {
    let [theirs, ours] = &exchange.messages;
    let mut only_theirs: Vec<usize> = events.theirs.clone().collect();
    let mut only_ours = Vec::new();

    for at in events.ours.clone() {
        match only_theirs.iter().position(|index| is_same_event(&theirs[*index], &ours[at])) {
            Some(index) => {
                only_theirs.remove(index);
            }
            None => only_ours.push(at),
        }
    }

    (only_ours, only_theirs)
}

/// Corral sends persistent watches all events that they missed.
pub(super) fn missed_persistent_events(exchange: &mut Exchange) -> Option<Repair> {
    let mut found = None;
    for events in events_before_replies(exchange).into_iter().rev() {
        let (only_ours, _) = unmatched_events(exchange, &events);
        for at in only_ours.into_iter().rev() {
            let message = &exchange.messages[1][at];
            let has_zxid = message.field("zxid").starts_with('+');
            if has_zxid && events.lists.matches_persistent(message) {
                exchange.messages[1].remove(at);
                found = Some(Repair::Nothing);
            }
        }
    }
    found
}

/// Corral sends a one-shot watch the event that came first, and ZooKeeper one that it derives from
/// the stats.
pub(super) fn first_one_shot_event(exchange: &mut Exchange) -> Option<Repair> {
    let mut found = None;
    for events in events_before_replies(exchange).into_iter().rev() {
        let (only_ours, mut candidates) = unmatched_events(exchange, &events);
        // Consider ZooKeeper's matched events too: one of them may have been paired with an event
        // that Corral sent to a persistent watch on the same path.
        let matched: Vec<usize> = events.theirs.clone().filter(|other| !candidates.contains(other)).collect();
        candidates.extend(matched);

        // Only the first event on a path belongs to the one-shot watch. Use a copy to find it,
        // because the messages are changed below.
        let first = events.ours.start;
        let original = exchange.messages[1][events.ours.clone()].to_vec();

        for at in only_ours {
            let ours = &original[at - first];
            let earlier = &original[..at - first];
            // A znode created after the client's last zxid has been deleted, even if the time of
            // the deletion is no longer known.
            let has_zxid = ours.field("zxid").starts_with('+') || ours.is_event(DELETED);

            let instead = candidates.iter().position(|other| {
                is_for_same_watch(&events.lists, &exchange.messages[0][*other], ours, earlier)
            });
            if has_zxid && let Some(index) = instead {
                exchange.messages[1][at] = exchange.messages[0][candidates.remove(index)].clone();
                found = Some(Repair::Nothing);
            }
        }
    }
    found
}

/// Whether `theirs` and `ours` are events of different types for the same one-shot watch. `earlier`
/// has Corral's events before `ours`, and none of them may have fired that watch.
fn is_for_same_watch(lists: &WatchLists, theirs: &Message, ours: &Message, earlier: &[Message]) -> bool {
    let path = ours.field("path");
    let both_fire = |watched_paths: &[String], kinds: &[i32]| {
        let fires =
            |event: &Message| event.field("path") == path && kinds.iter().any(|kind| event.is_event(*kind));
        let is_watched = watched_paths.iter().any(|watched| watched == path);
        is_watched && fires(ours) && fires(theirs) && !earlier.iter().any(fires)
    };

    theirs.field("type") != ours.field("type")
        && (both_fire(&lists.data, &[DELETED, DATA_CHANGED])
            || both_fire(&lists.child, &[DELETED, CHILDREN_CHANGED])
            || both_fire(&lists.exist, &[CREATED, DELETED, DATA_CHANGED]))
}

/// A znode with a data and a child watch was deleted and created again. Corral sends one deletion
/// event for both watches, while ZooKeeper sends a change event to each. This removes the
/// children-changed event, and leaves the other one to [`first_one_shot_event`].
pub(super) fn one_deletion_for_two_changes(exchange: &mut Exchange) -> Option<Repair> {
    for events in events_before_replies(exchange) {
        let (only_ours, only_theirs) = unmatched_events(exchange, &events);
        let [theirs, ours] = &mut exchange.messages;
        for deletion in only_ours.into_iter().map(|at| &ours[at]).filter(|event| event.is_event(DELETED)) {
            let change = |kind| {
                let is_change =
                    |event: &Message| event.is_event(kind) && event.field("path") == deletion.field("path");
                only_theirs.iter().copied().find(|at| is_change(&theirs[*at]))
            };

            if let (Some(_), Some(of_children)) = (change(DATA_CHANGED), change(CHILDREN_CHANGED)) {
                theirs.remove(of_children);
                return Some(Repair::Nothing);
            }
        }
    }
    None
}

/// Corral fires an exists watch even if the znode was created and then deleted again.
pub(super) fn created_and_deleted(exchange: &mut Exchange) -> Option<Repair> {
    for events in events_before_replies(exchange) {
        let (only_ours, _) = unmatched_events(exchange, &events);
        for at in only_ours {
            let message = &exchange.messages[1][at];
            let path = message.field("path").to_owned();
            if message.is_event(CREATED) && events.lists.exist.contains(&path) {
                exchange.messages[1].remove(at);
                // ZooKeeper's watch is still set.
                return Some(Repair::RemoveWatch(path));
            }
        }
    }
    None
}

/// Corral sends one event for the deletion of a znode, even if its data and its children were
/// watched.
pub(super) fn repeated_deletion(exchange: &mut Exchange) -> Option<Repair> {
    for events in events_before_replies(exchange) {
        let (_, only_theirs) = unmatched_events(exchange, &events);
        let theirs = &mut exchange.messages[0];
        for at in only_theirs {
            let path = theirs[at].field("path").to_owned();
            let is_repeated =
                events.theirs.clone().any(|other| other != at && theirs[other].field("path") == path);
            let lists = [&events.lists.data, &events.lists.child, &events.lists.exist];
            let is_in_two_lists = lists.iter().filter(|list| list.contains(&path)).count() > 1;

            if theirs[at].is_event(DELETED) && is_repeated && is_in_two_lists {
                theirs.remove(at);
                return Some(Repair::Nothing);
            }
        }
    }
    None
}

/// Corral withholds a missed event from a client that may not read the znode. The watch is consumed
/// on both servers.
pub(super) fn hidden_by_acl(exchange: &mut Exchange) -> Option<Repair> {
    for events in events_before_replies(exchange) {
        let (_, only_theirs) = unmatched_events(exchange, &events);
        let [theirs, ours] = &mut exchange.messages;
        let is_restricted = |event: &&Message| {
            exchange.restricted_paths.iter().any(|restriction| restriction.covers(event.field("path")))
        };
        if let Some(event) = only_theirs.iter().map(|at| &theirs[*at]).find(is_restricted) {
            ours.insert(events.ours.end, event.clone());
            return Some(Repair::Nothing);
        }
    }
    None
}

/// Returns the paths with an exists watch whose znode may have been created while the client was
/// disconnected, hidden by its ACL, and deleted again. No message shows this difference: Corral has
/// consumed the watch, as both servers do for a connected client, but ZooKeeper has noticed
/// nothing.
pub(in crate::differential) fn silently_consumed_watches(exchange: &Exchange) -> Vec<String> {
    let seen = relative_zxid(&exchange.zxid_at_connect).unwrap_or_default();
    let mut paths = Vec::new();

    for request in &exchange.requests {
        let Some(lists) = WatchLists::of(request) else { continue };
        let since = match request.since {
            Some(ZxidRef::Last(back)) => seen - back,
            Some(ZxidRef::Fixed(_)) | None => 0,
        };

        let missed = || exchange.restricted_paths.iter().filter(|restriction| restriction.zxid_max > since);
        paths.extend(
            lists.exist.into_iter().filter(|path| missed().any(|restriction| restriction.covers(path))),
        );
    }
    paths
}

/// After withholding a missed event, Corral answers setWatches with the zxid that the client knew.
pub(super) fn zxid_after_withheld_event(exchange: &mut Exchange) -> Option<Repair> {
    if exchange.restricted_paths.is_empty() {
        return None;
    }

    let known = exchange.zxid_at_connect.clone();
    let (_, theirs, ours) = different_replies(exchange).find(|(request, theirs, ours)| {
        WatchLists::of(request).is_some() && ours.field("zxid") == known && theirs.field("zxid") != known
    })?;

    let (_, zxid) = ours.fields.iter_mut().find(|(name, _)| name == "zxid")?;
    theirs.field("zxid").clone_into(zxid);
    Some(Repair::Nothing)
}

/// Corral sends missed events in zxid order, while ZooKeeper sends them all with zxid -1.
pub(super) fn zxids_and_order(exchange: &mut Exchange) -> Option<Repair> {
    let mut found = None;
    for events in events_before_replies(exchange) {
        if unmatched_events(exchange, &events) != (Vec::new(), Vec::new()) {
            continue;
        }

        let [theirs, ours] = &mut exchange.messages;
        let theirs = &theirs[events.theirs.clone()];
        let ours = &mut ours[events.ours.clone()];
        let without_zxid = theirs.iter().all(|message| message.field("zxid") == "-1");
        if without_zxid && theirs != ours && is_zxid_order(ours) {
            ours.clone_from_slice(theirs);
            found = Some(Repair::Nothing);
        }
    }
    found
}

/// Whether events with a zxid are in ascending order.
fn is_zxid_order(messages: &[Message]) -> bool {
    messages.iter().filter_map(|message| relative_zxid(message.field("zxid"))).is_sorted()
}
