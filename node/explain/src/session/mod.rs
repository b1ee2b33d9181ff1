//! Shows sessions, and explains why a session ended.
//!
//! [`timeline`] merges what all members know about one session, [`verdict`] judges it, and
//! [`wording`] turns the verdict into text. [`stale`] finds clients that have not set their watches
//! again after an expiry.

pub(super) mod ended;
mod list;
mod stale;
pub(super) mod timeline;
pub(super) mod verdict;
mod wording;

pub(super) use list::{OpenConnections, add_ended_table, add_live_table, list};
use machine::{ChangeKind, Millis};
use node_telemetry::recorder::Moment;
use node_telemetry::recorder::connections::{SentEvent, path_hash};
use node_telemetry::recorder::sessions::{KnownWatch, SessionEnd};
use proto::limits::{PAGE_ROWS, PAGE_ROWS_MAX};
use proto::{EventKind, SessionId};
pub(super) use stale::{STALE_CLIENT_ADVICE, find_stale_clients, stale_clients, still_stale, successors};
pub(super) use timeline::{Timeline, report_sessions};
pub(super) use wording::describe_timeline;

use crate::answer::{Answer, Block, Cell, Evidence, Link, format, watch_name};
use crate::history::search_history;
use crate::inquiry::Inquiry;
use crate::question::EndFilter;

/// Sessions that end within this many milliseconds of each other probably share a cause.
const SAME_TIME: Millis = 10_000;

/// Answers `corral explain session`.
pub(super) fn explain(inquiry: &mut Inquiry<'_>, id: SessionId) -> Answer {
    let timeline = Timeline::gather(inquiry, id);
    let mut answer = Answer::new(format!("Session {id}"), &["explain", "session", &id.to_string()]);
    let mut conclusion =
        wording::describe(&timeline, &verdict::judge(&timeline)).because(describe_timeline(&timeline));

    let (watches, ephemerals, totals) = match timeline.end() {
        Some((at, end)) => {
            if end.is_expiry {
                conclusion = conclusion
                    .because(other_expiries(inquiry, at, end))
                    .because(successors(inquiry, at, end, None));
            }
            (end.first_watches.clone(), end.first_ephemerals.clone(), [end.watches, end.ephemerals])
        }
        None => inquiry.read(|machine| {
            let watches = machine
                .watches_of(id, None)
                .take(PAGE_ROWS)
                .map(|(path, watch)| KnownWatch::new(path, watch));
            let ephemerals = machine.ephemerals_of(id).take(PAGE_ROWS).cloned();
            (watches.collect(), ephemerals.collect(), list::item_counts(machine, id))
        }),
    };
    inquiry.note_cut(watches.len(), totals[0], "watches");
    inquiry.note_cut(ephemerals.len(), totals[1], "ephemeral znodes");
    let last_attachment =
        timeline.live.as_ref().map(|live| live.attachment).or(timeline.end().map(|(_, end)| end.attachment));
    inquiry.note_cut(
        timeline.attaches().count(),
        last_attachment.map_or(0, |last| last.get() as usize),
        "connections",
    );
    answer.conclusion = Some(conclusion);

    if inquiry.viewer.is_writer && timeline.live.is_some() {
        answer.blocks.push(Block::Links(vec![(
            "End this session…".to_owned(),
            Link::to("preview/end").with("session", id),
        )]));
    }

    add_watches(&mut answer, id, &watches);

    let rows = ephemerals.iter().map(|path| vec![Cell::Path(path.to_string())]);
    let name = if timeline.live.is_some() { "ephemerals" } else { "deleted_ephemerals" };
    answer.add_table(name, &["path"], rows.collect());

    add_last_events(inquiry, &mut answer, &timeline);
    answer
}

/// Adds a table of watches, each with a link to the explanation of its events.
fn add_watches(answer: &mut Answer, id: SessionId, watches: &[KnownWatch]) {
    let rows = watches.iter().map(|KnownWatch { path, kind, set_at, fired }| {
        let question = Cell::Link(
            "explain".to_owned(),
            Link::to("explain/event").with("path", path).with("session", id),
        );
        vec![
            Cell::Path(path.to_string()),
            Cell::text(watch_name(*kind)),
            Cell::Zxid(*set_at),
            fired.map(Cell::Zxid).into(),
            question,
        ]
    });
    answer.add_table("watches", &["path", "kind", "set_at", "fired_at", ""], rows.collect());
}

/// Adds a table of the last ten watch events of the session, newest first.
fn add_last_events(inquiry: &Inquiry<'_>, answer: &mut Answer, timeline: &Timeline) {
    let events =
        timeline.connections.iter().rev().flat_map(|(member, connection)| {
            connection.events.iter().rev().map(move |event| (member, event))
        });
    let rows = events.take(10).map(|(member, event)| {
        let path = path_of(inquiry, event).map(Cell::Path).into();
        let how = Cell::text(if event.is_missed { "after a reconnect" } else { "live" });
        vec![
            Cell::Time(event.time),
            Cell::Zxid(event.zxid),
            Cell::text(event.kind),
            path,
            Cell::count(member.get()),
            how,
        ]
    });
    answer.add_table("last_events", &["time", "zxid", "kind", "path", "member", "sent"], rows.collect());
}

/// Counts the other sessions that expired at about the same time.
fn other_expiries(inquiry: &mut Inquiry<'_>, at: Moment, end: &SessionEnd) -> Option<Evidence> {
    let times = Some(at.time - SAME_TIME..=at.time + SAME_TIME);
    let filter = EndFilter { times, only_expiries: true, count: PAGE_ROWS_MAX, ..EndFilter::default() };
    let found = ended::gather(inquiry, &filter);
    let near: Vec<_> =
        found.iter().filter(|event| event.at.zxid != at.zxid).filter_map(|event| event.end()).collect();

    let of_address = near.iter().filter(|other| other.address == end.address).count();
    let of_member = near.iter().filter(|other| other.member == end.member).count();

    let others = format::counted(near.len(), "other session");
    let text = format!(
        "At least {others} expired within 10 s of it: \
         {of_address} of its address, and {of_member} of its member."
    );
    (!near.is_empty()).then(|| Evidence::recorded(None, text))
}

/// Recovers the path of a sent event from its hash, by searching the changes of its transaction.
fn path_of(inquiry: &Inquiry<'_>, event: &SentEvent) -> Option<String> {
    let mut found = None;
    search_history(inquiry, "/", Some(event.zxid), |change| {
        let is_of_parent = event.kind == EventKind::ChildrenChanged && change.kind != ChangeKind::DataChanged;
        let path = if is_of_parent { change.path.parent() } else { Some(change.path.as_str()) };
        found = path
            .filter(|path| change.zxid == event.zxid && path_hash(path) == event.path_hash)
            .map(str::to_owned);
        found.is_none() && change.zxid == event.zxid
    });
    found
}
