//! Lists who has led, and when members have started or lost their leader.
use std::cmp::Reverse;
use std::collections::BTreeSet;

use machine::Millis;
use node_core::context::ServerContext;
use node_telemetry::recorder::archive::Record;
use node_telemetry::recorder::series::{MemberEvent, MemberEventKind};

use super::describe_event;
use crate::answer::{Answer, Cell, Conclusion, Link, Tone, format};
use crate::inspect::Question;
use crate::{Inquiry, Parameters, Rejection};

/// Rows of a page, unless the question names a number.
const ROWS: usize = 30;

/// The members change their leader within this many milliseconds of a planned move.
const HAND_OVER_MS: u64 = 500;

/// Answers `corral explain elections`.
pub(crate) fn elections(ask: &mut Inquiry<'_>, given: &Parameters) -> Result<Answer, Rejection> {
    let limit = if given.get("limit").is_some() { given.limit()? } else { ROWS };
    let before = given.number("after", 0..=Millis::MAX)?.unwrap_or(Millis::MAX);
    let answers = ask.gather::<Vec<MemberEvent>>(&Question::Elections { before, count: limit + 1 });
    let mut events: Vec<_> =
        answers.iter().flat_map(|(id, events)| events.iter().map(move |it| (*id, it))).collect();
    // Each term gets one row: that of its winner, or else of the first member that has followed it.
    let is_follower = |id, kind| matches!(kind, MemberEventKind::Leader { leader, .. } if leader != id);
    events.sort_by_key(|(id, event)| (is_follower(*id, event.kind), event.time));
    let mut terms = BTreeSet::new();
    events.retain(
        |(_, event)| !matches!(event.kind, MemberEventKind::Leader { term, .. } if !terms.insert(term)),
    );
    let moves = Vec::from_iter(
        events
            .iter()
            .filter(|(_, it)| matches!(it.kind, MemberEventKind::HandsOver(_)))
            .map(|(_, it)| it.time),
    );
    events.retain(|(_, it)| {
        it.kind != MemberEventKind::LeaderLost || moves.iter().all(|at| at.abs_diff(it.time) > HAND_OVER_MS)
    });
    events.sort_by_key(|(_, event)| Reverse(event.time));

    let mut answer = Answer::new("Elections", &["explain", "elections"]);
    let status = ask.context.consensus.status().borrow().clone();
    answer.conclusion = given.get("after").is_none().then(|| {
        let Some(leader) = status.leader.filter(|_| ask.is_current) else { return Conclusion::old_state() };
        let elected = events.iter().rfind(|(id, it)| {
            *id == leader && it.kind == MemberEventKind::Leader { leader, term: status.term }
        });
        let since = elected.map(|(_, it)| format!(", since {}", format::time(it.time))).unwrap_or_default();
        Conclusion::new(
            "listed",
            Tone::Neutral,
            format!("Member {leader} leads in term {}{since}.", status.term),
        )
    });
    if let Some(&(_, last)) = events.get(limit - 1).filter(|_| events.len() > limit) {
        // The next page begins with an earlier time.
        events.retain(|(_, event)| event.time >= last.time);
        answer.next = Some(Link::to("explain/elections").with("after", last.time));
    }
    let rows = events.into_iter().map(|(id, event)| {
        vec![Cell::Time(event.time), Cell::count(id.get()), Cell::Text(describe_event(id, event.kind))]
    });
    answer.add_table("member_events", &["time", "member", "event"], rows.collect());
    Ok(answer)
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
