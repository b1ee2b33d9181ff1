//! Collects the facts for `corral explain event`, and tracks how complete they are.
//!
//! [`PathHistory`] has the changes at the path, and [`Facts`] adds the session's timeline and
//! watches. [`Coverage`] tells whether a missing record proves that an event was not sent.
//!
//! The *history* is the replicated list of recent changes, and the *watch table* is the replicated
//! list of current watches. An *attachment* numbers the connections of a session, from 1, and an
//! *attach* is the record of how one began. A *notice* is a member's record of an incident, such as
//! an event that it withheld because of an ACL.
use machine::{ChangeKind, FoundChange, Identities, Machine, Millis, WatchKind};
use node_telemetry::recorder::Moment;
use node_telemetry::recorder::connections::{ConnectionRecord, WatchListing, path_hash};
use node_telemetry::recorder::sessions::KnownWatch;
use proto::limits::{ITEMS_PER_LOCK_MAX, LOCK_CHILDREN_MAX, SESSION_REPORT_RECORDS_MAX};
use proto::path::ancestors;
use proto::{Attachment, EventKind, MemberId, Permissions, Stat, ZnodePath, Zxid};

use super::watches::{self, WatchSpan};
use crate::history::search_history;
use crate::inquiry::Replica;
use crate::session::Timeline;

/// What is known about a session and a path.
pub(crate) struct Facts<'a> {
    /// The changes at the path.
    pub(super) history: &'a PathHistory,
    /// What the members have recorded about the session.
    pub(super) timeline: Timeline,
    /// The known watches at the path and its ancestors.
    pub(super) spans: Vec<WatchSpan>,
    /// Whether `spans` includes every watch that the session has now, or had when it ended.
    pub(super) knows_table: bool,
}

/// The changes at a path up to a zxid.
pub(crate) struct PathHistory {
    pub(super) path: ZnodePath,
    /// The last zxid that the question includes; `None` for the present.
    pub(super) until: Option<Zxid>,
    /// Newest first. If the history has no change of the path, this holds the last change that the
    /// stat shows.
    pub(crate) changes: Vec<PathChange>,
    /// `changes` is complete after this zxid.
    pub(super) since: Zxid,
    /// The newest other change below the path.
    pub(super) deeper: Option<FoundChange>,
    /// The znode as it is now.
    pub(super) stat: Option<Stat>,
    /// Whether the znode exists, and no ACL has ever hidden its events from a client.
    pub(super) was_always_public: bool,
}

/// A change, as seen by the watches at one path.
#[derive(Clone, Debug)]
pub(crate) struct PathChange {
    pub(crate) zxid: Zxid,
    pub(crate) time: Option<Millis>,
    pub(super) event: EventKind,
    /// The child that was created or deleted. `None` for other events, or if the change is known
    /// only from the stat.
    pub(super) child: Option<ZnodePath>,
    /// Whether an ACL may keep the event from a client.
    pub(super) is_restricted: bool,
}

/// The gaps in the records of the connections that could have sent an event. If there is a gap, the
/// event may have been sent although no record shows it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Coverage {
    /// A connection has sent later events, which would have evicted this one from its record.
    pub(super) has_sent_later: bool,
    /// Set if the record of a connection is missing. Holds the time at which the session's next
    /// connection began, or `Millis::MIN` if none is known.
    pub(super) lost_until: Option<Millis>,
    /// A member may have forgotten that it withheld the event.
    pub(super) lacks_notices: bool,
    /// A connection is open, and has not sent the missed events yet.
    pub(super) awaits_catch_up: bool,
    /// The client may have begun one of the connections without listing its watches.
    pub(super) may_be_unlisted: bool,
}

impl PathHistory {
    /// Searches the history. Call this before gathering the session's timeline, so that the
    /// timeline is at least as recent as these changes.
    pub(crate) fn find(replica: &impl Replica, path: &ZnodePath, until: Option<Zxid>) -> Self {
        let stat = replica.with_state(|machine| machine.stat_at(path));
        let anybody = Identities { address: &proto::Text::new(), authenticated: &[] };
        let was_always_public = stat.is_some_and(|stat| stat.aversion == 0)
            && replica.with_state(|machine| machine.permits_all(path, anybody, Permissions::READ));

        let mut changes = Vec::new();
        let mut deeper = None;
        search_history(replica, path, until, |change| {
            let (event, child) = match change.kind {
                kind if change.path == *path => (kind.event(), None),
                ChangeKind::Created | ChangeKind::Deleted if change.path.parent() == Some(path) => {
                    (EventKind::ChildrenChanged, Some(change.path))
                }
                _ => {
                    deeper.get_or_insert(change);
                    return true;
                }
            };
            changes.push(PathChange {
                zxid: change.zxid,
                time: None,
                event,
                child,
                is_restricted: change.acl.is_some(),
            });
            changes.len() < LOCK_CHILDREN_MAX
        });

        // If the search stopped at its limit, the changes before the oldest result are unknown.
        let oldest_at_limit = changes.get(LOCK_CHILDREN_MAX - 1).map(|oldest| oldest.zxid);
        let since = oldest_at_limit.unwrap_or_else(|| replica.with_state(Machine::history_pruned_to));

        // If the history has no change of the path, the stat still shows the last one.
        if changes.is_empty()
            && let Some(stat) = stat
        {
            changes.extend(
                last_changes(&stat).filter(|change| change.zxid <= since.min(until.unwrap_or(since))),
            );
            for change in &mut changes {
                change.is_restricted = !was_always_public;
                change.time = change
                    .time
                    .or_else(|| replica.with_state(|machine| creation_time(machine, path, change.zxid)));
            }
        }

        Self { path: path.clone(), until, changes, since, deeper, stat, was_always_public }
    }

    /// Adds the deletion of a znode that does not exist, if only the archive has a record of it.
    pub(super) fn add_deletion(&mut self, at: Moment) {
        let is_unknown_path = self.stat.is_none() && self.changes.is_empty();
        let is_in_range = self.until.is_none_or(|until| at.zxid <= until);
        if is_unknown_path && is_in_range {
            let zxid = at.zxid;
            let time = Some(at.time);
            self.changes.push(PathChange {
                zxid,
                time,
                event: EventKind::Deleted,
                child: None,
                is_restricted: true,
            });
        }
    }

    /// The changes of one transaction.
    pub(super) fn at(&self, zxid: Zxid) -> impl Iterator<Item = &PathChange> + Clone {
        self.up_to(zxid).iter().take_while(move |change| change.zxid == zxid)
    }

    /// The changes after a zxid, oldest first.
    pub(super) fn after(&self, zxid: Zxid) -> impl Iterator<Item = &PathChange> {
        self.changes[..self.changes.len() - self.up_to(zxid).len()].iter().rev()
    }

    fn up_to(&self, zxid: Zxid) -> &[PathChange] {
        &self.changes[self.changes.partition_point(|change| change.zxid > zxid)..]
    }
}

/// The time of transaction `zxid`, if it created one of the first children of `parent`.
fn creation_time(machine: &Machine, parent: &str, zxid: Zxid) -> Option<Millis> {
    let mut stats =
        machine.children_from(parent, "").take(ITEMS_PER_LOCK_MAX).filter_map(|child| machine.stat_at(child));
    stats.find(|stat| stat.czxid == zxid.to_wire()).map(|stat| stat.ctime)
}

/// The changes of the last transaction that a stat shows. A built-in znode may have none.
fn last_changes(stat: &Stat) -> impl Iterator<Item = PathChange> + use<> {
    let last = stat.mzxid.max(stat.pzxid);
    let events = [
        (EventKind::Created, stat.czxid == last),
        (EventKind::DataChanged, stat.mzxid == last && stat.version != 0),
        (EventKind::ChildrenChanged, stat.pzxid == last && stat.cversion != 0),
    ];

    let zxid = Zxid::from_wire(last);
    // A stat has no time for a change of the children.
    let time = (stat.mzxid == last).then_some(stat.mtime);
    let happened = events.into_iter().filter(move |(_, has_happened)| *has_happened && last > 0);
    happened.map(move |(event, _)| PathChange { zxid, time, event, child: None, is_restricted: true })
}

impl<'a> Facts<'a> {
    /// Combines the history of a path with the session's timeline and watches.
    pub(crate) fn new(replica: &impl Replica, history: &'a PathHistory, timeline: Timeline) -> Self {
        let path = &history.path;
        let id = timeline.id;
        let (table, knows_table) = match timeline.end() {
            Some((_, end)) => (end.first_watches.clone(), end.first_watches.len() == end.watches),
            None => replica.with_state(|machine| {
                let mut table = Vec::new();
                for watched in [path.as_str()].into_iter().chain(ancestors(path)).flat_map(ZnodePath::parse) {
                    let own = machine.watchers_at(&watched, id).take_while(|(other, _)| *other == id);
                    table.extend(own.map(|(_, watch)| KnownWatch::new(&watched, watch)));
                }
                (table, machine.session(id).is_some())
            }),
        };

        Self {
            history,
            spans: watches::rebuild(path, &timeline.watch_requests, &table),
            timeline,
            knows_table,
        }
    }

    /// The known watches that receive events of the path, oldest first.
    pub(super) fn covering_spans(&self) -> impl DoubleEndedIterator<Item = &WatchSpan> {
        self.spans.iter().filter(|span| span.kind.covers(&span.path, &self.history.path))
    }

    /// Whether the session is known to have watched the path, or to have tried.
    pub(super) fn has_watched(&self) -> bool {
        self.covering_spans().next().is_some() || self.timeline.failed_watch().is_some()
    }

    /// Whether a read that set a watch has shown the last change to the client.
    pub(super) fn has_read_since(&self) -> bool {
        let Some(change) = self.history.changes.first() else { return false };
        let shows_change =
            |span: &WatchSpan| span.kind.is_one_shot() && span.reports(&self.history.path, change.event);
        self.spans.iter().any(|span| span.set_at >= change.zxid && shows_change(span))
    }

    /// Whether a recorded event with this hash of its path reports the transaction `zxid`. A
    /// recursive watch reports a created or deleted child under the child's own path.
    pub(super) fn is_event_of(&self, zxid: Zxid, hash: u32) -> bool {
        let is_of_child = |change: &PathChange| {
            change.event == EventKind::ChildrenChanged
                && change.child.as_ref().is_none_or(|child| path_hash(child) == hash)
        };
        let is_recursive =
            |span: &WatchSpan| span.kind == WatchKind::Recursive && !span.is_late && span.was_open_at(zxid);
        hash == path_hash(&self.history.path)
            || (self.spans.iter().any(is_recursive) && self.history.at(zxid).any(is_of_child))
    }

    /// Whether the records of watches reach back to the opening of the session.
    pub(super) fn knows_all_watches(&self) -> bool {
        let timeline = &self.timeline;
        timeline.opened().zip(timeline.watches_since).is_some_and(|(opened, since)| since < opened)
    }

    /// Whether the records include every watch that was set after `span`.
    pub(super) fn knows_watches_after(&self, span: &WatchSpan) -> bool {
        self.knows_all_watches() || self.timeline.watches_since.is_some_and(|since| since.zxid < span.set_at)
    }

    /// The session's current or last attachment, and its timeout in milliseconds.
    pub(super) fn last_attachment(&self) -> (Attachment, Millis) {
        let live = self.timeline.live.as_ref().map(|live| (live.attachment, live.timeout_ms));
        let (attachment, timeout) =
            live.or(self.timeline.end().map(|(_, end)| (end.attachment, end.timeout_ms))).unwrap_or_default();
        (attachment, timeout.into())
    }

    /// The newest attachment that is known to have begun before a transaction.
    pub(super) fn attachment_at(&self, zxid: Zxid) -> Attachment {
        let attaches =
            self.timeline.attaches().filter(|(at, _)| at.zxid < zxid).map(|(_, attach)| attach.attachment);
        let connections =
            self.timeline.connections.iter().filter(|(_, connection)| connection.attached_at < zxid);
        attaches
            .chain(connections.map(|(_, connection)| connection.attachment))
            .max()
            .unwrap_or(Attachment::new(1))
    }

    /// Whether the session is known not to have reconnected since a transaction.
    pub(super) fn has_stayed_since(&self, zxid: Zxid) -> bool {
        let (last, _) = self.last_attachment();
        self.attachment_at(zxid) == last
    }

    /// Whether the session may have left a connection with unreplicated watches, within one session
    /// timeout of a change.
    pub(super) fn may_have_moved_near(&self, change: &PathChange) -> bool {
        let (last, timeout) = self.last_attachment();
        let is_near = |at: Moment| change.time.is_none_or(|time| (time - at.time).abs() <= timeout);

        (1..last.get()).map(Attachment::new).any(|left| {
            let end = self.timeline.connection(left).and_then(|(_, record)| record.end.as_ref());
            // A reconnect without a record may have been near.
            !end.is_some_and(|end| end.has_replicated_watches)
                && self.timeline.attach(left.next()).is_none_or(|(at, _)| is_near(at))
        })
    }

    /// Checks the records of the connection that was open at a change, and of all later
    /// connections.
    pub(super) fn coverage(&self, zxid: Zxid, time: Option<Millis>) -> Coverage {
        let timeline = &self.timeline;
        let attachments = self.attachment_at(zxid).get()..=self.last_attachment().0.get();
        // Members report at most this many connections in total. If there were more, the loop is
        // certain to find a missing one within this bound.
        let reported_max = SESSION_REPORT_RECORDS_MAX * (2 * timeline.reports.len() + 1);

        let mut coverage = Coverage::default();
        for attachment in attachments.take(reported_max).map(Attachment::new) {
            let is_lost = match timeline.connection(attachment) {
                Some((member, record)) => {
                    coverage.lacks_notices |= !self.has_notices_since(member, attachment, time);
                    coverage.awaits_catch_up |= record.end.is_none() && !record.is_caught_up;
                    coverage.has_sent_later |= record.dropped_until >= zxid;
                    is_inconclusive(record, zxid)
                }
                None => !self.was_never_served(attachment),
            };

            let listing = timeline.connection(attachment).map(|(_, record)| record.listing);
            let had_event = timeline.attach(attachment).is_some_and(|(_, attach)| attach.seen >= zxid);
            coverage.may_be_unlisted |= attachment.get() > 1
                && !had_event
                && listing.map_or(is_lost, |listing| listing == WatchListing::Missing);

            if is_lost && coverage.lost_until.is_none() {
                let next_attach = timeline.attach(attachment.next());
                coverage.lost_until = Some(next_attach.map_or(Millis::MIN, |(at, _)| at.time));
            }
        }
        coverage
    }

    /// Whether the member of a connection has not crashed since, and still has all its notices
    /// from `time` on. If the time is unknown, it must never have dropped a notice.
    fn has_notices_since(&self, member: MemberId, attachment: Attachment, time: Option<Millis>) -> bool {
        let Some((_, attach)) = self.timeline.attach(attachment) else { return false };
        let Some(current_run) = self.timeline.session_reports_of(member).next() else { return false };

        let just_before = time.map_or(Millis::MIN, |time| time - 1);
        current_run.covers_run(attach.boot)
            && current_run.notices_since.is_some_and(|since| since <= just_before)
    }

    /// For a connection without a record: whether its member's records of that time are complete.
    /// Then nothing is lost, and the client left before it was served.
    fn was_never_served(&self, attachment: Attachment) -> bool {
        let Some((at, attach)) = self.timeline.attach(attachment) else { return false };
        self.timeline.session_reports_of(attach.member).any(|run| {
            run.covers_run(attach.boot) && run.connections_since.is_none_or(|since| since < at.time)
        })
    }
}

/// Whether the record of a connection fails to show if its socket accepted the event of `zxid`.
fn is_inconclusive(record: &ConnectionRecord, zxid: Zxid) -> bool {
    // An event that was dropped from the record may still be unsent.
    let may_be_unsent = record.dropped_until >= zxid && record.unsent_events > record.events.len();

    // The socket of a closed connection may have accepted an event that counts as unsent.
    let mut unsent = record.events.iter().rev().take(record.unsent_events);
    let may_be_accepted = record.end.is_some() && unsent.any(|event| event.zxid == zxid);

    may_be_unsent || may_be_accepted
}

impl Coverage {
    /// Whether a record would exist if the event had been sent.
    pub(super) const fn is_complete(self) -> bool {
        !self.has_sent_later && self.lost_until.is_none()
    }
}
