//! Turns the verdict about an event into a sentence, evidence and advice.
use machine::WatchKind;
use node_telemetry::recorder::connections::{ConnectionRecord, NoticeKind, SentEvent};
use proto::{MemberId, Zxid};

use super::facts::{Facts, PathHistory};
use super::rules::{Doubt, EventVerdict, WaitReason, confirmation, withholding};
use super::watches::WatchSpan;
use crate::answer::{Conclusion, Evidence, Tone, format, watch_name};
use crate::session::describe_timeline;

const IN_THE_CLIENT: &str = "If the application did not see it, look for a blocked event thread, or for a library that \
                             drops its callbacks when the connection breaks, as kazoo does.";
const NOT_HEARD: &str =
    "The client has sent nothing since. If that lasts beyond its next ping, it is paused or cut off.";

const TOO_LATE: &str = "A watch reports only later changes. The read that sets it shows all earlier ones.";
const REMOVED: &str =
    "A watch ends with `removeWatches`, or when the client does not list it after a reconnect.";
const CHROOT: &str = "If the client has a chroot, add it to the path.";

/// The sentence, the evidence and the advice for the verdict about the last change.
pub(super) fn describe(facts: &Facts<'_>, verdict: &EventVerdict<'_>) -> Conclusion {
    let timeline = &facts.timeline;
    let PathHistory { path, changes, .. } = facts.history;
    let zxid = changes.first().map_or(Zxid::ZERO, |last| last.zxid);
    let says = |tone, text: String| Conclusion::new(verdict.name(), tone, text);
    let warns = |text| says(Tone::Warning, text);

    match *verdict {
        EventVerdict::Sent(member, connection, event) => {
let kind = event.kind;
let zxid = event.zxid;
let time = format::time(event.time);
            says(Tone::Good, format!("Member {member} sent the event {kind} for zxid {zxid} at {time}."))
                .because(delivery(facts, member, connection, event))
                .advise(match event.time > connection.last_packet && arrival(facts, zxid).is_none() {
                    true => format!("{NOT_HEARD} {IN_THE_CLIENT}"),
                    false => IN_THE_CLIENT.to_owned(),
                })
        }
        EventVerdict::SentByInference(span) => {
            let later = || Evidence::inferred(None, "Later events were sent, and a client receives its events in order.");
            says(Tone::Good, format!("The event for zxid {zxid} was sent, as the session's watch and its later traffic show."))
                .because([span.evidence(), arrival(facts, zxid).unwrap_or_else(later)])
                .advise(IN_THE_CLIENT)
        }
        EventVerdict::Withheld(record) => {
            warns("The event was withheld, because the ACL did not let the client read the znode.".to_owned())
                .because(record.map(|(member, time)| Evidence::recorded(time, format!("Member {member} withheld the event."))))
                .advise("Have the client log in before it sets watches, or grant it READ. A one-shot watch still counts as fired.")
        }
        EventVerdict::Waiting(span, reason) => {
            let why = match reason {
                WaitReason::Disconnected => "the client is disconnected, and gets it when it returns",
                WaitReason::MemberFailed => "its member has failed, and the client gets it from the next one",
                WaitReason::NoRequestYet => "the client has reconnected, and gets it with its first request",
                WaitReason::Queued => "it is queued, because the client reads slowly or its member lags",
            };
            warns(format!("The event for zxid {zxid} is pending: {why}.")).because(describe_timeline(timeline)).because([span.evidence()])
        }
        EventVerdict::SessionEnded(span) => {
            let end = timeline.end().map(|(at, end)| (if end.is_expiry { "expired" } else { "was closed" }, format::time(at.time)));
            let (how, time) = end.unwrap_or_default();
            let when = if span.is_some() { "before its client reconnected to receive the event" } else { "before the change" };
            warns(format!("No event was sent: the session {how} at {time}, {when}."))
                .because(describe_timeline(timeline).into_iter().chain(span.map(WatchSpan::evidence)))
                .advise(format!("Watches end with their session. `corral explain session {}` says why it ended.", timeline.id))
        }
        EventVerdict::Unheard(since) => {
            warns(format!("The session expired: its client was last heard from at {}, so the event has probably not reached it.", format::time(since)))
                .because(describe_timeline(timeline))
                .advise(format!("A socket accepts events even while the network is down. `corral explain session {}` says more.", timeline.id))
        }
        EventVerdict::OpenedLater(at) => warns(format!("The session was opened after the change at zxid {zxid}."))
            .because([Evidence::recorded(at.time, format!("The session was opened at zxid {}.", at.zxid))])
            .advise(TOO_LATE),
        EventVerdict::WatchTooLate(span) => {
            warns(format!("The watch was set only after the change at zxid {zxid}.")).because([span.evidence()]).advise(TOO_LATE)
        }
        EventVerdict::WatchUsedUp { span, fired, again } => {
            let since = again.map_or("never set again".to_owned(), |next| format!("set again only at zxid {}", next.set_at));
            warns(format!("No event was due for zxid {zxid}: the watch had fired by zxid {fired}, and was {since}."))
                .because([span].into_iter().chain(again).map(WatchSpan::evidence).chain(denial(facts, fired)))
                .advise("A one-shot watch fires once. Set it again with the read that follows each event, or use `addWatch`.")
        }
        EventVerdict::WatchRemoved(span) => {
            let removed = span.removal.as_ref().map_or(zxid, |removal| removal.zxid);
            warns(format!("No event was due for zxid {zxid}: the watch was removed at zxid {removed}."))
                .because(span.removal_evidence())
                .advise(REMOVED)
        }
        EventVerdict::WatchGivenUp(span) => {
            warns(format!("The event for zxid {zxid} was dropped: the client did not list the watch when it reconnected."))
                .because([span.evidence()].into_iter().chain(span.removal_evidence()))
                .advise(REMOVED)
        }
        EventVerdict::WrongWatch(span) => {
            let event = changes.first().map(|last| last.event.to_string()).unwrap_or_default();
            wrong_watch(verdict, span, &format!("{event} at {path}"))
        }
        EventVerdict::DeeperThanWatch(span, change) => {
            wrong_watch(verdict, span, &format!("{} at {}", change.kind.event(), change.path))
        }
        EventVerdict::OnlyDeeperChange(change) => {
            says(Tone::Neutral, format!("Only {} has changed, at zxid {}. Ask about that path.", change.path, change.zxid))
        }
        EventVerdict::NoWatch => {
            with_causes_of_no_watch(facts, warns(format!("No event was due: the session had set no watch at {path}.")))
        }
        EventVerdict::NothingChanged => {
            let until = facts.history.until.map(|zxid| format!(" up to zxid {zxid}")).unwrap_or_default();
            says(Tone::Neutral, format!("No event was due{until}: neither {path} nor its list of children has ever changed."))
                .advise(format!("setACL and failed writes send no event. {CHROOT}"))
        }
        EventVerdict::PossiblyLost => {
            says(Tone::Bad, "Corral may have lost the event: a limit was reached before the client reconnected.".to_owned())
                .because(describe_timeline(timeline))
                .advise("Have the client read its znodes again. docs/develop/guarantees.md has the limits.")
        }
        EventVerdict::Unknown(doubt) => describe_doubt(facts, zxid, doubt),
    }
}

/// Describes an unknown verdict: what is missing, and what is known nevertheless.
fn describe_doubt(facts: &Facts<'_>, zxid: Zxid, doubt: Doubt<'_>) -> Conclusion {
    let timeline = &facts.timeline;
    let PathHistory { path, since, stat, changes, deeper, .. } = facts.history;
    let deeper = deeper.as_ref().filter(|change| change.zxid > zxid).map(|change| {
        let text = format!(
            "Below it, {} changed at zxid {}. Only a recursive watch at {path} reports that.",
            change.path, change.zxid
        );
        Evidence::recorded(None, text)
    });
    let watches = facts.spans.iter().rev().take(3).map(WatchSpan::evidence).chain(deeper);

    match doubt {
        Doubt::CurrentState => Conclusion::old_state(),
        Doubt::Arrival if !timeline.is_current => Conclusion::old_state(),
        Doubt::Arrival => {
            let fate = if timeline.end().is_some() { "expired" } else { "ended" };
            let lack = format!(
                "a member sent the event, but the session {fate}, and no record shows that its client was still there"
            );
            Conclusion::unknown(lack).because(describe_timeline(timeline))
        }
        Doubt::Session => Conclusion::unknown(format_args!(
            "session {} does not exist, and no member remembers its end",
            timeline.id
        )),
        Doubt::History if stat.is_none() && changes.is_empty() && facts.history.until.is_none() => {
            let lack = format!(
                "{path} does not exist, and has not changed since zxid {since}, where the history begins"
            );
            Conclusion::unknown(lack)
                .because(watches)
                .advise(format!("`corral explain znode PATH` may know of a deletion. {CHROOT}"))
        }
        Doubt::History => Conclusion::unknown(format_args!(
            "that depends on changes before zxid {since}, where the history begins"
        ))
        .because(watches),
        Doubt::Watches { was_nothing_sent } => {
            let known = match was_nothing_sent {
                true => format!("no event was sent for zxid {zxid}"),
                false => format!("no watch for the change at zxid {zxid} is known"),
            };
            let begin = timeline
                .watches_since
                .map(|start| Evidence::recorded(start.time, "No earlier watch is recorded."));
            let found = Conclusion::unknown(format_args!(
                "{known}, but the records do not have all watches that the session had"
            ));
            with_causes_of_no_watch(facts, found.because(watches.chain(begin)))
                .advise("A one-shot watch may also have been used up by an earlier change.")
        }
        Doubt::NewestWatches(fired) => {
            let found = Conclusion::unknown(format_args!(
                "no watch for the change at zxid {zxid} is known, but the session left or lost a member about \
                 then, whose newest watches may not have been replicated"
            ));
            let found = found.because(describe_timeline(timeline).into_iter().chain(watches));
            let Some(fired) = fired else { return with_causes_of_no_watch(facts, found) };
            found.because(denial(facts, fired)).advise(format!(
                "Its last known watch had fired by zxid {fired}. No event was due unless the client set it again."
            ))
        }
        Doubt::LateWatch(span) => Conclusion::unknown(
            "the watch was replicated only after the session had moved, so its client may never have had it",
        )
        .because(describe_timeline(timeline).into_iter().chain([span.evidence()])),
        Doubt::Connection(span) if span.removal.is_none() && awaits_reconnect(facts, zxid) => {
            let lack =
                format!("the event for zxid {zxid} was due, but its member is gone or has no record of it");
            Conclusion::unknown(lack)
                .because(describe_timeline(timeline).into_iter().chain([span.evidence()]))
                .advise("Unless the client has the event already, it gets it when it reconnects.")
        }
        Doubt::Connection(span) => Conclusion::unknown(
            "the session had a watch there, but the records of its connection are gone or unavailable",
        )
        .because(
            describe_timeline(timeline).into_iter().chain([span.evidence()]).chain(span.removal_evidence()),
        ),
    }
}

/// Whether a due event that may not have arrived will be delivered at the client's next reconnect.
fn awaits_reconnect(facts: &Facts<'_>, zxid: Zxid) -> bool {
    facts.timeline.live.as_ref().is_some_and(|live| live.attachment == facts.attachment_at(zxid))
        && confirmation(facts, zxid).is_none()
        && !facts.history.at(zxid).any(|change| change.is_restricted)
}

/// Evidence that an ACL has kept the event of an earlier change from the client.
fn denial(facts: &Facts<'_>, zxid: Zxid) -> Option<Evidence> {
    let (member, time) = withholding(facts, zxid)?;
    Some(Evidence::recorded(
        time,
        format!("Member {member} withheld the event for zxid {zxid}, because of the ACL."),
    ))
}

/// Adds the usual reasons why a session has no watch.
fn with_causes_of_no_watch(facts: &Facts<'_>, mut conclusion: Conclusion) -> Conclusion {
    if let Some((member, notice)) =
        facts.timeline.notices.iter().find(|(_, notice)| notice.kind == NoticeKind::WatchRejected)
    {
        let text = format!("Member {member} began to reject the session's watches for lack of memory.");
        conclusion = conclusion.because([Evidence::recorded(notice.time, text)]).advise(
            "Raise `corral.memoryMaxMiB`, and restart the application, so that it sets its watches again.",
        );
    }

    conclusion
        .advise(format!("`getData` and `getChildren` set no watch if they fail. {CHROOT}"))
        .advise("A member that dies loses the watches of its last milliseconds, unless the client lists them when it reconnects.")
}

fn wrong_watch(verdict: &EventVerdict<'_>, span: &WatchSpan, event: &str) -> Conclusion {
    let reports = match span.kind {
        WatchKind::Data | WatchKind::Exist => "the creation, the data and the deletion of that znode",
        WatchKind::Child => "the deletion of that znode, and created or deleted children as children-changed",
        WatchKind::Persistent => "the changes of that znode and of its list of children",
        WatchKind::Recursive => "each changed znode at its own path, and no children-changed",
    };

    let kind = watch_name(span.kind);
    let path = &span.path;
    let text =
        format!("The event \"{event}\" was not due: the {kind} watch at {path} reports only {reports}.");
    Conclusion::new(verdict.name(), Tone::Warning, text)
        .because([span.evidence()])
        .advise("A recursive watch (`addWatch`) reports all changes of a subtree.")
}

/// Evidence of how an event was sent, and whether it has arrived.
fn delivery(
    facts: &Facts<'_>,
    member: MemberId,
    connection: &ConnectionRecord,
    event: &SentEvent,
) -> Vec<Evidence> {
    let how = if event.is_missed { "after a reconnect" } else { "live" };
    let sent =
        Evidence::recorded(event.time, format!("Member {member} sent it to {}, {how}.", connection.peer));

    // When the client closes its session, the connection shuts down cleanly.
    let was_closed = facts
        .timeline
        .end()
        .is_some_and(|(_, end)| !end.is_expiry && end.attachment == connection.attachment);
    let broken = connection.end.as_ref().filter(|_| !was_closed).map(|end| {
        Evidence::recorded(
            end.time,
            format!("That connection ended ({}), so the event may not have arrived.", end.reason),
        )
    });

    [sent].into_iter().chain(arrival(facts, event.zxid).or(broken)).collect()
}

/// Evidence that the client has received all events up to a zxid.
fn arrival(facts: &Facts<'_>, zxid: Zxid) -> Option<Evidence> {
    Some(match confirmation(facts, zxid)? {
        (seen, Some(time)) => Evidence::recorded(
            time,
            format!(
                "The client had seen zxid {seen} when it reconnected, so it had received the events before."
            ),
        ),
        (received, None) => {
            Evidence::inferred(None, format!("The client has received all events up to zxid {received}."))
        }
    })
}
