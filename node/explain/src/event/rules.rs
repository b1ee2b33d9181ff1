//! Judges whether a session was sent the event of one transaction, and if not, why.
//!
//! A record of the event decides. Otherwise the watches of that time say whether it was due. These
//! are two questions with two proofs, and without its proof a verdict is unknown:
//!
//! * That no event was sent follows from the connections, if each that could have sent it has
//!   records of that time.
//! * *Why* none was due follows only from the watch requests, if they reach back far enough.
//!
//! The protocol has no acknowledgement, so no verdict claims that the application saw an event.
use machine::{FoundChange, Millis, WatchKind};
use node_telemetry::recorder::Moment;
use node_telemetry::recorder::connections::{ConnectionRecord, NoticeKind, SentEvent, path_hash};
use node_telemetry::recorder::sessions::SessionEventKind;
use proto::{Attachment, MemberId, Zxid};

use super::expiry::{had_left, unheard};
use super::facts::{Coverage, Facts, PathChange};
use super::proofs::WatchProofs;
use super::watches::{TableEntry, WatchSpan, WatchState};

/// A member removes a watch only when the removal is replicated. So it may still send events of
/// that watch for this many milliseconds.
const REMOVAL_DELAY_MAX: Millis = 2_000;

/// What has become of an event.
#[derive(Debug)]
pub(crate) enum EventVerdict<'a> {
    Sent(MemberId, &'a ConnectionRecord, &'a SentEvent),
    /// No record is left, but the event was due and the client has what came after it.
    SentByInference(&'a WatchSpan),
    /// With the member and the time, if that is recorded.
    Withheld(Option<(MemberId, Millis)>),
    Waiting(&'a WatchSpan, WaitReason),
    /// With the watch, if the session ended only after the change.
    SessionEnded(Option<&'a WatchSpan>),
    /// A socket took the event, but its client was silent from this time until the expiry.
    Unheard(Millis),
    OpenedLater(Moment),
    WatchTooLate(&'a WatchSpan),
    WatchUsedUp {
        span: &'a WatchSpan,
        fired: Zxid,
        again: Option<&'a WatchSpan>,
    },
    WatchRemoved(&'a WatchSpan),
    /// The event was due, but the client did not list the watch when it reconnected.
    WatchGivenUp(&'a WatchSpan),
    WrongWatch(&'a WatchSpan),
    /// Only a znode below has changed, which this watch does not report.
    DeeperThanWatch(&'a WatchSpan, &'a FoundChange),
    /// Only a znode below has changed, whose events name that znode.
    OnlyDeeperChange(&'a FoundChange),
    NoWatch,
    NothingChanged,
    PossiblyLost,
    Unknown(Doubt<'a>),
}

/// Why an event has not left yet.
#[derive(Clone, Copy, Debug)]
pub(crate) enum WaitReason {
    Disconnected,
    MemberFailed,
    NoRequestYet,
    Queued,
}

/// What the facts lack.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Doubt<'a> {
    CurrentState,
    Session,
    /// A sign of life of the client after its event was sent.
    Arrival,
    /// The changes before the history.
    History,
    /// The earlier watches of the session.
    Watches {
        was_nothing_sent: bool,
    },
    /// The watches that a member had not replicated when the session left it. With the transaction
    /// that has used up the last known watch.
    NewestWatches(Option<Zxid>),
    /// Whether the client has ever learnt of this watch.
    LateWatch(&'a WatchSpan),
    /// The record of a connection that could have sent the event of this watch.
    Connection(&'a WatchSpan),
}

impl EventVerdict<'_> {
    /// The word for scripts.
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::Sent(..) | Self::SentByInference(_) => "sent",
            Self::Withheld(_) => "withheld",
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

    // The record of an event shows its change, even if the history or an old state lacks that.
    if let Some(recorded) = history.until.and_then(|zxid| recorded(facts, zxid)) {
        return recorded;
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
        None if history.until.is_some_and(|zxid| is_in_gap(facts, zxid)) => EventVerdict::PossiblyLost,
        None => EventVerdict::Unknown(Doubt::History),
    };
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

    if let Some(recorded) = recorded(facts, zxid) {
        return recorded;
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
    if is_in_gap(facts, zxid) {
        return EventVerdict::PossiblyLost;
    }
    judge_by_watches(facts, change)
}

/// Judges a change by the watches that would report it.
fn judge_by_watches<'a>(facts: &'a Facts<'_>, change: &PathChange) -> EventVerdict<'a> {
    let history = facts.history;
    let reports =
        |span: &&WatchSpan| history.at(change.zxid).any(|part| span.reports(&history.path, part.event));
    let (earlier, later): (Vec<_>, Vec<_>) =
        facts.spans.iter().filter(reports).partition(|span| span.set_at < change.zxid);
    let states = states_at(facts, change.zxid, &earlier);

    if let Some(verdict) = judge_active_watches(facts, change, &states) {
        return verdict;
    }
    if states.iter().any(|(_, state)| *state == WatchState::Uncertain) {
        return EventVerdict::Unknown(Doubt::History);
    }
    if let Some(verdict) = states.iter().find_map(|(span, state)| inherited(facts, change, span, *state)) {
        return verdict;
    }

    // The watch that was set last gives the reason, because the records lose it last.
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
            // A watch that was set again has the state of its last setting.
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

    // One watch that has sent the event is enough, whatever has become of the others.
    let (_, best) = verdicts.min_by_key(|(span, verdict)| {
        let is_sent = matches!(verdict, EventVerdict::SentByInference(_));
        (!is_sent, span.is_late, span.removal.is_some())
    })?;
    Some(best)
}

/// A client cannot set a watch again before it has its event. So until then, later changes have the
/// verdict of that event.
fn inherited<'a>(
    facts: &'a Facts<'_>,
    change: &PathChange,
    span: &'a WatchSpan,
    state: WatchState,
) -> Option<EventVerdict<'a>> {
    let WatchState::UsedUp(fired) = state else { return None };
    // The table keeps a fired watch until its event is confirmed.
    let has_left_table = facts.knows_table && span.in_table != TableEntry::Fired(fired);
    if confirmation(facts, fired).is_some() || has_left_table {
        return None;
    }

    let before_history = PathChange {
        zxid: fired,
        time: None,
        is_restricted: !facts.history.was_always_public,
        ..change.clone()
    };
    let first = facts.history.at(fired).next().unwrap_or(&before_history);
    match recorded(facts, fired).unwrap_or_else(|| judge_due(facts, first, span)) {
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

    if !proofs.exclude_unknown_watch() {
        if !facts.knows_all_watches() {
            return EventVerdict::Unknown(Doubt::Watches { was_nothing_sent });
        }
        let fired = if let Some((_, WatchState::UsedUp(fired))) = last { Some(fired) } else { None };
        return EventVerdict::Unknown(Doubt::NewestWatches(fired));
    }

    if let Some((span, WatchState::UsedUp(fired))) = last {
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
    match facts.spans.iter().rfind(|span| was_open_at(span, change.zxid)) {
        Some(span) => EventVerdict::WrongWatch(span),
        None => EventVerdict::NoWatch,
    }
}

fn was_open_at(span: &WatchSpan, zxid: Zxid) -> bool {
    span.set_at < zxid && span.removal.as_ref().is_none_or(|removal| removal.zxid >= zxid)
}

fn was_removed_long_before(span: &WatchSpan, change: &PathChange) -> bool {
    let Some(removal) = &span.removal else { return false };
    change.time.is_some_and(|time| time - removal.at.time > REMOVAL_DELAY_MAX)
}

/// An event that was due, with the facts that may have kept it from the client.
struct DueEvent<'a> {
    span: &'a WatchSpan,
    coverage: Coverage,
    /// An ACL may keep the event from a client.
    is_restricted: bool,
    /// The client did not list the watch at a later reconnect.
    was_given_up: bool,
}

/// Judges an event that was due, and of which no connection has a record.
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
    // A catch-up may have lacked a change that has left the history.
    if zxid <= facts.history.since && !has_stayed {
        return EventVerdict::Unknown(Doubt::Connection(span));
    }
    if had_left(facts, change.time) && has_stayed {
        return EventVerdict::SessionEnded(Some(span));
    }

    let event = DueEvent {
        span,
        coverage: facts.coverage(zxid, change.time),
        is_restricted: change.is_restricted || facts.history.at(zxid).any(|part| part.is_restricted),
        was_given_up: was_given_up(facts, span, zxid),
    };
    if event.coverage.is_complete() {
        judge_unsent(facts, &event)
    } else {
        judge_unrecorded(facts, change, &event)
    }
}

/// A list at a reconnect gives up the watches that it lacks, together with their events. But if the
/// watch was set again after the change, the removal concerns the new watch.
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
    // Events leave in order, so this one has left if later ones have.
    let is_overtaken = confirmation(facts, change.zxid).is_some() || coverage.lost_until.is_none();

    if is_overtaken && !is_restricted && !was_given_up {
        return unheard(facts, change.zxid, change.time).unwrap_or(EventVerdict::SentByInference(span));
    }
    if !is_overtaken && had_member_failed(facts, change, coverage) {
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
    // The catch-up of an older release withholds events without a notice.
    if connection.unsent_events == 0 && is_restricted {
        return EventVerdict::Withheld(None);
    }
    EventVerdict::Waiting(span, WaitReason::Queued)
}

/// Judges a change deeper in the subtree, which the question may have meant.
fn judge_descendants<'a>(facts: &'a Facts<'_>) -> Option<EventVerdict<'a>> {
    let history = facts.history;
    let is_later = |deeper: &&FoundChange| history.changes.first().is_none_or(|last| last.zxid < deeper.zxid);
    let Some(deeper) = history.deeper.as_ref().filter(is_later) else {
        let is_before_history = history.changes.first().is_some_and(|last| last.zxid <= history.since);
        let has_had_children = history.stat.is_some_and(|stat| stat.cversion != 0);
        return (is_before_history && has_had_children).then_some(EventVerdict::Unknown(Doubt::History));
    };

    let is_open =
        |it: &&WatchSpan| it.path == history.path && it.set_at < deeper.zxid && it.removal.is_none();
    let open = facts.spans.iter().filter(is_open).max_by_key(|it| it.kind == WatchKind::Recursive);
    match open {
        Some(span) if span.kind == WatchKind::Recursive => Some(EventVerdict::OnlyDeeperChange(deeper)),
        // The table would have a recursive watch.
        Some(span) if facts.knows_table || facts.knows_all_watches() => {
            Some(EventVerdict::DeeperThanWatch(span, deeper))
        }
        None if facts.knows_all_watches() => None,
        _ => Some(EventVerdict::Unknown(Doubt::Watches { was_nothing_sent: false })),
    }
}

/// The verdict if a member has recorded that it sent or withheld the event.
fn recorded<'a>(facts: &'a Facts<'_>, zxid: Zxid) -> Option<EventVerdict<'a>> {
    let path_hash = path_hash(&facts.history.path);
    for (member, connection) in facts.timeline.connections.iter().rev() {
        let mut sent = connection.events.iter().rev().skip(connection.unsent_events);
        let Some(event) = sent.find(|event| event.zxid == zxid && event.path_hash == path_hash) else {
            continue;
        };

        let was_silent_since = event.time > connection.last_packet;
        if was_silent_since && let Some(doubt) = unheard(facts, zxid, Some(event.time)) {
            return Some(doubt);
        }
        return Some(EventVerdict::Sent(*member, connection, event));
    }

    let record = withholding(facts, zxid)?;
    if may_have_been_sent_later(facts, zxid) {
        return None;
    }
    Some(EventVerdict::Withheld(Some(record)))
}

/// The member that has recorded that it withheld the event, and the time.
pub(super) fn withholding(facts: &Facts<'_>, zxid: Zxid) -> Option<(MemberId, Millis)> {
    let kind = NoticeKind::Withheld { zxid, path_hash: path_hash(&facts.history.path) };
    facts.timeline.notices.iter().find(|(_, it)| it.kind == kind).map(|(member, it)| (*member, it.time))
}

/// Whether a later connection may have sent a withheld event without leaving a record. A client
/// that has not seen its zxid still lists the watch, or returns with other identities.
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

/// The zxid up to which the client has received all events, if it includes this one. If a reconnect
/// has shown that, also its time.
pub(super) fn confirmation(facts: &Facts<'_>, zxid: Zxid) -> Option<(Zxid, Option<Millis>)> {
    let timeline = &facts.timeline;
    let reconnects = timeline.attaches().map(|(at, attach)| (attach.seen, Some(at.time)));
    let received = timeline.live.as_ref().map(|it| it.received).or(timeline.end().map(|(_, it)| it.received));
    reconnects.chain(received.map(|received| (received, None))).find(|(until, _)| *until >= zxid)
}

/// Whether a catch-up of the session has lacked this transaction, while it had a watch there.
fn is_in_gap(facts: &Facts<'_>, zxid: Zxid) -> bool {
    let had_watch = facts.spans.iter().any(|span| span.set_at < zxid);
    let was_skipped = facts.timeline.notices.iter().any(|(_, notice)| match notice.kind {
        NoticeKind::IncompleteCatchUp { since, until } => since < zxid && zxid <= until,
        _ => false,
    });
    had_watch && was_skipped
}

/// Whether a watch has followed its session through all moves.
enum WatchTransfer {
    Kept,
    /// The session has moved after a limit had kept watches from being replicated.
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

/// Whether the session is still with the member that it had at a change, and that member had
/// already fallen silent.
fn had_member_failed(facts: &Facts<'_>, change: &PathChange, coverage: Coverage) -> bool {
    let Some(live) = &facts.timeline.live else { return false };
    let Some(time) = change.time else { return false };

    let mut silent = facts.timeline.witnesses.iter().flat_map(|(_, it)| &it.silent_members);
    !coverage.has_sent_later
        && facts.attachment_at(change.zxid) == live.attachment
        && silent.any(|(member, since)| *member == live.member && *since <= time)
}
