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
use node_core::recorder::Moment;
use node_core::recorder::connections::{ConnectionRecord, NoticeKind, SentEvent, path_hash};
use node_core::recorder::sessions::SessionEventKind;
use proto::{Attachment, MemberId, Zxid};

use super::expiry::{had_left, unheard};
use super::facts::{Coverage, Facts, PathChange};
use super::watches::{WatchSpan, WatchState};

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
    let (history, story) = (facts.history, &facts.story);
    // The record of an event shows its change, even if the history or an old state lacks that.
    if let Some(recorded) = history.until.and_then(|zxid| recorded(facts, zxid)) {
        return recorded;
    }
    if !story.is_current {
        return EventVerdict::Unknown(Doubt::CurrentState);
    }
    if story.live.is_none() && story.end().is_none() {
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
    let (story, zxid) = (&facts.story, change.zxid);
    if let Some(recorded) = recorded(facts, zxid) {
        return recorded;
    }
    if story.end().is_some_and(|(at, _)| at.zxid <= zxid) {
        return EventVerdict::SessionEnded(None);
    }
    if let Some(opened) = story.opened().filter(|opened| opened.zxid > zxid) {
        return EventVerdict::OpenedLater(opened);
    }
    if !story.is_current {
        return EventVerdict::Unknown(Doubt::CurrentState);
    }
    if is_in_gap(facts, zxid) {
        return EventVerdict::PossiblyLost;
    }
    let reports =
        |span: &&WatchSpan| facts.history.at(zxid).any(|it| span.reports(&facts.history.path, it.event));
    let (earlier, later): (Vec<_>, Vec<_>) =
        facts.spans.iter().filter(reports).partition(|it| it.set_at < zxid);
    // A watch that was set again has the state of its last setting.
    let is_last = |span: &WatchSpan| {
        !earlier.iter().any(|it| it.set_at > span.set_at && it.is_in_slot(&span.path, span.kind))
    };
    let states = earlier.iter().map(|span| (*span, span.state_at(zxid, facts.history)));
    let states: Vec<_> =
        states.filter(|(span, state)| *state != WatchState::Uncertain || is_last(span)).collect();
    let active = states.iter().filter(|(_, state)| *state == WatchState::Active);
    let due = active.map(|(span, _)| (span, judge_due(facts, change, span)));
    let is_sent = |verdict: &EventVerdict<'_>| matches!(verdict, EventVerdict::SentByInference(_));
    // One watch that has sent the event is enough, whatever has become of the others.
    if let Some((_, verdict)) =
        due.min_by_key(|(span, verdict)| (!is_sent(verdict), span.is_late, span.removal.is_some()))
    {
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
    if confirmation(facts, fired).is_some() || facts.knows_table && span.fired_in_table != Some(Some(fired)) {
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
    let (zxid, coverage) = (change.zxid, facts.coverage(change.zxid, change.time));
    let was_nothing_sent = coverage.is_complete();
    // A member that fails takes its newest watches with it. But if the session lived on for two
    // timeouts, its member still reached the leader.
    let timeout = facts.last_attachment().1;
    let is_replicated =
        |until: Millis| change.time.is_some_and(|time| until.saturating_sub(time) > 2 * timeout);
    let knows_all = facts.knows_all_watches() && coverage.lost_until.is_none_or(is_replicated);
    // A forgotten watch that was active would have left an event, an entry in the table or a
    // removal.
    let has_left_no_trace = was_nothing_sent
        && facts.knows_table
        && !(change.is_restricted && coverage.lacks_notices)
        && facts.story.watch_requests.iter().all(|it| it.is_set || it.zxid < zxid);
    // Around a move, the client can have a watch that its old member has not replicated. If that
    // fires before the client has listed it, only the record of its event shows that it existed.
    let would_show_event = was_nothing_sent && !change.is_restricted && !coverage.awaits_catch_up;
    let may_lack_watch = !would_show_event && facts.may_have_moved_near(change);
    let is_proven = !may_lack_watch
        && (knows_all || has_left_no_trace && last.is_some_and(|(span, _)| facts.knows_watches_after(span)));

    let is_open =
        |span: &&WatchSpan| span.set_at < zxid && span.removal.as_ref().is_none_or(|it| it.zxid >= zxid);
    let is_long_removed = |span: &WatchSpan| {
        span.removal
            .as_ref()
            .zip(change.time)
            .is_some_and(|(removal, time)| time - removal.at.time > REMOVAL_DELAY_MAX)
    };
    match (last, next) {
        _ if !is_proven && facts.knows_all_watches() => {
            let fired = if let Some((_, WatchState::UsedUp(fired))) = last { Some(fired) } else { None };
            EventVerdict::Unknown(Doubt::NewestWatches(fired))
        }
        _ if !is_proven => EventVerdict::Unknown(Doubt::Watches { was_nothing_sent }),
        (Some((span, WatchState::UsedUp(fired))), again) => EventVerdict::WatchUsedUp { span, fired, again },
        (Some((span, _)), _) if was_nothing_sent || is_long_removed(span) => EventVerdict::WatchRemoved(span),
        (Some((span, _)), _) => EventVerdict::Unknown(Doubt::Connection(span)),
        (None, Some(span)) => EventVerdict::WatchTooLate(span),
        (None, None) => {
            facts.spans.iter().rfind(is_open).map_or(EventVerdict::NoWatch, EventVerdict::WrongWatch)
        }
    }
}

/// Judges an event that was due, and of which no connection has a record.
fn judge_due<'a>(facts: &'a Facts<'_>, change: &PathChange, span: &'a WatchSpan) -> EventVerdict<'a> {
    let (story, zxid, coverage) = (&facts.story, change.zxid, facts.coverage(change.zxid, change.time));
    let unknown = EventVerdict::Unknown(Doubt::Connection(span));
    if span.is_late {
        return EventVerdict::Unknown(Doubt::LateWatch(span));
    }
    match has_moved_without(facts, span) {
        Some(true) => return EventVerdict::PossiblyLost,
        // A catch-up may have lacked a change that has left the history.
        Some(false)
            if zxid > facts.history.since || facts.attachment_at(zxid) == facts.last_attachment().0 => {}
        _ => return unknown,
    }
    // A list at a reconnect gives up the watches that it lacks, together with their events. But if
    // the watch was set again after the change, the removal concerns that one.
    let is_renewal = |it: &WatchSpan| it.set_at >= zxid && it.removal == span.removal;
    let was_given_up = !facts.spans.iter().any(is_renewal)
        && span.removal.as_ref().is_some_and(|it| u64::from(it.order.0) > facts.attachment_at(zxid).get());
    let is_restricted = change.is_restricted || facts.history.at(zxid).any(|it| it.is_restricted);
    if had_left(facts, change.time) && facts.attachment_at(zxid) == facts.last_attachment().0 {
        return EventVerdict::SessionEnded(Some(span));
    }
    if !coverage.is_complete() {
        let is_overtaken = confirmation(facts, zxid).is_some() || coverage.lost_until.is_none();
        return match is_overtaken {
            true if !is_restricted && !was_given_up => {
                unheard(facts, zxid, change.time).unwrap_or(EventVerdict::SentByInference(span))
            }
            false if had_member_failed(facts, change, coverage) => {
                EventVerdict::Waiting(span, WaitReason::MemberFailed)
            }
            _ => unknown,
        };
    }
    let current = story.live.as_ref().and_then(|live| story.connection(live.attachment));
    match current.map(|(_, record)| record).filter(|record| record.end.is_none()) {
        // The watch may also have been removed only after a catch-up had withheld the event.
        _ if is_restricted && (coverage.lacks_notices || was_given_up) => unknown,
        _ if was_given_up => EventVerdict::WatchGivenUp(span),
        _ if story.end().is_some() => EventVerdict::SessionEnded(Some(span)),
        None => EventVerdict::Waiting(span, WaitReason::Disconnected),
        Some(open) if !open.is_caught_up => EventVerdict::Waiting(span, WaitReason::NoRequestYet),
        // The catch-up of an older release withholds events without a notice.
        Some(open) if open.unsent_events == 0 && is_restricted => EventVerdict::Withheld(None),
        Some(_) => EventVerdict::Waiting(span, WaitReason::Queued),
    }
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
    let (story, path_hash) = (&facts.story, path_hash(&facts.history.path));
    let sent = story.connections.iter().rev().find_map(|(member, connection)| {
        let mut sent = connection.events.iter().rev().skip(connection.unsent_events);
        let event = sent.find(|it| it.zxid == zxid && it.path_hash == path_hash)?;
        let doubt = unheard(facts, zxid, Some(event.time)).filter(|_| event.time > connection.last_packet);
        Some(doubt.unwrap_or(EventVerdict::Sent(*member, connection, event)))
    });
    let withheld = withholding(facts, zxid).filter(|_| !may_have_been_sent_later(facts, zxid));
    sent.or(withheld.map(|record| EventVerdict::Withheld(Some(record))))
}

/// The member that has recorded that it withheld the event, and the time.
pub(super) fn withholding(facts: &Facts<'_>, zxid: Zxid) -> Option<(MemberId, Millis)> {
    let kind = NoticeKind::Withheld { zxid, path_hash: path_hash(&facts.history.path) };
    facts.story.notices.iter().find(|(_, it)| it.kind == kind).map(|(member, it)| (*member, it.time))
}

/// Whether a later connection may have sent a withheld event without leaving a record. A client
/// that has not seen its zxid still lists the watch, or returns with other identities.
fn may_have_been_sent_later(facts: &Facts<'_>, zxid: Zxid) -> bool {
    let story = &facts.story;
    let (attachment, last) = (facts.attachment_at(zxid), facts.last_attachment().0);
    let knows_last = story.end().is_some() || story.is_current && story.live.is_some();
    let had_seen_it = story.attach(attachment.next()).is_some_and(|(_, next)| next.seen >= zxid);
    !(had_seen_it || knows_last && (attachment == last || facts.coverage(zxid, None).is_complete()))
}

/// The zxid up to which the client has received all events, if it includes this one. If a reconnect
/// has shown that, also its time.
pub(super) fn confirmation(facts: &Facts<'_>, zxid: Zxid) -> Option<(Zxid, Option<Millis>)> {
    let story = &facts.story;
    let reconnects = story.attaches().map(|(at, attach)| (attach.seen, Some(at.time)));
    let received = story.live.as_ref().map(|it| it.received).or(story.end().map(|(_, it)| it.received));
    reconnects.chain(received.map(|received| (received, None))).find(|(until, _)| *until >= zxid)
}

/// Whether a catch-up of the session has lacked this transaction, while it had a watch there.
fn is_in_gap(facts: &Facts<'_>, zxid: Zxid) -> bool {
    let lacks = |kind: &_| matches!(*kind, NoticeKind::IncompleteCatchUp { since, until } if since < zxid && zxid <= until);
    facts.spans.iter().any(|it| it.set_at < zxid) && facts.story.notices.iter().any(|(_, it)| lacks(&it.kind))
}

/// Whether the session has moved after a limit had kept watches from being replicated, perhaps this
/// one. `None` if the records do not tell.
fn has_moved_without(facts: &Facts<'_>, span: &WatchSpan) -> Option<bool> {
    let story = &facts.story;
    if span.fired_in_table.is_some() || facts.last_attachment().0 == Attachment::new(1) {
        return Some(false);
    }
    let mut rejections =
        story.events.iter().filter(|it| matches!(it.kind, SessionEventKind::WatchesRejected { .. }));
    let has_moved =
        rejections.any(|it| it.at.zxid >= span.set_at && story.attaches().any(|(at, _)| at > it.at));
    (has_moved || story.events_since.is_some_and(|since| since.zxid < span.set_at)).then_some(has_moved)
}

/// Whether the session is still with the member that it had at a change, and that member had
/// already fallen silent.
fn had_member_failed(facts: &Facts<'_>, change: &PathChange, coverage: Coverage) -> bool {
    let (Some(live), Some(time)) = (&facts.story.live, change.time) else { return false };
    let mut silent = facts.story.witnesses.iter().flat_map(|(_, it)| &it.silent_members);
    !coverage.has_sent_later
        && facts.attachment_at(change.zxid) == live.attachment
        && silent.any(|(member, since)| *member == live.member && *since <= time)
}
