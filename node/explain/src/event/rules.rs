//! Judges whether a session was sent the event of one transaction, and if not, why.
//!
//! If a member has recorded the event, that settles it. Otherwise the watches that the session had
//! at the time say whether the event was *due*, that is, whether an active watch matched the
//! change. A negative verdict makes two claims. Each needs its own proof, or the verdict is
//! unknown:
//!
//! * No event was sent. This holds if every connection that could have sent it has records of
//!   that time.
//! * *Why* no event was due. This follows only from the watch requests, if their records reach back
//!   far enough.
//!
//! The protocol has no acknowledgement, so no verdict claims that the application saw an event.
//!
//! [`judge_change`] asks these questions in order:
//!
//! 1. Has a member recorded that it sent the event, or withheld it because of an ACL?
//! 2. Did the session exist at the time?
//! 3. Was a watch active? Then the event was due, and [`judge_due`] finds out what became of it.
//! 4. If not, [`judge_not_due`] says why: the watch had fired, was removed, or was set too late.
//!
//! A *span* is the lifetime of one watch ([`WatchSpan`]). An *attachment* numbers the connections
//! of a session, from 1. A *catch-up* sends a client the events that it missed while it was
//! disconnected. It takes them from the *history*, the replicated list of recent changes. See
//! `docs/internals/watches.md`.
use machine::{FoundChange, Millis, WatchKind};
use node_telemetry::recorder::Moment;
use node_telemetry::recorder::connections::{ConnectionRecord, DisconnectCause, NoticeKind, SentEvent};
use node_telemetry::recorder::sessions::SessionEventKind;
use proto::{Attachment, EventKind, MemberId, Zxid};

use super::expiry::{had_left, judge_arrival};
use super::facts::{Coverage, Facts, PathChange};
use super::proofs::WatchProofs;
use super::watches::{TableEntry, WatchSpan, WatchState};

/// A member drops a watch only once the removal is replicated, so it may keep sending events of
/// that watch for this many milliseconds.
const REMOVAL_DELAY_MAX: Millis = 2_000;

/// What happened to an event.
#[derive(Debug)]
pub(crate) enum EventVerdict<'a> {
    /// This member has a record of sending the event on this connection.
    Sent(MemberId, &'a ConnectionRecord, &'a SentEvent),
    /// The record is gone, but the event was due and the client has received later traffic.
    SentByInference(&'a WatchSpan),
    /// The event was sent, but the client had begun this connection without listing the watch.
    Discarded(MemberId, &'a ConnectionRecord, &'a SentEvent),
    /// An ACL kept the event from the client. Holds the member and the time.
    Withheld(MemberId, Millis),
    /// The event of this watch is due, and has not been sent yet.
    Waiting(&'a WatchSpan, WaitReason),
    /// The session ended first. Holds the watch if the session ended only after the change.
    SessionEnded(Option<&'a WatchSpan>),
    /// The socket accepted the event, but the client was silent from this time until it expired.
    Unheard(Millis),
    /// The session was opened at this moment, after the change.
    OpenedLater(Moment),
    /// This watch was set only after the change.
    WatchTooLate(&'a WatchSpan),
    /// The one-shot watch `span` had already fired by the zxid `fired`. `again` is the next watch,
    /// if the client set one after the change.
    WatchUsedUp { span: &'a WatchSpan, fired: Zxid, again: Option<&'a WatchSpan> },
    /// This watch was removed before the change.
    WatchRemoved(&'a WatchSpan),
    /// The event was due, but the client did not list the watch when it reconnected.
    WatchGivenUp(&'a WatchSpan),
    /// The session had this watch, but its kind does not report the change.
    WrongWatch(&'a WatchSpan),
    /// Only a descendant changed, and this kind of watch does not report that.
    DeeperThanWatch(&'a WatchSpan, &'a FoundChange),
    /// Only a descendant changed, so the events name that znode instead of the queried path.
    OnlyDeeperChange(&'a FoundChange),
    /// The session had no watch at the path.
    NoWatch,
    /// Neither the znode nor its list of children has changed.
    NothingChanged,
    /// A limit may have cost the event: a catch-up skipped it, or its watch was not replicated.
    PossiblyLost,
    /// The records are not sufficient for a verdict.
    Unknown(Doubt<'a>),
}

/// Why an event has not been sent yet.
#[derive(Clone, Copy, Debug)]
pub(crate) enum WaitReason {
    /// The client has no open connection.
    Disconnected,
    /// The session's member has stopped responding.
    MemberFailed,
    /// The client has reconnected, and its catch-up waits for its first request.
    NoRequestYet,
    /// The client reads slowly, or its member lags.
    Queued,
}

/// The missing information that prevents a verdict.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Doubt<'a> {
    /// A current state: the queried member may be behind.
    CurrentState,
    /// The session itself: it does not exist, and no member remembers its end.
    Session,
    /// A sign of life from the client after the event was sent.
    Arrival,
    /// Whether the event had arrived before the client began this connection without listing its
    /// watch.
    Unlisted(&'a ConnectionRecord),
    /// Changes that are older than the history.
    History,
    /// The earlier watches of the session.
    Watches { was_nothing_sent: bool },
    /// The watches that a member had not replicated when the session left it. Holds the transaction
    /// that fired the last known watch.
    NewestWatches(Option<Zxid>),
    /// Whether the client ever learned that this watch was set.
    LateWatch(&'a WatchSpan),
    /// The record of a connection that could have sent the event of this watch.
    Connection(&'a WatchSpan),
}

impl EventVerdict<'_> {
    /// The machine-readable keyword.
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::Sent(..) | Self::SentByInference(_) => "sent",
            Self::Discarded(..) => "probably_discarded",
            Self::Withheld(..) => "withheld",
            Self::Waiting(..) => "waiting",
            Self::SessionEnded(_) | Self::Unheard(_) => "session_ended",
            Self::OpenedLater(_) | Self::WatchTooLate(_) => "watch_too_late",
            Self::WatchUsedUp { .. } => "watch_used_up",
            Self::WatchRemoved(_) | Self::WatchGivenUp(_) => "watch_removed",
            Self::WrongWatch(_) | Self::DeeperThanWatch(..) => "wrong_watch",
            Self::NoWatch => "no_watch",
            Self::NothingChanged | Self::OnlyDeeperChange(_) => "nothing_changed",
            Self::PossiblyLost => "possibly_lost",
            Self::Unknown(_) => "unknown",
        }
    }
}

/// Judges the last change that the question includes.
pub(crate) fn judge<'a>(facts: &'a Facts<'_>) -> EventVerdict<'a> {
    let Facts { history, timeline, .. } = facts;

    // The record of an event proves its change, even if the history or a stale state lacks that
    // change.
    if let Some(verdict) = history.until.and_then(|zxid| recorded_verdict(facts, zxid)) {
        return verdict;
    }
    if !timeline.is_current {
        return EventVerdict::Unknown(Doubt::CurrentState);
    }
    if timeline.live.is_none() && timeline.end().is_none() {
        return EventVerdict::Unknown(Doubt::Session);
    }

    let verdict = match history.changes.first() {
        Some(change) => judge_change(facts, change),
        None if history.since == Zxid::ZERO => EventVerdict::NothingChanged,
        None if history.until.is_some_and(|zxid| was_skipped_by_catch_up(facts, zxid)) => {
            EventVerdict::PossiblyLost
        }
        None => EventVerdict::Unknown(Doubt::History),
    };

    // If nothing changed at the path while the session watched it, the operator may have a
    // change of a descendant in mind.
    match verdict {
        EventVerdict::NothingChanged | EventVerdict::OpenedLater(_) | EventVerdict::WatchTooLate(_) => {
            judge_descendants(facts).unwrap_or(verdict)
        }
        _ => verdict,
    }
}

/// Judges one change.
pub(super) fn judge_change<'a>(facts: &'a Facts<'_>, change: &PathChange) -> EventVerdict<'a> {
    let timeline = &facts.timeline;
    let zxid = change.zxid;

    if let Some(verdict) = recorded_verdict(facts, zxid) {
        return verdict;
    }
    if timeline.end().is_some_and(|(at, _)| at.zxid <= zxid) {
        return EventVerdict::SessionEnded(None);
    }
    if let Some(opened) = timeline.opened().filter(|opened| opened.zxid > zxid) {
        return EventVerdict::OpenedLater(opened);
    }
    if !timeline.is_current {
        return EventVerdict::Unknown(Doubt::CurrentState);
    }
    if was_skipped_by_catch_up(facts, zxid) {
        return EventVerdict::PossiblyLost;
    }
    judge_by_watches(facts, change)
}

/// Judges a change by the watches that would report it.
fn judge_by_watches<'a>(facts: &'a Facts<'_>, change: &PathChange) -> EventVerdict<'a> {
    let history = facts.history;
    let would_report =
        |span: &&WatchSpan| history.at(change.zxid).any(|part| span.reports(&history.path, part.event));
    let (earlier, later): (Vec<_>, Vec<_>) =
        facts.spans.iter().filter(would_report).partition(|span| span.set_at < change.zxid);
    let states = states_at(facts, change.zxid, &earlier);

    if let Some(verdict) = judge_active_watches(facts, change, &states) {
        return verdict;
    }
    if states.iter().any(|(_, state)| *state == WatchState::Uncertain) {
        return EventVerdict::Unknown(Doubt::History);
    }
    if let Some(verdict) =
        states.iter().find_map(|(span, state)| inherited_verdict(facts, change, span, *state))
    {
        return verdict;
    }

    // The most recently set watch gives the reason, because its record is the last to be dropped.
    let last = states.into_iter().max_by_key(|(span, _)| span.last_request);
    judge_not_due(facts, change, last, later.first().copied())
}

/// The state of each of these watches at a later transaction.
fn states_at<'a>(facts: &Facts<'_>, zxid: Zxid, spans: &[&'a WatchSpan]) -> Vec<(&'a WatchSpan, WatchState)> {
    let was_set_again = |span: &WatchSpan| {
        spans.iter().any(|other| other.set_at > span.set_at && other.is_in_slot(&span.path, span.kind))
    };

    let mut states = Vec::new();
    for &span in spans {
        match span.state_at(zxid, facts.history) {
            // A watch that was set again takes the state of the newer span.
            WatchState::Uncertain if was_set_again(span) => {}
            state => states.push((span, state)),
        }
    }
    states
}

/// The verdict if any watch was active, so that the event was due.
fn judge_active_watches<'a>(
    facts: &'a Facts<'_>,
    change: &PathChange,
    states: &[(&'a WatchSpan, WatchState)],
) -> Option<EventVerdict<'a>> {
    let active = states.iter().filter(|(_, state)| *state == WatchState::Active);
    let verdicts = active.map(|(span, _)| (span, judge_due(facts, change, span)));

    // It is enough that one watch sent the event, whatever happened to the others.
    let (_, best) = verdicts.min_by_key(|(span, verdict)| {
        let is_sent = matches!(verdict, EventVerdict::SentByInference(_));
        (!is_sent, span.is_late, span.removal.is_some())
    })?;
    Some(best)
}

/// A client cannot set a watch again before it has received the watch's event. Until then, later
/// changes inherit the verdict of that event.
fn inherited_verdict<'a>(
    facts: &'a Facts<'_>,
    change: &PathChange,
    span: &'a WatchSpan,
    state: WatchState,
) -> Option<EventVerdict<'a>> {
    let WatchState::AlreadyFired(fired) = state else { return None };
    // The table keeps a fired watch until its event is confirmed.
    let has_left_table = facts.knows_table && span.in_table != TableEntry::Fired(fired);
    if confirmation(facts, fired).is_some() || has_left_table {
        return None;
    }

    // The change that fired the watch may be older than the history.
    let before_history = PathChange {
        zxid: fired,
        time: None,
        is_restricted: !facts.history.was_always_public,
        ..change.clone()
    };
    let firing_change = facts.history.at(fired).next().unwrap_or(&before_history);
    match recorded_verdict(facts, fired).unwrap_or_else(|| judge_due(facts, firing_change, span)) {
        verdict @ (EventVerdict::SessionEnded(_)
        | EventVerdict::Unheard(_)
        | EventVerdict::Waiting(..)
        | EventVerdict::Unknown(_)) => Some(verdict),
        _ => None,
    }
}

/// Says why no event was due. `last` is the last watch before the change that would have reported
/// it, and `next` the first one after it.
fn judge_not_due<'a>(
    facts: &'a Facts<'_>,
    change: &PathChange,
    last: Option<(&'a WatchSpan, WatchState)>,
    next: Option<&'a WatchSpan>,
) -> EventVerdict<'a> {
    let proofs = WatchProofs::of(facts, change, last.map(|(span, _)| span));
    let was_nothing_sent = proofs.was_nothing_sent();

    if !proofs.rule_out_unknown_watch() {
        if !facts.knows_all_watches() {
            return EventVerdict::Unknown(Doubt::Watches { was_nothing_sent });
        }
        let fired = if let Some((_, WatchState::AlreadyFired(fired))) = last { Some(fired) } else { None };
        return EventVerdict::Unknown(Doubt::NewestWatches(fired));
    }

    if let Some((span, WatchState::AlreadyFired(fired))) = last {
        return EventVerdict::WatchUsedUp { span, fired, again: next };
    }
    if let Some((removed, _)) = last {
        if was_nothing_sent || was_removed_long_before(removed, change) {
            return EventVerdict::WatchRemoved(removed);
        }
        return EventVerdict::Unknown(Doubt::Connection(removed));
    }
    if let Some(span) = next {
        return EventVerdict::WatchTooLate(span);
    }
    match facts.spans.iter().rfind(|span| span.was_open_at(change.zxid)) {
        Some(span) => EventVerdict::WrongWatch(span),
        None => EventVerdict::NoWatch,
    }
}

fn was_removed_long_before(span: &WatchSpan, change: &PathChange) -> bool {
    let Some(removal) = &span.removal else { return false };
    change.time.is_some_and(|time| time - removal.at.time > REMOVAL_DELAY_MAX)
}

/// An event that was due, with the facts that may explain why the client did not get it.
struct DueEvent<'a> {
    span: &'a WatchSpan,
    coverage: Coverage,
    /// An ACL may keep the event from a client.
    is_restricted: bool,
    /// The client did not list the watch at a later reconnect.
    was_given_up: bool,
}

/// Judges an event that was due, but that no connection has recorded.
fn judge_due<'a>(facts: &'a Facts<'_>, change: &PathChange, span: &'a WatchSpan) -> EventVerdict<'a> {
    let zxid = change.zxid;
    let has_stayed = facts.has_stayed_since(zxid);

    if span.is_late {
        return EventVerdict::Unknown(Doubt::LateWatch(span));
    }
    match watch_transfer(facts, span) {
        WatchTransfer::PossiblyLost => return EventVerdict::PossiblyLost,
        WatchTransfer::Unknown => return EventVerdict::Unknown(Doubt::Connection(span)),
        WatchTransfer::Kept => {}
    }
    // If the change has been pruned from the history, the catch-up after a reconnect may have
    // missed it.
    if zxid <= facts.history.since && !has_stayed {
        return EventVerdict::Unknown(Doubt::Connection(span));
    }
    if had_left(facts, change.time) && has_stayed {
        return EventVerdict::SessionEnded(Some(span));
    }

    // A recursive watch gets the event of the child, whose ACL a stat does not show.
    let has_unknown_acl = !span.kind.reports(change.event) && change.child.is_none();
    let event = DueEvent {
        span,
        coverage: facts.coverage(zxid, change.time),
        is_restricted: change.is_restricted
            || has_unknown_acl
            || facts.history.at(zxid).any(|part| part.is_restricted),
        was_given_up: was_given_up(facts, span, zxid),
    };
    if event.coverage.is_complete() {
        judge_unsent(facts, &event)
    } else {
        judge_unrecorded(facts, change, &event)
    }
}

/// When a client reconnects, the watches that it does not list are dropped, along with their
/// events. But if the watch was set again after the change, the removal applies to the new watch.
fn was_given_up(facts: &Facts<'_>, span: &WatchSpan, zxid: Zxid) -> bool {
    let Some(removal) = &span.removal else { return false };
    let (attachment, ..) = removal.order;

    let is_after_reconnect = u64::from(attachment) > facts.attachment_at(zxid).get();
    let was_set_again = facts.spans.iter().any(|other| other.set_at >= zxid && other.removal == span.removal);
    is_after_reconnect && !was_set_again
}

/// Judges an event whose record may have been lost.
fn judge_unrecorded<'a>(facts: &'a Facts<'_>, change: &PathChange, event: &DueEvent<'a>) -> EventVerdict<'a> {
    let DueEvent { span, coverage, is_restricted, was_given_up } = *event;
    // Events are sent in order, so this one was sent if later ones were.
    let has_later_traffic = confirmation(facts, change.zxid).is_some() || coverage.lost_until.is_none();

    if has_later_traffic && !is_restricted && !was_given_up && !coverage.may_be_unlisted {
        return judge_arrival(facts, change.zxid, change.time).verdict(EventVerdict::SentByInference(span));
    }
    if !has_later_traffic && had_member_failed(facts, change, coverage) {
        return EventVerdict::Waiting(span, WaitReason::MemberFailed);
    }
    EventVerdict::Unknown(Doubt::Connection(span))
}

/// Says why no connection has sent an event.
fn judge_unsent<'a>(facts: &Facts<'_>, event: &DueEvent<'a>) -> EventVerdict<'a> {
    let DueEvent { span, coverage, is_restricted, was_given_up } = *event;
    let timeline = &facts.timeline;

    // The watch may also have been removed only after a catch-up had withheld the event.
    if is_restricted && (coverage.lacks_notices || was_given_up) {
        return EventVerdict::Unknown(Doubt::Connection(span));
    }
    if was_given_up {
        return EventVerdict::WatchGivenUp(span);
    }
    if timeline.end().is_some() {
        return EventVerdict::SessionEnded(Some(span));
    }

    let connection = match timeline.live.as_ref().and_then(|live| timeline.connection(live.attachment)) {
        Some((_, connection)) if connection.end.is_none() => connection,
        _ => return EventVerdict::Waiting(span, WaitReason::Disconnected),
    };
    if !connection.is_caught_up {
        return EventVerdict::Waiting(span, WaitReason::NoRequestYet);
    }
    EventVerdict::Waiting(span, WaitReason::Queued)
}

/// Judges a change deeper in the subtree, which may be what the operator is asking about.
fn judge_descendants<'a>(facts: &'a Facts<'_>) -> Option<EventVerdict<'a>> {
    let history = facts.history;
    let is_later = |deeper: &&FoundChange| history.changes.first().is_none_or(|last| last.zxid < deeper.zxid);
    let Some(deeper) = history.deeper.as_ref().filter(is_later) else {
        let is_before_history = history.changes.first().is_some_and(|last| last.zxid <= history.since);
        let has_had_children = history.stat.is_some_and(|stat| stat.cversion != 0);
        return (is_before_history && has_had_children).then_some(EventVerdict::Unknown(Doubt::History));
    };

    let is_open =
        |span: &&WatchSpan| span.path == history.path && span.set_at < deeper.zxid && span.removal.is_none();
    let open = facts.spans.iter().filter(is_open).max_by_key(|span| span.kind == WatchKind::Recursive);
    match open {
        Some(span) if span.kind == WatchKind::Recursive => Some(EventVerdict::OnlyDeeperChange(deeper)),
        // If there were a recursive watch, the records would show it.
        Some(span) if facts.knows_table || facts.knows_all_watches() => {
            Some(EventVerdict::DeeperThanWatch(span, deeper))
        }
        None if facts.knows_all_watches() => None,
        _ => Some(EventVerdict::Unknown(Doubt::Watches { was_nothing_sent: false })),
    }
}

/// The verdict if a member has recorded that it sent or withheld the event.
pub(super) fn recorded_verdict<'a>(facts: &'a Facts<'_>, zxid: Zxid) -> Option<EventVerdict<'a>> {
    // A client that has not confirmed an event gets it again after a reconnect.
    let copies = facts.timeline.connections.iter().filter_map(|(member, connection)| {
        let mut accepted_by_socket = connection.events.iter().rev().skip(connection.unsent_events);
        let event = accepted_by_socket
            .find(|event| event.zxid == zxid && facts.is_event_of(zxid, event.path_hash))?;
        Some((*member, connection, event))
    });
    let (unlisted, listed): (Vec<_>, Vec<_>) = copies.partition(|(.., event)| event.is_unlisted);

    if let Some(&(member, connection, event)) = listed.last() {
        let sent = EventVerdict::Sent(member, connection, event);
        if event.time <= connection.last_packet {
            return Some(sent);
        }

        // Unless one side has closed it, the connection may have been broken before the event.
        let causes = [DisconnectCause::Client, DisconnectCause::Member];
        let was_closed = connection.end.as_ref().is_some_and(|end| causes.contains(&end.cause));
        return Some(match unlisted.first() {
            Some((_, next, _)) if !was_closed => EventVerdict::Unknown(Doubt::Unlisted(next)),
            _ => judge_arrival(facts, zxid, Some(event.time)).verdict(sent),
        });
    }
    if let Some(&(member, connection, event)) = unlisted.first() {
        let is_first_copy = zxid > connection.attached_at || facts.coverage(zxid, None).is_complete();
        return Some(match is_first_copy {
            true => EventVerdict::Discarded(member, connection, event),
            false => EventVerdict::Unknown(Doubt::Unlisted(connection)),
        });
    }

    let (member, time) = withholding(facts, zxid)?;
    // For a change of the children, a recursive watch may have got the event of the child.
    let has_no_recursive_watch =
        facts.knows_all_watches() && facts.spans.iter().all(|span| span.kind != WatchKind::Recursive);
    let would_show_other = zxid > facts.history.since
        && (facts.history.at(zxid).all(|change| change.event != EventKind::ChildrenChanged)
            || facts.coverage(zxid, None).is_complete());
    if !has_no_recursive_watch && !would_show_other {
        return Some(EventVerdict::Unknown(Doubt::History));
    }
    (!may_have_been_sent_later(facts, zxid)).then_some(EventVerdict::Withheld(member, time))
}

/// The member that recorded withholding the event, and the time.
pub(super) fn withholding(facts: &Facts<'_>, zxid: Zxid) -> Option<(MemberId, Millis)> {
    let (member, notice) = facts.timeline.notices.iter().find(|(_, notice)| {
        matches!(notice.kind, NoticeKind::Withheld { zxid: of, path_hash } if of == zxid && facts.is_event_of(zxid, path_hash))
    })?;
    Some((*member, notice.time))
}

/// Whether a later connection may have sent a withheld event without leaving a record. A client
/// that has not seen the event's zxid still lists the watch when it reconnects, and may have
/// different identities by then.
fn may_have_been_sent_later(facts: &Facts<'_>, zxid: Zxid) -> bool {
    let timeline = &facts.timeline;
    let next_attach = timeline.attach(facts.attachment_at(zxid).next());
    if next_attach.is_some_and(|(_, attach)| attach.seen >= zxid) {
        return false;
    }

    let knows_last_attachment = timeline.end().is_some() || (timeline.is_current && timeline.live.is_some());
    if !knows_last_attachment {
        return true;
    }
    !facts.has_stayed_since(zxid) && !facts.coverage(zxid, None).is_complete()
}

/// The zxid up to which the client has received all events, if that includes `zxid`. If a reconnect
/// confirmed this, the time of the reconnect is returned too.
pub(super) fn confirmation(facts: &Facts<'_>, zxid: Zxid) -> Option<(Zxid, Option<Millis>)> {
    let timeline = &facts.timeline;
    let reconnects = timeline.attaches().map(|(at, attach)| (attach.seen, Some(at.time)));
    let received =
        timeline.live.as_ref().map(|live| live.received).or(timeline.end().map(|(_, end)| end.received));
    reconnects.chain(received.map(|received| (received, None))).find(|(until, _)| *until >= zxid)
}

/// Whether a catch-up skipped this transaction while the session had a watch on the path.
fn was_skipped_by_catch_up(facts: &Facts<'_>, zxid: Zxid) -> bool {
    let had_watch = facts.spans.iter().any(|span| span.set_at < zxid);
    let was_skipped = facts.timeline.notices.iter().any(|(_, notice)| match notice.kind {
        NoticeKind::IncompleteCatchUp { since, until } => since < zxid && zxid <= until,
        _ => false,
    });
    had_watch && was_skipped
}

/// Whether a watch survived all of its session's moves between members.
enum WatchTransfer {
    /// The watch was replicated, or the session never moved.
    Kept,
    /// The session moved after a limit had prevented some of its watches from being replicated.
    PossiblyLost,
    /// The records do not reach back to the watch.
    Unknown,
}

fn watch_transfer(facts: &Facts<'_>, span: &WatchSpan) -> WatchTransfer {
    let timeline = &facts.timeline;
    let (last_attachment, _) = facts.last_attachment();
    if span.in_table != TableEntry::Absent || last_attachment == Attachment::new(1) {
        return WatchTransfer::Kept;
    }

    for event in &timeline.events {
        let is_rejection = matches!(event.kind, SessionEventKind::WatchesRejected { .. });
        if is_rejection && event.at.zxid >= span.set_at && timeline.attaches().any(|(at, _)| at > event.at) {
            return WatchTransfer::PossiblyLost;
        }
    }

    let knows_all_rejections = timeline.events_since.is_some_and(|since| since.zxid < span.set_at);
    if knows_all_rejections { WatchTransfer::Kept } else { WatchTransfer::Unknown }
}

/// Whether the session is still attached to the same member as at the change, and that member had
/// already stopped responding by then.
fn had_member_failed(facts: &Facts<'_>, change: &PathChange, coverage: Coverage) -> bool {
    let Some(live) = &facts.timeline.live else { return false };
    let Some(time) = change.time else { return false };

    let mut silent = facts.timeline.reports.iter().flat_map(|(_, report)| &report.silent_members);
    !coverage.has_sent_later
        && facts.attachment_at(change.zxid) == live.attachment
        && silent.any(|(member, since)| *member == live.member && *since <= time)
}
