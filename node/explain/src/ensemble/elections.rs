//! Answers `corral explain elections`, which lists leader changes and member starts.
//!
//! Each member keeps such events in its archive. This file merges the lists of all members, newest
//! first. The parameter `after` is the cursor of a page: the time at which the previous page ended.
use std::cmp::Reverse;
use std::collections::BTreeSet;

use machine::Millis;
use node_core::context::ServerContext;
use node_telemetry::recorder::archive::Record;
use node_telemetry::recorder::series::{HandOver, MemberEvent, MemberEventKind};
use proto::MemberId;

use crate::answer::{Answer, Cell, Conclusion, Link, Tone, format};
use crate::inquiry::Inquiry;
use crate::parameters::{Parameters, Rejection};
use crate::question::Question;

/// The default page size.
const ROWS: usize = 30;

/// Members switch to the new leader within this many milliseconds of a planned leadership transfer.
const HAND_OVER_MS: u64 = 500;

/// Answers `corral explain elections`.
pub(crate) fn elections(inquiry: &mut Inquiry<'_>, parameters: &Parameters) -> Result<Answer, Rejection> {
    let limit = if parameters.get("limit").is_some() { parameters.limit()? } else { ROWS };
    let before = parameters.number("after", 0..=Millis::MAX)?.unwrap_or(Millis::MAX);

    let answers = inquiry.gather::<Vec<MemberEvent>>(&Question::Elections { before, count: limit + 1 });
    let mut events: Vec<_> =
        answers.iter().flat_map(|(id, events)| events.iter().map(move |event| (*id, event))).collect();

    keep_one_election_per_term(&mut events);
    drop_planned_leader_losses(&mut events);
    events.sort_by_key(|(_, event)| Reverse(event.time));

    let mut answer = Answer::new("Elections", &["explain", "elections"]);
    let is_first_page = parameters.get("after").is_none();
    if is_first_page {
        answer.conclusion = Some(describe_leader(inquiry, &events));
    }

    if events.len() > limit {
        let (_, last) = events[limit - 1];
        // Keep all events with the same time on one page, because the next page starts before that
        // time.
        events.retain(|(_, event)| event.time >= last.time);
        answer.next = Some(Link::to("explain/elections").with("after", last.time));
    }

    let rows = events.into_iter().map(|(id, event)| {
        vec![Cell::Time(event.time), Cell::count(id.get()), Cell::Text(describe_event(id, event.kind))]
    });
    answer.add_table("member_events", &["time", "member", "event"], rows.collect());
    Ok(answer)
}

/// Keeps the winner's event of each term, or else that of the first member to follow it.
fn keep_one_election_per_term(events: &mut Vec<(MemberId, &MemberEvent)>) {
    let is_follower = |id, kind| matches!(kind, MemberEventKind::Leader { leader, .. } if leader != id);
    events.sort_by_key(|(id, event)| (is_follower(*id, event.kind), event.time));

    let mut seen_terms = BTreeSet::new();
    events.retain(|(_, event)| match event.kind {
        MemberEventKind::Leader { term, .. } => seen_terms.insert(term),
        _ => true,
    });
}

/// Losing the leader is expected during a planned transfer, so it is not listed.
fn drop_planned_leader_losses(events: &mut Vec<(MemberId, &MemberEvent)>) {
    let transfers = events.iter().filter(|(_, event)| matches!(event.kind, MemberEventKind::HandsOver(_)));
    let transfer_times: Vec<Millis> = transfers.map(|(_, event)| event.time).collect();

    events.retain(|(_, event)| {
        let is_near_transfer = transfer_times.iter().any(|time| time.abs_diff(event.time) <= HAND_OVER_MS);
        let is_planned_loss = event.kind == MemberEventKind::LeaderLost && is_near_transfer;
        !is_planned_loss
    });
}

/// Says who leads, and since when if `events` has that election.
fn describe_leader(inquiry: &Inquiry<'_>, events: &[(MemberId, &MemberEvent)]) -> Conclusion {
    let status = inquiry.context.consensus.status().borrow().clone();
    let leader = match status.leader {
        Some(leader) if inquiry.is_current => leader,
        _ => return Conclusion::old_state(),
    };

    let won = MemberEventKind::Leader { leader, term: status.term };
    let elected = events.iter().rfind(|(id, event)| *id == leader && event.kind == won);
    let since = elected.map(|(_, event)| format!(", since {}", format::time(event.time))).unwrap_or_default();
    Conclusion::new("listed", Tone::Neutral, format!("Member {leader} leads in term {}{since}.", status.term))
}

/// The events of this member that concern elections, newest first.
pub(crate) fn own_elections(context: &ServerContext, before: Millis, count: usize) -> Vec<MemberEvent> {
    context.recorder.archive.search(count, |record| {
        let Record::Member(event) = record else { return None };
        let is_wanted = matches!(
            event.kind,
            MemberEventKind::Leader { .. }
                | MemberEventKind::Started
                | MemberEventKind::HandsOver(_)
                | MemberEventKind::LeaderLost
                | MemberEventKind::Stalled { .. }
        );
        (is_wanted && event.time < before).then_some(*event)
    })
}

/// Describes an event as a phrase without a subject, such as "lost its leader".
pub(super) fn describe_event(member: MemberId, kind: MemberEventKind) -> String {
    match kind {
        MemberEventKind::Started => "started".to_owned(),
        MemberEventKind::Leader { leader, term } if leader == member => {
            format!("became the leader of term {term}")
        }
        MemberEventKind::Leader { leader, term } => {
            format!("started following member {leader} in term {term}")
        }
        MemberEventKind::HandsOver(HandOver::Asked) => {
            "transferred leadership at an operator's request".to_owned()
        }
        MemberEventKind::HandsOver(HandOver::Drained) => {
            "transferred leadership, because it was drained".to_owned()
        }
        MemberEventKind::HandsOver(HandOver::Stopped) => "stepped down, because it was stopped".to_owned(),
        MemberEventKind::LeaderLost => "lost its leader".to_owned(),
        MemberEventKind::SnapshotInstalled => "received a snapshot".to_owned(),
        MemberEventKind::SlowSync { millis } => {
            format!("took {} to fsync the log", format::millis(millis))
        }
        MemberEventKind::SlowApply { millis } => {
            format!("took {} to apply committed entries", format::millis(millis))
        }
        MemberEventKind::Stalled { millis } => format!("was paused for at least {}", format::millis(millis)),
        MemberEventKind::PeerSilent { member } => {
            format!("got no answer from member {member} when its sessions expired")
        }
        MemberEventKind::DiskLow => "ran low on disk space".to_owned(),
        MemberEventKind::RejectsWrites => "began to reject writes".to_owned(),
    }
}
