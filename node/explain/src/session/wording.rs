//! Turns the verdict about a session into text, and its timeline into evidence.
//!
//! Each verdict becomes a [`Conclusion`]: a sentence, evidence added with `because`, and advice
//! added with `advise`.
use machine::Millis;
use node_telemetry::recorder::Moment;
use node_telemetry::recorder::connections::{DisconnectCause, NoticeKind, WatchListing};
use node_telemetry::recorder::sessions::{Attach, SessionEnd, SessionEvent, SessionEventKind};

use super::timeline::{LiveSession, Timeline};
use super::verdict::{Cause, Doubt, Outage, SessionVerdict};
use crate::answer::{Conclusion, Evidence, Tone, format};

/// The advice for a client that did not reach another member in time.
const OTHER_MEMBERS: &str =
    "Give the client the addresses of all members, and a session timeout that leaves time to try them.";

/// The sentence and the advice for a verdict.
pub(super) fn describe(timeline: &Timeline, verdict: &SessionVerdict<'_>) -> Conclusion {
    let conclusion = |tone, text: String| Conclusion::new(verdict.name(), tone, text);

    match verdict {
        SessionVerdict::Connected(LiveSession { member, address, timeout_ms, .. }, open) => {
            let timeout = format::millis((*timeout_ms).into());
            let text = format!(
                "The session is connected to member {member} from {address}, with a timeout of {timeout}."
            );
            conclusion(Tone::Good, text)
                .because([Evidence::recorded(open.last_packet, "Its last packet arrived.")])
        }
        SessionVerdict::Disconnected(LiveSession { address, .. }) => {
            let left = timeline.expires_in().map(format::millis);
            let left = left
                .map(|left| format!(" It expires in {left} unless its client returns."))
                .unwrap_or_default();
            conclusion(
                Tone::Warning,
                format!("The session is alive, but its client at {address} is disconnected.{left}"),
            )
        }
        SessionVerdict::Unseen(LiveSession { member, .. }) => {
            let problem = unresponsive_or(timeline, *member, "has no recorder: `corral.recorderMiB` is 0");
            Conclusion::unknown(format_args!("the session is alive, but its member {member} {problem}"))
        }
        SessionVerdict::Closed(at) => {
            conclusion(Tone::Neutral, format!("The client closed its session at {}.", format::time(at.time)))
        }
        SessionVerdict::Expired(at, _, Ok(Cause::Operator(operator))) => {
            conclusion(Tone::Neutral, format!("{operator} ended the session at {}.", format::time(at.time)))
        }
        SessionVerdict::Expired(at, end, Ok(cause)) => {
            let time = format::time(at.time);
            let timeout = format::millis(end.timeout_ms.into());
            let (reason, advice) = describe_cause(end, cause);
            let mut text =
                format!("The session expired at {time} with a timeout of {timeout}, because {reason}.");
            let refusal = match cause {
                Cause::Refused(member, refused) => {
                    let text = format!(
                        "Member {member} refused a connection from {}: {}.",
                        refused.address, refused.reason
                    );
                    Some(Evidence::recorded(refused.time, text))
                }
                _ => None,
            };
            let last = timeline.connection(end.attachment).and_then(|(_, record)| record.end.as_ref());
            let has_left = last.is_some_and(|end| end.cause == DisconnectCause::Client);
            if has_left && matches!(cause, Cause::MemberFailed(_)) {
                text += " The client had closed its connection, so its process may have ended anyway.";
            }
            conclusion(Tone::Warning, text).because(refusal).advise(advice)
        }
        SessionVerdict::Expired(at, end, Err(doubt)) => describe_doubt(timeline, *at, end, *doubt),
        SessionVerdict::Forgotten => Conclusion::unknown(format_args!(
            "session {} does not exist, and no member remembers its end",
            timeline.id
        ))
        .advise("`corral sessions --ended` lists the sessions that the members remember."),
        SessionVerdict::OldState => Conclusion::old_state(),
    }
}

/// Returns the clause that follows "because", and the advice.
fn describe_cause(SessionEnd { member, .. }: &SessionEnd, cause: &Cause<'_>) -> (String, &'static str) {
    let failed = |how: &str, millis: Millis| {
        (
            format!(
                "its member {member} {how} for {}, and its client did not connect to another member",
                format::millis(millis)
            ),
            OTHER_MEMBERS,
        )
    };

    match *cause {
        Cause::Operator(operator) => (format!("{operator} ended it"), "Ask that operator."),
        Cause::EventsLost => (
            format!("its watches had missed deletions that member {member} no longer knew"),
            "Let the client read its events faster, or let it watch a smaller subtree. \
             Or spread the job that deletes these znodes over more time.",
        ),
        Cause::MemberFailed(Outage::Stalled(millis)) => failed("was paused", millis),
        Cause::MemberFailed(Outage::Silent(millis)) => failed("gave no answer", millis),
        Cause::MemberFailed(Outage::Leaderless(millis)) => failed("had not reached the leader", millis),
        Cause::MemberFailed(Outage::Restarted) => (
            format!("its member {member} had restarted, and its client did not return in time"),
            "The client may have ended before the restart. \
             Otherwise give it the addresses of all members.",
        ),
        Cause::MemberFailed(Outage::Unreported) => (
            format!("its client was active, but member {member} did not report that to the leader"),
            "Read the log of that member.",
        ),
        Cause::Silent(millis) => (
            format!("its client sent nothing on an open connection for {}", format::millis(millis)),
            "Look for a pause of the client, such as garbage collection \
             or swapping, or for a network that dropped its packets.",
        ),
        Cause::Unread => (
            format!("member {member} had not read what its client had sent"),
            "A member stops reading if unanswered requests fill its buffers \
             while the client does not read their replies. Raise `corral.memoryMaxMiB`, \
             or let the client have fewer large requests in flight.",
        ),
        Cause::Refused(_, refused) => {
            let reason = format!(
                "its client disconnected and did not return in time, while members refused connections \
                 from its address ({})",
                refused.reason
            );
            (reason, "The refused connections may have been another program's. Otherwise remove their cause.")
        }
        Cause::ClosedByMember(closed) => (
            format!(
                "member {member} closed its connection ({}), and its client did not return in time",
                closed.reason
            ),
            OTHER_MEMBERS,
        ),
        Cause::ReturnedTooLate(millis) => (
            format!("its client disconnected, and returned {} too late", format::millis(millis)),
            "Give the session a longer timeout, or let the client reconnect sooner.",
        ),
        Cause::NeverReturned => (
            "its client disconnected and never returned".to_owned(),
            "Its process may have ended. Or its network has failed, \
             and its library has opened a new session, as Curator does.",
        ),
        Cause::NeverMigrated => (
            "it came from ZooKeeper, and its client did not connect to Corral in time".to_owned(),
            "Check that the client runs, and that it reaches \
             the members at the addresses of its connect string.",
        ),
    }
}

/// Describes an expiry whose cause is unknown, and names the missing record.
fn describe_doubt(timeline: &Timeline, at: Moment, end: &SessionEnd, doubt: Doubt) -> Conclusion {
    let rest = match doubt {
        Doubt::Decision => {
            ", but the leader of that time has no record of it, or is not responding".to_owned()
        }
        Doubt::Connection => {
            let problem = unresponsive_or(timeline, end.member, "lacks the records of that time");
            format!(", but member {}, which had its last connection, {problem}", end.member)
        }
        Doubt::Refusals(member) => {
            let problem = unresponsive_or(timeline, member, "lacks the records of that time");
            format!(
                " after its connection had ended, but member {member}, \
                 where its client may have tried, {problem}"
            )
        }
        Doubt::Returns => {
            " after its client had disconnected, but no record says whether that returned later".to_owned()
        }
    };

    Conclusion::unknown(format_args!("the session expired at {}{rest}", format::time(at.time)))
}

/// Says why a member has no evidence: `problem` if it answered, and "is not responding" otherwise.
fn unresponsive_or(timeline: &Timeline, member: proto::MemberId, problem: &'static str) -> &'static str {
    if timeline.session_reports_of(member).next().is_some() { problem } else { "is not responding" }
}

/// Everything that happened to the session and its connections.
pub(crate) fn describe_timeline(timeline: &Timeline) -> Vec<Evidence> {
    let events = timeline
        .events
        .iter()
        .map(|event| Evidence::recorded(event.at.time, describe_event(timeline, event)));

    let ends = timeline.connections.iter().filter_map(|(member, connection)| {
        let end = connection.end.as_ref()?;
        let silence = format::millis(end.time - connection.last_packet);
        let text = format!(
            "The connection to member {member} ended {silence} after its last packet: {}.",
            end.reason
        );
        Some(Evidence::recorded(end.time, text))
    });

    let notices = timeline.notices.iter().filter_map(|(member, notice)| {
        let text = match &notice.kind {
            NoticeKind::Withheld { .. } => return None,
            NoticeKind::IncompleteCatchUp { since, .. } => {
                format!("The history of member {member} did not reach back to zxid {since}.")
            }
            NoticeKind::DeletionForgotten => {
                format!("Member {member} no longer knew all deletions that the session had missed.")
            }
            NoticeKind::EndedByOperator { operator } => format!("{operator} asked to end the session."),
        };
        Some(Evidence::recorded(notice.time, text))
    });

    events.chain(ends).chain(notices).collect()
}

/// One step in the life of a session, as a sentence.
fn describe_event(timeline: &Timeline, SessionEvent { at, kind, .. }: &SessionEvent) -> String {
    match kind {
        SessionEventKind::Attached(Attach { attachment, member, address, seen, .. }) => {
            // Only the record of the connection has the client's port and its login.
            let record = timeline.connection(*attachment).map(|(_, connection)| connection);
            let from = record.map_or_else(|| address.clone(), |connection| connection.peer.to_string());
            let users = match record {
                Some(connection) if !connection.users.is_empty() => format!(" ({})", connection.users),
                _ => String::new(),
            };

            if attachment.get() == 1 {
                format!("The session was opened on member {member} from {from}{users}.")
            } else {
                let listing = match record.map(|connection| connection.listing) {
                    Some(WatchListing::Missing) => " It listed none of its watches.",
                    Some(WatchListing::Shortened(_)) => " It listed only some of its watches.",
                    Some(WatchListing::Complete) | None => "",
                };
                format!(
                    "The client reconnected to member {member} from {from}{users}, having seen zxid {seen}.{listing}"
                )
            }
        }
        SessionEventKind::AttachRejected { member, address } => {
            format!(
                "A client at {address} tried to resume the session on member {member}, \
                 and was told that it had expired."
            )
        }
        SessionEventKind::WatchesRejected { count } => {
            format!("A limit kept {} from being replicated.", format::counted(*count, "watch"))
        }
        SessionEventKind::Ended(end) => {
            let how = if end.is_expiry { "expired" } else { "was closed" };
            let lost =
                [format::counted(end.ephemerals, "ephemeral znode"), format::counted(end.watches, "watch")];
            format!("The session {how} at zxid {}, with {}.", at.zxid, lost.join(" and "))
        }
    }
}
