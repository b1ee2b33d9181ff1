//! Answers `corral explain elections`, which lists leader changes and member starts.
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

    // Keep one event per term: the winner's, or else that of the first member to follow it.
    let is_follower = |id, kind| matches!(kind, MemberEventKind::Leader { leader, .. } if leader != id);
    events.sort_by_key(|(id, event)| (is_follower(*id, event.kind), event.time));
    let mut terms = BTreeSet::new();
    events.retain(
        |(_, event)| !matches!(event.kind, MemberEventKind::Leader { term, .. } if !terms.insert(term)),
    );

    // Losing the leader is expected during a planned transfer, so it is not listed.
    let transfers = Vec::from_iter(
        events
            .iter()
            .filter(|(_, event)| matches!(event.kind, MemberEventKind::HandsOver(_)))
            .map(|(_, event)| event.time),
    );
    events.retain(|(_, event)| {
        event.kind != MemberEventKind::LeaderLost
            || transfers.iter().all(|at| at.abs_diff(event.time) > HAND_OVER_MS)
    });
    events.sort_by_key(|(_, event)| Reverse(event.time));

    let mut answer = Answer::new("Elections", &["explain", "elections"]);
    let status = inquiry.context.consensus.status().borrow().clone();

    answer.conclusion = parameters.get("after").is_none().then(|| {
        let Some(leader) = status.leader.filter(|_| inquiry.is_current) else {
            return Conclusion::old_state();
        };
        let elected = events.iter().rfind(|(id, event)| {
            *id == leader && event.kind == MemberEventKind::Leader { leader, term: status.term }
        });
        let since =
            elected.map(|(_, event)| format!(", since {}", format::time(event.time))).unwrap_or_default();
        Conclusion::new(
            "listed",
            Tone::Neutral,
            format!("Member {leader} leads in term {}{since}.", status.term),
        )
    });

    if let Some(&(_, last)) = events.get(limit - 1).filter(|_| events.len() > limit) {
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
