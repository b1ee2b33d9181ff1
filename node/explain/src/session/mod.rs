//! Shows sessions, and says why one has ended.
//!
//! [`timeline`] joins what all members know about one session, [`verdict`] judges it, and
//! [`wording`] says it. [`stale`] finds clients that have not set their watches again after an
//! expiry.

mod ended;
mod list;
mod stale;
pub(super) mod timeline;
pub(super) mod verdict;
mod wording;

pub(super) use ended::EndFilter;
pub(super) use list::{OpenConnections, list};
use machine::{ChangeKind, Millis};
use node_telemetry::recorder::Moment;
use node_telemetry::recorder::connections::{SentEvent, path_hash};
use node_telemetry::recorder::sessions::{KnownWatch, SessionEnd};
use proto::limits::{PAGE_ROWS, PAGE_ROWS_MAX};
use proto::{EventKind, SessionId};
pub(super) use stale::{STALE_CLIENT_ADVICE, find_stale_clients, stale_clients, still_stale, successors};
pub(super) use timeline::{Timeline, occasion, testify};
pub(super) use wording::describe_timeline;

use super::Inquiry;
use super::answer::{Answer, Block, Cell, Evidence, Link, format, watch_name};
use super::tree::search_history;

/// Sessions that end within this many milliseconds of each other probably share a cause.
const SAME_TIME: Millis = 10_000;

/// Answers `corral explain session`.
pub(super) fn explain(ask: &mut Inquiry<'_>, id: SessionId) -> Answer {
    let timeline = Timeline::gather(ask, id, None);
    let mut answer = Answer::new(format!("Session {id}"), &["explain", "session", &id.to_string()]);
    let mut conclusion =
        wording::describe(&timeline, &verdict::judge(&timeline)).because(describe_timeline(&timeline));
    let (watches, ephemerals) = match timeline.end() {
        Some((at, end)) => {
            if end.is_expiry {
                conclusion =
                    conclusion.because(other_expiries(ask, at, end)).because(successors(ask, at, end, None));
            }
            (end.first_watches.clone(), end.first_ephemerals.clone())
        }
        None => ask.read(|machine| {
            let watches =
                machine.watches_of(id, None).take(PAGE_ROWS).map(|(path, it)| KnownWatch::new(path, it));
            (watches.collect(), Vec::from_iter(machine.ephemerals_of(id).take(PAGE_ROWS).cloned()))
        }),
    };
    ask.is_partial |= watches.len().max(ephemerals.len()) == PAGE_ROWS;
    answer.conclusion = Some(conclusion);
    if ask.viewer.is_writer && timeline.live.is_some() {
        answer.blocks.push(Block::Links(vec![(
            "End this session…".to_owned(),
            Link::to("preview/end").with("session", id),
        )]));
    }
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
    let rows = ephemerals.iter().map(|path| vec![Cell::Path(path.to_string())]);
    answer.add_table(
        if timeline.live.is_some() { "ephemerals" } else { "deleted_ephemerals" },
        &["path"],
        rows.collect(),
    );
    let events = timeline
        .connections
        .iter()
        .rev()
        .flat_map(|(member, it)| it.events.iter().rev().map(move |event| (member, event)));
    let rows = events.take(10).map(|(member, event)| {
        let path = path_of(ask, event).map(Cell::Path).into();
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
    answer
}

/// Counts the sessions that expired at about the same time as one.
fn other_expiries(ask: &mut Inquiry<'_>, at: Moment, end: &SessionEnd) -> Option<Evidence> {
    let times = Some(at.time - SAME_TIME..=at.time + SAME_TIME);
    let found =
        EndFilter { times, only_expiries: true, count: PAGE_ROWS_MAX, ..EndFilter::default() }.gather(ask);
    let near: Vec<_> = found.iter().filter(|it| it.at.zxid != at.zxid).filter_map(|it| it.end()).collect();
    let of_address = near.iter().filter(|other| other.address == end.address).count();
    let of_member = near.iter().filter(|other| other.member == end.member).count();
    let others = format::counted(near.len(), "other session");
    let text = format!(
        "At least {others} expired within 10 s of it: {of_address} of its address, and {of_member} of its member."
    );
    (!near.is_empty()).then(|| Evidence::recorded(None, text))
}

/// Finds the path of an event among the changes of its transaction.
fn path_of(ask: &Inquiry<'_>, event: &SentEvent) -> Option<String> {
    let mut found = None;
    search_history(ask, "/", Some(event.zxid), |change| {
        let is_of_parent = event.kind == EventKind::ChildrenChanged && change.kind != ChangeKind::DataChanged;
        let path = if is_of_parent { change.path.parent() } else { Some(change.path.as_str()) };
        found = path
            .filter(|path| change.zxid == event.zxid && path_hash(path) == event.path_hash)
            .map(str::to_owned);
        found.is_none() && change.zxid == event.zxid
    });
    found
}
