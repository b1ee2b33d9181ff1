//! Finds clients that keep stale data, because they lost their watches when their session expired.
//!
//! Several programs can share an address, and a program may not need a watch any more. So a client
//! counts as stale only if all of the following hold:
//!
//! * A znode that it watched has changed since the client was last heard from.
//! * Soon after the expiry, its address opened a session with the same timeout and the same login,
//!   and that session watches nothing. A program that has set any watch again has probably set all
//!   that it needs.
//! * No new session from that address watches any of the old session's paths.
//!
//! A *successor* is a later session from the same address. The check has three steps:
//!
//! 1. A minute after an expiry, each member looks for successors with [`find_stale_clients`]. It
//!    keeps the suspects in its archive.
//! 2. When an operator asks, [`still_stale`] checks on each member that the watches are still
//!    missing, and that a znode has changed.
//! 3. The queried member compares the logins, in [`has_returned`].
use std::collections::BTreeMap;
use std::ops::Range;

use machine::{HistoryCursor, Machine, Millis, WatchKind};
use node_core::context::ServerContext;
use node_telemetry::recorder::Moment;
use node_telemetry::recorder::archive::{Record, StaleClient};
use node_telemetry::recorder::sessions::{KnownWatch, SessionEnd, SessionEvent};
use proto::limits::{ITEMS_PER_LOCK_MAX, STALE_CLIENT_DELAY};
use proto::path::{ancestors, sequence_number};
use proto::{SessionId, ZnodePath, Zxid};

use super::list::OpenConnections;
use super::timeline::Timeline;
use crate::answer::{Evidence, format};
use crate::inquiry::Inquiry;
use crate::question::Question;

/// What to do about a stale client.
pub(crate) const STALE_CLIENT_ADVICE: &str =
    "Watches end with their session. After an expiry, a client must read again and set them again.";

/// Curator watches this znode automatically in every session.
const MEMBER_LIST: &str = "/zookeeper/config";

/// The most expiries that one search judges, and the most later sessions that it checks for each.
const SESSIONS_MAX: usize = 64;

/// Finds the sessions that expired within `times`, and whose watches no later session has set
/// again. The range must be recent, because only this member's ring buffer records when the later
/// sessions were opened.
pub(crate) fn find_stale_clients(context: &ServerContext, times: Range<Millis>) -> Vec<StaleClient> {
    let records = context.recorder.applied_records();
    let events = &records.sessions.events;
    let ends =
        events.iter_from(|event| event.at.time < times.start).take_while(|event| event.at.time < times.end);
    let ends = ends.filter(|event| event.end().is_some_and(|end| end.is_expiry && end.watches > 0));

    let candidates = ends.take(SESSIONS_MAX).map(|end| {
        // A client library replaces its session immediately. Sessions opened much later belong to
        // other programs.
        let until = end.at.time + STALE_CLIENT_DELAY.as_millis() as Millis;
        // ClickHouse does not even wait for the expiry.
        let since = end.at.time - end.end().map_or(0, |ended| Millis::from(ended.timeout_ms) * 5 / 4);
        let later =
            events.iter_from(|event| event.at.time < since).take_while(|event| event.at.time <= until);
        let address = end.end().map(|ended| &ended.address);
        let opened = later.filter(|event| {
            event
                .attach()
                .is_some_and(|attach| attach.attachment.get() == 1 && Some(&attach.address) == address)
        });
        StaleClient { end: end.clone(), successors: opened.map(|event| event.session).collect() }
    });

    let mut clients: Vec<_> = candidates.collect();
    drop(records);
    clients.retain_mut(|client| !lost_watches(context, client).is_empty());
    clients
}

/// The archived clients that have missed a change, each with its expiry and the changed path.
pub(crate) fn still_stale(context: &ServerContext) -> Vec<(SessionEvent, ZnodePath)> {
    let clients = context.recorder.archive.search(usize::MAX, |record| match record {
        Record::StaleClient(client) => Some(StaleClient::clone(client)),
        _ => None,
    });
    let stale = clients
        .into_iter()
        .filter_map(|mut client| missed_change(context, &mut client).map(|path| (client.end, path)));
    stale.take(SESSIONS_MAX).collect()
}

/// Some of the stale clients that any member knows, newest first.
pub(crate) fn stale_clients(inquiry: &mut Inquiry<'_>, count: usize) -> Vec<Evidence> {
    let describe = |(event, changed): (SessionEvent, ZnodePath)| {
        let address = &event.end()?.address;
        let id = event.session;
        let text = format!(
            "The client at {address} probably keeps stale data: session {id} expired, \
             {changed} has changed, and no later session watches it."
        );
        Some(Evidence::inferred(event.at.time, text).about(id))
    };

    let answers = inquiry.gather::<Vec<(SessionEvent, ZnodePath)>>(&Question::StaleClients);
    let suspects = BTreeMap::from_iter(answers.into_values().flatten().map(|found| (found.0.at.zxid, found)));
    let returned = suspects.into_values().rev().filter(|(event, _)| has_returned(inquiry, event));
    returned.filter_map(describe).take(count).collect()
}

/// Evidence about the live sessions opened from the same address since a session ended. It says
/// whether they watch `path` or, without a path, what the ended session watched.
pub(crate) fn successors(
    inquiry: &Inquiry<'_>,
    at: Moment,
    end: &SessionEnd,
    path: Option<&ZnodePath>,
) -> Option<Evidence> {
    let later = later_sessions(inquiry, at, end);
    if !inquiry.is_current {
        return None;
    }
    let first = *later.first()?;
    let count = format::counted(later.len(), "live session");

    // The paths that a successor should watch, and the first one that none of them does.
    let first_unwatched = |machine: &Machine| {
        let needed = match path {
            Some(path) => vec![path],
            None => Vec::from_iter(lasting_watches(machine, end).map(|watch| &watch.path)),
        };
        needed.into_iter().find(|path| !is_watched(machine, path, &later)).cloned()
    };

    let watches = if later.len() > SESSIONS_MAX {
        String::new()
    } else if let Some(path) = inquiry.read(first_unwatched) {
        format!(" None of them watches {path}. If one is the same client, it may keep stale data.")
    } else {
        path.map(|path| format!(" One of them watches {path}.")).unwrap_or_default()
    };

    let text = format!("{} has opened {count} since, first {first}.{watches}", end.address);
    Some(Evidence::inferred(None, text).about(first))
}

/// The path of a lost watch whose znode has changed since the client was last heard from.
fn missed_change(context: &ServerContext, client: &mut StaleClient) -> Option<ZnodePath> {
    let lost = lost_watches(context, client);
    let at = client.end.at;
    let end = client.end.end()?;
    let has_changed = |watch: &KnownWatch| {
        if let Some(fired) = watch.fired {
            return fired > end.received;
        }
        let Some(stat) = context.consensus.read(|machine| machine.stat_at(&watch.path)) else {
            return is_deleted_since(context, watch, at.zxid);
        };

        let is_written =
            stat.mzxid > watch.set_at.to_wire() && stat.mtime > at.time - Millis::from(end.timeout_ms);
        let has_other_children = stat.pzxid > at.zxid.to_wire();
        match watch.kind {
            WatchKind::Data | WatchKind::Exist => is_written,
            WatchKind::Child => has_other_children,
            WatchKind::Persistent | WatchKind::Recursive => is_written || has_other_children,
        }
    };
    lost.into_iter().find(has_changed).map(|watch| watch.path)
}

/// For an unfired watch whose znode does not exist: whether the znode was deleted after `zxid`.
fn is_deleted_since(context: &ServerContext, watch: &KnownWatch, zxid: Zxid) -> bool {
    match watch.kind {
        // These watches can be set only on an existing znode.
        WatchKind::Data | WatchKind::Child => true,
        WatchKind::Exist => false,
        WatchKind::Persistent | WatchKind::Recursive => context.consensus.read(|machine| {
            // The last change of a missing znode is its deletion.
            let newest = HistoryCursor::until(machine.last_zxid());
            let (changes, _) = machine.search_history(&watch.path, newest, ITEMS_PER_LOCK_MAX);
            changes.iter().any(|change| change.zxid > zxid)
        }),
    }
}

/// Whether a connected session has the same address, timeout and login as an expired one. Only the
/// member that holds a connection knows its login.
fn has_returned(inquiry: &mut Inquiry<'_>, event: &SessionEvent) -> bool {
    let Some(end) = event.end() else { return false };
    let mut later = later_sessions(inquiry, event.at, end);
    later.retain(|id| inquiry.read(|machine| is_bare_successor(machine, *id, end)));

    let timeline = Timeline::gather(inquiry, event.session);
    let open = OpenConnections::gather(inquiry, later.clone(), None);
    let mut logins = later.iter().filter_map(|id| open.of_session(*id)).map(|connection| &connection.users);
    // If the old connection's record was lost with its member, only a client without a login is
    // recognized.
    logins.any(|users| users == timeline.connections.last().map_or("", |(_, old)| &old.users))
}

/// The live sessions opened from the same address since a session ended, oldest first.
fn later_sessions(inquiry: &Inquiry<'_>, at: Moment, end: &SessionEnd) -> Vec<SessionId> {
    let mut later: Vec<SessionId> = inquiry.read(|machine| {
        let of_address =
            machine.sessions().filter(|session| *session.address == *end.address).map(|session| session.id);
        // A session id imported from ZooKeeper looks as if it had been opened in the future.
        of_address
            .filter(|id| {
                id.is_opened_after(at.zxid, at.time)
                    && !id.is_opened_after(machine.last_zxid(), machine.clock())
            })
            .collect()
    });
    later.sort_unstable_by_key(|id| id.opening_order());
    later
}

/// Removes the successors that have ended. Returns the old session's watches if a remaining
/// successor looks like the same client, and no successor has set any of these watches again.
fn lost_watches(context: &ServerContext, client: &mut StaleClient) -> Vec<KnownWatch> {
    client.successors.retain(|id| context.consensus.read(|machine| machine.session(*id).is_some()));
    let later = &client.successors;
    let Some(end) = client.end.end() else { return Vec::new() };
    if later.len() > SESSIONS_MAX {
        return Vec::new();
    }

    context.consensus.read(|machine| {
        let looks_like_same_client = |id: &SessionId| {
            id.is_opened_after(client.end.at.zxid, client.end.at.time) && is_bare_successor(machine, *id, end)
        };
        let is_set_again = |watch: &KnownWatch| {
            watch.path.as_str() != MEMBER_LIST && is_watched(machine, &watch.path, later)
        };

        let are_lost =
            later.iter().any(looks_like_same_client) && !end.first_watches.iter().any(is_set_again);
        if are_lost { lasting_watches(machine, end).cloned().collect() } else { Vec::new() }
    })
}

/// The watches that a returning client would need again. This excludes those of a lock waiter,
/// whose watched sequential znode is either gone or owned by another session.
fn lasting_watches<'a>(machine: &Machine, end: &'a SessionEnd) -> impl Iterator<Item = &'a KnownWatch> {
    let is_lasting = |watch: &&KnownWatch| match machine.stat_at(&watch.path) {
        Some(stat) => stat.ephemeral_owner == 0,
        None => watch.kind == WatchKind::Exist || sequence_number(watch.path.name()).is_none(),
    };
    end.first_watches.iter().filter(|watch| watch.path.as_str() != MEMBER_LIST).filter(is_lasting)
}

/// Whether a session has the same timeout as an ended one, and no watches except Curator's own.
fn is_bare_successor(machine: &Machine, id: SessionId, end: &SessionEnd) -> bool {
    machine.session(id).is_some_and(|session| session.timeout_ms == end.timeout_ms)
        && machine.watches_of(id, None).all(|(path, _)| path.as_str() == MEMBER_LIST)
}

/// Whether one of these sessions has a watch at `path`, or a recursive watch above it.
fn is_watched(machine: &Machine, path: &ZnodePath, sessions: &[SessionId]) -> bool {
    sessions.iter().any(|&id| {
        let kinds = |path| {
            machine
                .watchers_at(path, id)
                .take_while(move |(other, _)| *other == id)
                .map(|(_, watch)| watch.kind)
        };
        kinds(path).next().is_some()
            || ancestors(path).any(|up| kinds(up).any(|kind| kind == WatchKind::Recursive))
    })
}
