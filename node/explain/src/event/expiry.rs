//! Decides whether the client of an expired session was still there to receive an event.
//!
//! A watch fires, and a socket accepts its event, even when the network to the client has failed.
use machine::Millis;
use node_telemetry::recorder::connections::DisconnectCause;
use proto::Zxid;

use super::facts::Facts;
use super::rules::{Doubt, EventVerdict, confirmation};
use super::watches::{TableEntry, is_one_shot};

/// The number of pings that a client sends per session timeout.
const PINGS_PER_TIMEOUT: Millis = 3;

/// The verdict about an event sent at `time`, if the client was never heard from afterwards.
/// Returns `None` if there is no reason to doubt that the event arrived.
pub(super) fn unheard<'a>(
    facts: &'a Facts<'_>,
    zxid: Zxid,
    time: Option<Millis>,
) -> Option<EventVerdict<'a>> {
    let timeline = &facts.timeline;
    let unknown = Some(EventVerdict::Unknown(Doubt::Arrival));

    if confirmation(facts, zxid).is_some() {
        return None;
    }

    let Some((_, end)) = timeline.end() else {
        return unknown.filter(|_| timeline.live.is_none() || !timeline.is_current);
    };
    if !end.is_expiry {
        return None;
    }
    let (Some((_, last)), Some(time)) = (timeline.connection(end.attachment), time) else { return unknown };

    let silence = time - last.last_packet;
    let was_closed = last.end.as_ref().is_some_and(|disconnect| disconnect.cause == DisconnectCause::Client);
    let has_missed_ping = silence > Millis::from(end.timeout_ms) / PINGS_PER_TIMEOUT;
    // A client reacts to the event of a one-shot watch immediately, by reading again.
    let would_answer =
        facts.spans.iter().any(|span| is_one_shot(span.kind) && span.in_table == TableEntry::Fired(zxid));

    match silence {
        ..=0 => None,
        _ if has_missed_ping => Some(EventVerdict::Unheard(last.last_packet)),
        _ if was_closed => None,
        _ if would_answer => Some(EventVerdict::Unheard(last.last_packet)),
        _ => unknown,
    }
}

/// Whether the session has ended, and its last connection was closed before `time`.
pub(super) fn had_left(facts: &Facts<'_>, time: Option<Millis>) -> bool {
    let last = facts.timeline.end().and_then(|(_, end)| facts.timeline.connection(end.attachment));
    last.and_then(|(_, connection)| connection.end.as_ref())
        .zip(time)
        .is_some_and(|(end, time)| end.time < time)
}
