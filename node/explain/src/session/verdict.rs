//! Judges why a session ended, or what state a live session is in.
//!
//! The possible causes of an expiry are checked in order. A cause is accepted only if the records
//! are complete enough to rule out all causes before it.
//!
//! 1. An operator ended the session, or its client never arrived after a migration.
//! 2. Its member had an *outage*: it was stalled, partitioned or restarted.
//! 3. Its connection was open, but the client was silent, or the member did not read.
//! 4. Its connection had ended, and the client was refused, came too late, or never came back.
//!
//! The [`Timeline`] has the records of all members. A *run* of a member lasts from its start to its
//! stop. In a *gap in the service*, no client can be served, so that sessions do not age.
use machine::Millis;
use node_telemetry::recorder::Moment;
use node_telemetry::recorder::connections::{
    ConnectionRecord, Disconnect, DisconnectCause, NoticeKind, RefusedConnection,
};
use node_telemetry::recorder::series::{MemberEvent, MemberEventKind};
use node_telemetry::recorder::sessions::SessionEnd;
use proto::MemberId;

use super::timeline::{LiveSession, Timeline};

/// A member outage counts as the cause of an expiry if it lasted at least `timeout /
/// OUTAGE_DIVISOR`.
const OUTAGE_DIVISOR: Millis = 3;

/// What happened to a session.
#[derive(Debug)]
pub(crate) enum SessionVerdict<'a> {
    /// The session is alive, and has this open connection.
    Connected(&'a LiveSession, &'a ConnectionRecord),
    /// The session is alive, but has no open connection.
    Disconnected(&'a LiveSession),
    /// The session is alive, but its member has not reported whether it is connected.
    Unseen(&'a LiveSession),
    /// The client closed the session.
    Closed(Moment),
    /// The session expired. Holds the cause, or the record that is missing to find it.
    Expired(Moment, &'a SessionEnd, Result<Cause<'a>, Doubt>),
    /// The session does not exist, and no member remembers its end.
    Forgotten,
    /// No end is known, but the queried member's state may be stale.
    OldState,
}

/// Why a session has expired.
#[derive(Debug)]
pub(crate) enum Cause<'a> {
    /// This operator ended it.
    Operator(&'a str),
    /// The member of its last connection had an outage.
    MemberFailed(Outage),
    /// The client sent nothing on an open connection for this many milliseconds.
    Silent(Millis),
    /// The session had missed a deletion that its member no longer knew.
    EventsLost,
    /// The member had not read the bytes that the client had sent.
    Unread,
    /// This member refused a connection from the client's address.
    Refused(MemberId, &'a RefusedConnection),
    /// The member closed the connection, and the client did not return in time.
    ClosedByMember(&'a Disconnect),
    /// The client returned this many milliseconds after the expiry.
    ReturnedTooLate(Millis),
    /// The client disconnected, and never tried to resume the session.
    NeverReturned,
    /// The session was migrated from ZooKeeper, but its client never connected to Corral.
    NeverMigrated,
}

/// How the member of a session has failed. Durations are milliseconds.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Outage {
    /// The threads that serve clients did not run.
    Stalled(Millis),
    /// The member did not respond to the leader.
    Silent(Millis),
    /// The member had no leader.
    Leaderless(Millis),
    /// The member's process was restarted.
    Restarted,
    /// The member received packets from the client, but the leader was not told.
    Unreported,
}

/// The missing record that prevents a verdict about an expiry.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Doubt {
    /// The leader's record, which says whether an operator ended the session.
    Decision,
    /// The record of the last connection, or of that member's stalls.
    Connection,
    /// The client had disconnected, and this member may have refused it.
    Refusals(MemberId),
    /// The client had disconnected, and may have returned after the expiry.
    Returns,
}

impl SessionVerdict<'_> {
    /// The machine-readable keyword.
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::Connected(..) => "connected",
            Self::Disconnected(_) => "disconnected",
            Self::Closed(_) => "closed",
            Self::Expired(.., Ok(cause)) => match cause {
                Cause::Operator(_) => "ended_by_operator",
                Cause::MemberFailed(_) => "member_failed",
                Cause::Silent(_) => "silent",
                Cause::EventsLost => "events_lost",
                Cause::Unread => "unread",
                Cause::Refused(..) => "refused",
                Cause::ClosedByMember(_) => "closed_by_member",
                Cause::ReturnedTooLate(_) => "returned_too_late",
                Cause::NeverReturned | Cause::NeverMigrated => "never_returned",
            },
            Self::Expired(.., Err(_)) | Self::Unseen(_) | Self::Forgotten | Self::OldState => "unknown",
        }
    }
}

/// Judges a session.
pub(crate) fn judge(timeline: &Timeline) -> SessionVerdict<'_> {
    if let Some((at, end)) = timeline.end() {
        if end.is_expiry {
            return SessionVerdict::Expired(at, end, find_cause(timeline, at, end));
        }
        return SessionVerdict::Closed(at);
    }
    if !timeline.is_current {
        return SessionVerdict::OldState;
    }
    let Some(live) = &timeline.live else { return SessionVerdict::Forgotten };

    let has_reported = timeline.session_reports_of(live.member).next().is_some_and(|report| !report.is_off);
    match timeline.connection(live.attachment) {
        Some((_, open)) if open.end.is_none() => SessionVerdict::Connected(live, open),
        _ if has_reported => SessionVerdict::Disconnected(live),
        _ => SessionVerdict::Unseen(live),
    }
}

/// Finds the cause of the expiry at `at`.
fn find_cause<'a>(timeline: &'a Timeline, at: Moment, end: &'a SessionEnd) -> Result<Cause<'a>, Doubt> {
    if let Some(operator) = end.decision.as_ref().and_then(|decision| decision.operator.as_deref()) {
        return Ok(Cause::Operator(operator));
    }
    // A migration gives each session a placeholder connection, to member 0.
    if end.member.get() == 0 && end.boot == Some(0) {
        return Ok(Cause::NeverMigrated);
    }

    let timeout = Millis::from(end.timeout_ms);
    let mut losses =
        timeline.notices.iter().filter(|(_, notice)| notice.kind == NoticeKind::DeletionForgotten);
    if losses.any(|(member, notice)| *member == end.member && at.time - notice.time < timeout) {
        return Ok(Cause::EventsLost);
    }

    let last_connection = timeline.connection(end.attachment).map(|(_, record)| record);

    // An admin command must be ruled out first. Either the leader's record does that, or the
    // client's silence for a whole timeout.
    let may_have_been_active =
        last_connection.is_none_or(|last_connection| at.time - last_connection.last_packet < timeout);
    if end.decision.is_none() && may_have_been_active {
        return Err(if last_connection.is_some() { Doubt::Decision } else { Doubt::Connection });
    }

    if let Some(outage) = find_outage(timeline, at, end) {
        return Ok(Cause::MemberFailed(outage));
    }

    let last_connection = last_connection.ok_or(Doubt::Connection)?;
    // Only the record of the disconnect shows whether the member had read everything.
    let disconnect = last_connection.end.as_ref().ok_or(Doubt::Connection)?;
    let Disconnect { time: ended_at, cause: ended_by, .. } = *disconnect;

    let mut runs = timeline.session_reports_of(end.member).filter(|run| Some(run.boot) == end.boot);
    let knows_outages =
        runs.any(|run| run.outages_during.start <= at.time - timeout && ended_at <= run.outages_during.end);
    if !knows_outages {
        return Err(Doubt::Connection);
    }

    // A paused client may close its connection only because it woke up to an expired session. Such
    // a connection counts as open.
    let silence = ended_at - last_connection.last_packet;
    let was_silent_for_timeout = silence >= timeout * 9 / 10;
    // If the session outlived its connection by a wide margin, the silence fell into a gap in the
    // service.
    let has_outlived_connection = at.time - ended_at >= timeout / 2;
    let was_open = (was_silent_for_timeout && !has_outlived_connection)
        || matches!(ended_by, DisconnectCause::Silence | DisconnectCause::Session);

    if !was_open {
        after_disconnect(timeline, at, timeout, disconnect)
    } else if has_outlived_connection {
        // The member itself may have been paused, and mistaken that for the client's silence.
        Err(Doubt::Connection)
    } else if silence < timeout / 2 {
        Ok(Cause::MemberFailed(Outage::Unreported))
    } else if disconnect.has_unread_bytes {
        Ok(Cause::Unread)
    } else {
        Ok(Cause::Silent(silence))
    }
}

/// An outage of the session's member, as seen by that member or else by the leader.
fn find_outage(timeline: &Timeline, at: Moment, end: &SessionEnd) -> Option<Outage> {
    let timeout = Millis::from(end.timeout_ms);
    let is_long = |millis: Millis| millis >= timeout / OUTAGE_DIVISOR;
    let runs = timeline.session_reports_of(end.member);
    let mut events = runs.flat_map(|run| run.outages.iter().map(move |event| (run.boot, event)));
    let own_view = events.find_map(|(boot, &MemberEvent { time, kind })| match kind {
        MemberEventKind::Stalled { millis } => {
            // The part of the stall that fell into the last timeout of the session.
            let overlap = time.min(at.time) - (time - millis).max(at.time - timeout);
            is_long(overlap).then_some(Outage::Stalled(millis))
        }
        MemberEventKind::LeaderLost => is_long(at.time - time).then_some(Outage::Leaderless(at.time - time)),
        MemberEventKind::Started => {
            (time <= at.time && end.boot.is_some_and(|last| last != boot)).then_some(Outage::Restarted)
        }
        _ => None,
    });

    let silence = end.decision.as_ref().map(|decision| decision.member_silent_for);
    own_view.or(silence.filter(|millis| is_long(*millis)).map(Outage::Silent))
}

/// Says why a disconnected client did not reconnect in time.
fn after_disconnect<'a>(
    timeline: &'a Timeline,
    at: Moment,
    timeout: Millis,
    disconnect: &'a Disconnect,
) -> Result<Cause<'a>, Doubt> {
    let mut refusals = timeline
        .reports
        .iter()
        .flat_map(|(id, report)| report.refused.iter().map(move |refused| (*id, refused)));
    // A gap in the service does not expire a session, because the client gets a full timeout
    // afterwards.
    let is_cause = |refusal: &RefusedConnection| {
        (disconnect.time..=at.time).contains(&refusal.time)
            && (refusal.reason != RefusedConnection::NO_SERVICE || at.time - refusal.time < timeout)
    };
    if let Some((member, refused)) = refusals.find(|(_, refusal)| is_cause(refusal)) {
        return Ok(Cause::Refused(member, refused));
    }

    let knows_refusals = |member: &MemberId| {
        timeline
            .session_reports_of(*member)
            .any(|report| report.refused_since.is_some_and(|since| since <= disconnect.time))
    };
    if let Some(member) = timeline.members.iter().find(|member| !knows_refusals(member)) {
        return Err(Doubt::Refusals(*member));
    }

    if disconnect.cause == DisconnectCause::Member {
        return Ok(Cause::ClosedByMember(disconnect));
    }

    match timeline.events.iter().find(|event| event.at >= at && event.is_rejected_attach()) {
        Some(late) => Ok(Cause::ReturnedTooLate(late.at.time - at.time)),
        None if timeline.knows_returns => Ok(Cause::NeverReturned),
        None => Err(Doubt::Returns),
    }
}
