//! Decides whether the client of an expired session was still there to receive an event.
//!
//! A watch fires, and a socket accepts its event, even when the network to the client has failed.
//! So if the session has expired since, "sent" could mislead. [`judge_arrival`] compares the time
//! of the event with that of the client's last packet.
use machine::Millis;
use node_telemetry::recorder::connections::DisconnectCause;
use proto::Zxid;

use super::facts::Facts;
use super::rules::{Doubt, EventVerdict, confirmation};
use super::watches::TableEntry;

/// The number of pings that a client sends per session timeout.
const PINGS_PER_TIMEOUT: Millis = 3;

/// Whether an event that a member has sent has reached the client.
#[derive(Clone, Copy, Debug)]
pub(super) enum Arrival {
    /// There is no reason to doubt it.
    Likely,
    /// The client was silent from this time until its session expired.
    Unlikely { last_heard: Millis },
    /// The records do not show whether the client was still there.
    Unknown,
}

impl Arrival {
    /// The verdict about the event. That is `sent`, unless its arrival is in doubt.
    pub(super) fn verdict(self, sent: EventVerdict<'_>) -> EventVerdict<'_> {
        match self {
            Self::Likely => sent,
            Self::Unlikely { last_heard } => EventVerdict::Unheard(last_heard),
            Self::Unknown => EventVerdict::Unknown(Doubt::Arrival),
        }
    }
}

/// Judges whether the event of transaction `zxid` has reached the client.
pub(super) fn judge_arrival(facts: &Facts<'_>, zxid: Zxid, sent_at: Option<Millis>) -> Arrival {
    let timeline = &facts.timeline;
    if confirmation(facts, zxid).is_some() {
        return Arrival::Likely;
    }

    // Only an expiry casts doubt on the arrival.
    let Some((_, end)) = timeline.end() else {
        let is_known_to_be_alive = timeline.live.is_some() && timeline.is_current;
        return if is_known_to_be_alive { Arrival::Likely } else { Arrival::Unknown };
    };
    if !end.is_expiry {
        return Arrival::Likely;
    }

    let Some((_, last_connection)) = timeline.connection(end.attachment) else { return Arrival::Unknown };
    let Some(sent_at) = sent_at else { return Arrival::Unknown };

    let last_heard = last_connection.last_packet;
    let silence_before_event = sent_at - last_heard;
    let was_heard_after_event = silence_before_event <= 0;
    let has_missed_ping = silence_before_event > Millis::from(end.timeout_ms) / PINGS_PER_TIMEOUT;
    let was_closed_by_client =
        last_connection.end.as_ref().is_some_and(|disconnect| disconnect.cause == DisconnectCause::Client);
    // A client reacts to the event of a one-shot watch immediately, by reading again.
    let would_have_answered =
        facts.spans.iter().any(|span| span.kind.is_one_shot() && span.in_table == TableEntry::Fired(zxid));

    if was_heard_after_event {
        return Arrival::Likely;
    }
    if has_missed_ping {
        return Arrival::Unlikely { last_heard };
    }
    if was_closed_by_client {
        return Arrival::Likely;
    }
    if would_have_answered {
        return Arrival::Unlikely { last_heard };
    }
    Arrival::Unknown
}

/// Whether the session has ended, and its last connection was closed before `time`.
pub(super) fn had_left(facts: &Facts<'_>, time: Option<Millis>) -> bool {
    let Some((_, end)) = facts.timeline.end() else { return false };
    let Some((_, last_connection)) = facts.timeline.connection(end.attachment) else { return false };
    let Some(disconnect) = &last_connection.end else { return false };
    time.is_some_and(|time| disconnect.time < time)
}
