//! Turns the verdict about an event into a sentence, evidence and advice.
//!
//! [`describe`] has one arm for each [`EventVerdict`]. Each builds a [`Conclusion`] from a
//! sentence, adds evidence with `because`, and adds advice with `advise`. An event was *due* if an
//! active watch matched the change. A *span* is the lifetime of one watch.
use machine::WatchKind;
use node_telemetry::recorder::connections::{ConnectionRecord, SentEvent, WatchListing, path_hash};
use proto::{Attachment, MemberId, Zxid};

use super::facts::{Facts, PathHistory};
use super::rules::{Doubt, EventVerdict, WaitReason, confirmation, recorded_verdict, withholding};
use super::watchers::{Delivery, Watcher};
use super::watches::WatchSpan;
use crate::answer::{Conclusion, Evidence, Tone, format, watch_name};
use crate::session::describe_timeline;

// Advice that several verdicts share.
const IN_THE_CLIENT: &str = "If the application did not see it, look for a blocked event thread, for a callback that \
                             throws, or for a watcher that was removed only in the client.";
const SET_AGAIN: &str = "kazoo drops its callbacks when a connection breaks. Read the znode and set the watch again \
                         after each reconnect, as its `DataWatch` does.";
const NOT_HEARD: &str =
    "The client has sent nothing since. If that lasts beyond its next ping, it is paused or cut off.";
const TOO_LATE: &str = "A watch reports only later changes. The read that sets it shows all earlier ones.";
const REMOVED: &str =
    "A watch ends with `removeWatches`, or when the client does not list it after a reconnect.";
const CHROOT: &str = "If the client has a chroot, add it to the path.";

/// Says how many watchers have missed the last change of a path. They must be sorted.
pub(super) fn summarize(history: &PathHistory, watchers: &[Watcher<'_>]) -> Conclusion {
    let path = &history.path;
    let count = |delivery| watchers.iter().filter(|watcher| watcher.delivery == delivery).count();
    let parts = [
        (Delivery::Missed, "missed it"),
        (Delivery::Unknown, "may have missed it"),
        (Delivery::Expired, "had expired before it"),
        (Delivery::OtherPath, "watched a similar path"),
        (Delivery::Sent, "got the event"),
        (Delivery::Unaffected, "needed no event or read the znode later"),
    ];
    let parts = parts.into_iter().filter(|(delivery, _)| count(*delivery) > 0);
    let parts = Vec::from_iter(
        parts.map(|(delivery, what)| format!("{} {what}", format::counted(count(delivery), "session"))),
    );

    let worst = watchers.first().map_or(Delivery::Unaffected, |first| first.delivery);
    let conclusion = match history.changes.first() {
        None if history.since == Zxid::ZERO => {
            Conclusion::new("nothing_changed", Tone::Neutral, never_changed(history))
        }
        None => Conclusion::unknown(format_args!(
            "the history has no such change of {path}, and begins at zxid {}",
            history.since
        )),
        Some(change) => {
            let parts = if parts.is_empty() { "no watcher is known".to_owned() } else { parts.join(", ") };
            Conclusion::new(
                worst.name(),
                tone(worst),
                format!("The change of {path} at zxid {}: {parts}.", change.zxid),
            )
        }
    };
    conclusion.because(later_change_below(history)).advise("For the evidence about one session, ask again with its id (`--session ID`).").advise(
        "A client that is not listed set no watch here, or its records are gone. The server cannot see chroots or callbacks.",
    )
}

/// The keyword and the reason in a watcher's row.
pub(super) fn row(watcher: &Watcher<'_>) -> (&'static str, String) {
    match watcher.other_path {
        Some(path) => (
            watcher.delivery.name(),
            format!("It asked to watch {path} instead. The server cannot tell whether its chroot is wrong."),
        ),
        None => (watcher.verdict.name(), describe(watcher.facts, &watcher.verdict).text),
    }
}

/// The colour of a watcher's verdict.
pub(super) const fn tone(delivery: Delivery) -> Tone {
    match delivery {
        Delivery::Missed | Delivery::Expired => Tone::Warning,
        Delivery::Sent => Tone::Good,
        Delivery::Unknown | Delivery::OtherPath | Delivery::Unaffected => Tone::Neutral,
    }
}

/// The sentence, the evidence and the advice for the verdict about the last change.
pub(super) fn describe(facts: &Facts<'_>, verdict: &EventVerdict<'_>) -> Conclusion {
    let mut conclusion = describe_verdict(facts, verdict);
    let last_watch = facts.covering_spans().next_back();
    let failed = facts
        .timeline
        .failed_watch()
        .filter(|read| last_watch.is_none_or(|span| span.time.is_some_and(|time| time < read.time)));

    match (verdict, failed) {
        (EventVerdict::Sent(..) | EventVerdict::SentByInference(_), _) => {}
        (_, Some(read)) => {
            let error = if read.is_denied {
                "the ACL denied its read (NoAuth)"
            } else {
                "its read found no znode (NoNode)"
            };
            conclusion.text += &format!(" At {}, {error}, which sets no watch.", format::time(read.time));
        }
        (EventVerdict::WatchTooLate(_) | EventVerdict::OpenedLater(_), _) => {}
        _ if facts.has_read_since() => conclusion.text += " The client has read the znode since.",
        _ => {}
    }
    conclusion
}

fn describe_verdict(facts: &Facts<'_>, verdict: &EventVerdict<'_>) -> Conclusion {
    let timeline = &facts.timeline;
    let id = timeline.id;
    let PathHistory { path, changes, .. } = facts.history;
    let zxid = changes.first().map_or(Zxid::ZERO, |last| last.zxid);
    let conclusion = |tone, text: String| Conclusion::new(verdict.name(), tone, text);
    let warning = |text: String| conclusion(Tone::Warning, text);

    match *verdict {
        EventVerdict::Sent(member, connection, event) => {
            let kind = event.kind;
            let zxid = event.zxid;
            let time = format::time(event.time);
            let child = facts
                .history
                .at(zxid)
                .filter_map(|change| change.child.as_ref())
                .find(|child| path_hash(child) == event.path_hash);
            let subject = child.map_or_else(|| format!("zxid {zxid}"), ToString::to_string);
            let text = format!("Member {member} sent the event {kind} for {subject} at {time}.");

            let is_silent_since = event.time > connection.last_packet && arrival(facts, zxid).is_none();
            let advice = if is_silent_since {
                format!("{NOT_HEARD} {IN_THE_CLIENT}")
            } else {
                IN_THE_CLIENT.to_owned()
            };
            conclusion(Tone::Good, text).because(delivery(facts, member, connection, event)).advise(advice)
        }
        EventVerdict::Discarded(member, connection, event) => {
            let text =
                format!("{}, so its library has probably discarded the event.", without_listing(connection));
            warning(text)
                .because(describe_timeline(timeline))
                .because(delivery(facts, member, connection, event).into_iter().take(1))
                .advise(SET_AGAIN)
        }
        EventVerdict::SentByInference(span) => {
            let text = format!(
                "The event for zxid {zxid} was sent, as the session's watch and its later traffic show."
            );
            let in_order = "Later events were sent, and a client receives its events in order.";
            let traffic = arrival(facts, zxid).unwrap_or_else(|| Evidence::inferred(None, in_order));
            conclusion(Tone::Good, text).because([span.evidence(), traffic]).advise(IN_THE_CLIENT)
        }
        EventVerdict::Withheld(member, time) => {
            let text = "The event was withheld, because the ACL did not let the client read the znode.";
            let evidence = [Evidence::recorded(time, format!("Member {member} withheld the event."))];
            let advice = "Have the client log in before it sets watches, \
                          or grant it READ. A one-shot watch still counts as fired.";
            warning(text.to_owned()).because(evidence).advise(advice)
        }
        EventVerdict::Waiting(span, reason) => {
            let why = match reason {
                WaitReason::Disconnected => "the client is disconnected, and is sent it when it returns",
                WaitReason::MemberFailed => "its member has failed, and the client gets it from the next one",
                WaitReason::NoRequestYet => {
                    "the client has reconnected, but has listed no watch and sent no first request"
                }
                WaitReason::Queued => "it is queued, because the client reads slowly or its member lags",
            };
            let text = format!("The event for zxid {zxid} is pending: {why}.");
            warning(text)
                .because(describe_timeline(timeline))
                .because([span.evidence()])
                .advise("Ask again later.")
        }
        EventVerdict::SessionEnded(span) => {
            let (how, time) = match timeline.end() {
                Some((at, end)) if end.is_expiry => ("expired", format::time(at.time)),
                Some((at, _)) => ("was closed", format::time(at.time)),
                None => ("", String::new()),
            };
            let when = match span {
                Some(_) => "before its client reconnected to receive the event",
                None => "before the change",
            };

            let text = format!("No event was sent: the session {how} at {time}, {when}.");
            let evidence = describe_timeline(timeline).into_iter().chain(span.map(WatchSpan::evidence));
            let advice =
                format!("Watches end with their session. `corral explain session {id}` says why it ended.");
            warning(text).because(evidence).advise(advice)
        }
        EventVerdict::Unheard(since) => {
            let time = format::time(since);
            let text = format!(
                "The session expired: its client was last heard from at {time}, \
                 so the event has probably not reached it."
            );
            let advice = format!(
                "A socket accepts events even while the network is down. \
                 `corral explain session {id}` says more."
            );
            warning(text).because(describe_timeline(timeline)).advise(advice)
        }
        EventVerdict::OpenedLater(at) => {
            let text = format!("The session was opened after the change at zxid {zxid}.");
            let opening = Evidence::recorded(at.time, format!("The session was opened at zxid {}.", at.zxid));
            warning(text).because([opening]).advise(TOO_LATE)
        }
        EventVerdict::WatchTooLate(span) => {
            let text = format!("The watch was set only after the change at zxid {zxid}.");
            warning(text).because([span.evidence()]).advise(TOO_LATE)
        }
        EventVerdict::WatchUsedUp { span, fired, again } => {
            let since = match again {
                Some(next) => format!("set again only at zxid {}", next.set_at),
                None => "never set again".to_owned(),
            };
            let mut text =
                format!("No event was sent: the watch had fired by zxid {fired}, and was {since}.");
            match recorded_verdict(facts, fired) {
                Some(EventVerdict::Discarded(_, connection, _)) => {
                    text +=
                        &format!(" {}, and has probably discarded that event.", without_listing(connection));
                }
                Some(EventVerdict::Withheld(..)) => text += " The ACL had withheld that event.",
                _ => {}
            }
            let watches = [span].into_iter().chain(again).map(WatchSpan::evidence);
            let advice = "A one-shot watch fires once. Set it again with the \
                          read that follows each event, or use `addWatch`.";
            warning(text).because(watches.chain(denial(facts, fired))).advise(advice)
        }
        EventVerdict::WatchRemoved(span) | EventVerdict::WatchGivenUp(span) => {
            let (attachment, removed) =
                span.removal.as_ref().map_or((0, zxid), |removal| (removal.order.0, removal.zxid));
            let text = match timeline.connection(Attachment::new(attachment.into())) {
                Some((_, connection)) if connection.listing == WatchListing::Shortened(removed) => {
                    format!("{}, so its library has probably discarded it.", without_listing(connection))
                }
                _ => format!("No event was sent: the watch was removed at zxid {removed}."),
            };
            let evidence = [span.evidence()].into_iter().chain(span.removal_evidence());
            warning(text).because(describe_timeline(timeline)).because(evidence).advise(REMOVED)
        }
        EventVerdict::WrongWatch(span) => {
            let event = changes.first().map(|last| last.event.to_string()).unwrap_or_default();
            wrong_watch(verdict, span, &format!("{event} at {path}"))
        }
        EventVerdict::DeeperThanWatch(span, change) => {
            wrong_watch(verdict, span, &format!("{} at {}", change.kind.event(), change.path))
        }
        EventVerdict::OnlyDeeperChange(change) => {
            let text = format!(
                "Only descendants have changed, last {} at zxid {}. Ask about them.",
                change.path, change.zxid
            );
            conclusion(Tone::Neutral, text)
        }
        EventVerdict::NoWatch => {
            let text = format!("No event was sent: the session had set no watch at {path}.");
            with_causes_of_no_watch(warning(text))
        }
        EventVerdict::NothingChanged => {
            let text = never_changed(facts.history);
            let advice = format!("setACL and failed writes send no event. {CHROOT}");
            conclusion(Tone::Neutral, text).advise(advice)
        }
        EventVerdict::PossiblyLost => {
            let text = "Corral may have lost the event: a limit was reached before the client reconnected.";
            let advice = "Have the client read its znodes again. docs/develop/guarantees.md has the limits.";
            conclusion(Tone::Bad, text.to_owned()).because(describe_timeline(timeline)).advise(advice)
        }
        EventVerdict::Unknown(doubt) => describe_doubt(facts, zxid, doubt),
    }
}

/// Names the reconnect at which a client did not list a watch.
fn without_listing(connection: &ConnectionRecord) -> String {
    let time = connection.began.map(|time| format!(" at {}", format::time(time))).unwrap_or_default();
    format!("The client reconnected{time} without listing this watch")
}

fn never_changed(PathHistory { path, until, stat, .. }: &PathHistory) -> String {
    match (until, stat) {
        (Some(zxid), _) => format!("Neither {path} nor its list of children had changed up to zxid {zxid}."),
        (None, Some(_)) => format!("Neither {path} nor its list of children has ever changed."),
        (None, None) => format!("There is no znode {path}, now or in the records."),
    }
}

/// Evidence of a newer change deeper in the subtree, which the operator may have in mind.
fn later_change_below(PathHistory { changes, deeper, .. }: &PathHistory) -> Option<Evidence> {
    let change =
        deeper.as_ref().filter(|deeper| changes.first().is_none_or(|last| last.zxid < deeper.zxid))?;
    Some(Evidence::recorded(
        None,
        format!("Below it, {} changed at zxid {}. Ask about that path too.", change.path, change.zxid),
    ))
}

/// Describes an unknown verdict: what is missing, and what is known nevertheless.
fn describe_doubt(facts: &Facts<'_>, zxid: Zxid, doubt: Doubt<'_>) -> Conclusion {
    let timeline = &facts.timeline;
    let PathHistory { path, since, stat, changes, .. } = facts.history;
    let watch_evidence =
        facts.spans.iter().rev().take(3).map(WatchSpan::evidence).chain(later_change_below(facts.history));

    match doubt {
        Doubt::CurrentState => Conclusion::old_state(),
        Doubt::Arrival if !timeline.is_current => Conclusion::old_state(),
        Doubt::Arrival => {
            let fate = if timeline.end().is_some() { "expired" } else { "ended" };
            let reason = format!(
                "a member sent the event, but the session {fate}, \
                 and no record shows that its client was still there"
            );
            Conclusion::unknown(reason).because(describe_timeline(timeline))
        }
        Doubt::Unlisted(connection) => {
            let mut unknown = Conclusion::unknown("the event may have arrived over an earlier connection");
            unknown.text +=
                &format!(" {}, so it has probably discarded the next copy.", without_listing(connection));
            unknown.because(describe_timeline(timeline)).advise(SET_AGAIN)
        }
        Doubt::Session => Conclusion::unknown(format_args!(
            "session {} does not exist, and no member remembers its end",
            timeline.id
        )),
        Doubt::History if stat.is_none() && changes.is_empty() && facts.history.until.is_none() => {
            let reason = format!(
                "{path} does not exist, and has not changed since zxid {since}, where the history begins"
            );
            Conclusion::unknown(reason)
                .because(watch_evidence)
                .advise(format!("`corral explain znode PATH` may know of a deletion. {CHROOT}"))
        }
        Doubt::History => Conclusion::unknown(format_args!(
            "that depends on changes before zxid {since}, where the history begins"
        ))
        .because(watch_evidence),
        Doubt::Watches { was_nothing_sent } => {
            let known = match was_nothing_sent {
                true => format!("no event was sent for zxid {zxid}"),
                false => format!("no watch for the change at zxid {zxid} is known"),
            };
            let begin = timeline
                .watches_since
                .map(|start| Evidence::recorded(start.time, "No earlier watch is recorded."));
            let unknown = Conclusion::unknown(format_args!(
                "{known}, but the records do not have all watches that the session had"
            ));
            with_causes_of_no_watch(unknown.because(watch_evidence.chain(begin)))
                .advise("A one-shot watch may also have been used up by an earlier change.")
        }
        Doubt::NewestWatches(fired) => {
            let unknown = Conclusion::unknown(format_args!(
                "no watch for the change at zxid {zxid} is known, but the record of one of the \
                 session's connections is incomplete"
            ));
            let unknown = unknown.because(describe_timeline(timeline).into_iter().chain(watch_evidence));
            let Some(fired) = fired else { return with_causes_of_no_watch(unknown) };
            unknown.because(denial(facts, fired)).advise(format!(
                "Its last known watch had fired by zxid {fired}. \
                 No event was due unless the client set it again."
            ))
        }
        Doubt::LateWatch(span) => Conclusion::unknown(
            "the watch was replicated only after the session had moved, so its client may never have had it",
        )
        .because(describe_timeline(timeline).into_iter().chain([span.evidence()])),
        Doubt::Connection(span) if span.removal.is_none() && awaits_reconnect(facts, zxid) => {
            let reason =
                format!("the event for zxid {zxid} was due, but its member is gone or has no record of it");
            Conclusion::unknown(reason)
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
fn with_causes_of_no_watch(conclusion: Conclusion) -> Conclusion {
    let lost_with_member = "A member that dies loses the one-shot watches of its last milliseconds, \
                            unless the client lists them when it reconnects.";
    conclusion
        .advise(format!("`getData` and `getChildren` set no watch if they fail. {CHROOT}"))
        .advise(lost_with_member)
}

/// The conclusion for a watch whose kind does not report `event`.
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
