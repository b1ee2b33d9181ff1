//! Answers `corral explain event`: why a client did or did not get a watch event.
//!
//! The question is always about one path and one transaction: was this session sent an event that
//! names this path? Creating a child therefore counts as a change at the parent's path.
//!
//! [`facts`] finds the changes, and [`watches`] reconstructs the watches that the session had at
//! the time. [`proofs`] checks that no watch is missing from the records, [`rules`] reaches a
//! verdict, and [`wording`] turns it into text. If the question names a client [`address`], each
//! session from that address is judged. [`expiry`] decides whether a client whose session has
//! expired was still there to receive the event.

mod address;
mod expiry;
pub(super) mod facts;
mod proofs;
pub(super) mod rules;
mod watches;
mod wording;

pub(super) use address::recent_watchers;
use facts::{Facts, PathChange, PathHistory};
use machine::{Machine, Millis};
use node_core::context::ServerContext;
use proto::{EventKind, ZnodePath, Zxid};
use rules::EventVerdict;

use super::answer::{Answer, Block, Cell, Conclusion, Evidence, Form, Link};
use super::inspect::Question;
use super::parameters::client_address;
use super::session::{Timeline, successors};
use super::tree::{KnownAuthors, describe_author};
use super::{Inquiry, Parameters, Rejection, session_id};

/// The number of transactions in the table of recent changes.
const RECENT_CHANGES: usize = 8;

/// Answers `corral explain event`. Without a path or a client, the answer is only the form.
pub(super) fn explain(inquiry: &mut Inquiry<'_>, parameters: &Parameters) -> Result<Answer, Rejection> {
    let mut answer = Answer {
        controls: vec![Block::Form(question_form(parameters))],
        ..Answer::new("Why did this client not get an event?", &[])
    };

    let (Some(_), Some(client)) = (parameters.get("path"), parameters.get("session")) else {
        answer.blocks.push(other_questions());
        return Ok(answer);
    };

    let path = parameters.path()?;
    let until = last_zxid(inquiry, parameters)?;
    let ids = match session_id(client) {
        Ok(id) => vec![id],
        Err(_) => address::sessions_of(inquiry, &client_address(client)?, &path),
    };

    let (history, authors) = find_changes(inquiry, &path, until);

    // Judge each session, and choose the one to explain.
    let mut all = Vec::new();
    for id in ids {
        let timeline = Timeline::gather(inquiry, id, Some(&path));
        all.push(Facts::new(inquiry, &history, timeline));
    }
    let judged: Vec<_> = all.iter().map(|facts| (facts, rules::judge(facts))).collect();
    let Some((facts, verdict)) = judged.get(address::choose(&judged)) else {
        return Err(Rejection::not_found(format!(
            "No session of {client} is known. `corral sessions` lists the addresses."
        )));
    };

    let id = facts.timeline.id;
    answer.command = ["explain", "event", &path, "--session", &id.to_string()].map(str::to_owned).into();
    answer.command.extend(until.into_iter().flat_map(|zxid| ["--zxid".to_owned(), zxid.to_string()]));
    let mut conclusion = conclude(inquiry, facts, verdict, &authors);

    let names_an_address = session_id(client).is_err();
    if names_an_address {
        let watchers = judged.iter().filter(|(facts, _)| !facts.spans.is_empty()).count();
        if watchers > 1 {
            conclusion.text +=
                &format!(" That is session {id}; the address has others that watched the path.");
        }
        add_sessions(&mut answer, &judged, facts);
    }
    answer.conclusion = Some(conclusion);
    add_recent_changes(&mut answer, facts);
    Ok(answer)
}

/// The form that asks the question, filled in with the present parameters.
fn question_form(parameters: &Parameters) -> Form {
    let labels = [
        ("path", "Path"),
        ("session", "Session id or client address"),
        ("zxid", "Zxid (default: the last change)"),
        ("time", "or time (UTC)"),
    ];
    let fields =
        labels.map(|(name, label)| (name, label, parameters.get(name).unwrap_or_default().to_owned())).into();
    Form { method: "GET", target: Link::to("explain/event"), fields, button: "Explain".to_owned() }
}

/// Finds the changes at a path, and asks all members when and by whom the latest ones were made.
fn find_changes(
    inquiry: &mut Inquiry<'_>,
    path: &ZnodePath,
    until: Option<Zxid>,
) -> (PathHistory, KnownAuthors) {
    let mut history = PathHistory::find(inquiry, path, until);

    // If no change is known, a member may still remember that the znode was deleted.
    let zxids = recent(&history).map(|change| change.zxid).collect();
    let unknown_path = history.changes.is_empty().then(|| path.clone());
    let authors = KnownAuthors::gather(inquiry, zxids, unknown_path);
    if let Some(at) = authors.last_deletion() {
        history.add_deletion(at);
    }

    for change in &mut history.changes {
        change.time = authors.get(change.zxid).map(|transaction| transaction.at.time).or(change.time);
    }
    (history, authors)
}

/// Links to the pages for the other kinds of question.
fn other_questions() -> Block {
    let links = [
        ("Why did a session expire?", Link::to("sessions").with("expired", true)),
        ("Who holds a lock?", Link::to("locks")),
        (
            "Who changed or deleted a znode?",
            Link::to("explain/znode").with("path", "/").with("recursive", true),
        ),
        ("Why are writes slow?", Link::to("explain/writes")),
        ("Who has led?", Link::to("explain/elections")),
    ];
    Block::Links(links.map(|(text, link)| (text.to_owned(), link)).into())
}

/// Turns a verdict into a conclusion. Adds the change as evidence, and what the client did after an
/// expiry.
fn conclude(
    inquiry: &mut Inquiry<'_>,
    facts: &Facts<'_>,
    verdict: &EventVerdict<'_>,
    authors: &KnownAuthors,
) -> Conclusion {
    let path = &facts.history.path;
    let change = facts.history.changes.first().map(|PathChange { zxid, time, event, child, .. }| {
        let by = authors.get(*zxid).and_then(|transaction| transaction.author.as_ref()).map(describe_author);
        let (by, session) = by.map_or((String::new(), None), |(by, session)| (format!(" {by}"), session));
        let what = match (event, child) {
            (EventKind::ChildrenChanged, Some(child)) => format!("The child {child} was created or deleted"),
            (EventKind::ChildrenChanged, None) => format!("A child of {path} was created or deleted"),
            (EventKind::Created, _) => format!("{path} was created"),
            (EventKind::Deleted, _) => format!("{path} was deleted"),
            (EventKind::DataChanged, _) => format!("{path} was written"),
        };
        Evidence::recorded(*time, format!("{what} at zxid {zxid}{by}.")).about(session)
    });

    let has_lost_watch = matches!(verdict, EventVerdict::SessionEnded(_) | EventVerdict::Unheard(_))
        && !facts.spans.is_empty();
    let expiry = facts.timeline.end().filter(|(_, end)| end.is_expiry && has_lost_watch);
    let later = expiry.and_then(|(at, end)| successors(inquiry, at, end, Some(path)));
    wording::describe(facts, verdict).because(change.into_iter().chain(later))
}

/// Adds a table of the address's sessions, each with its verdict.
fn add_sessions(answer: &mut Answer, judged: &[(&Facts<'_>, EventVerdict<'_>)], explained: &Facts<'_>) {
    let rows = judged.iter().map(|(facts, verdict)| {
        let id = facts.timeline.id;
        let history = facts.history;
        let link = Link::to("explain/event").with("path", &history.path).with("session", id);
        let link = match history.until {
            Some(zxid) => link.with("zxid", zxid),
            None => link,
        };
        let yes_or_no = |is_so: bool| Cell::text(if is_so { "yes" } else { "no" });
        let port =
            facts.timeline.connections.last().map(|(_, connection)| Cell::text(connection.peer.port()));
        let watched = yes_or_no(!facts.spans.is_empty());
        let is_explained = yes_or_no(id == explained.timeline.id);
        vec![Cell::Link(id.to_string(), link), port.into(), Cell::text(verdict.name()), watched, is_explained]
    });
    let columns = ["session", "port", "verdict", "watched_the_path", "explained_here"];
    answer.add_table("sessions_of_the_address", &columns, rows.collect());
}

/// Adds a table of the latest changes at the path, each with its verdict for this session.
fn add_recent_changes(answer: &mut Answer, facts: &Facts<'_>) {
    let question =
        Link::to("explain/event").with("path", &facts.history.path).with("session", facts.timeline.id);
    let exists = facts.timeline.live.is_some() || facts.timeline.end().is_some();
    let rows = recent(facts.history).map(|change| {
        let verdict = if exists { rules::judge_change(facts, change).name() } else { "unknown" };
        let verdict = Cell::Link(verdict.to_owned(), question.clone().with("zxid", change.zxid));
        vec![change.time.map(Cell::Time).into(), Cell::Zxid(change.zxid), Cell::text(change.event), verdict]
    });
    answer.add_table("recent_changes", &["time", "zxid", "event", "verdict"], rows.collect());
}

/// One change from each of the most recent transactions.
fn recent(history: &PathHistory) -> impl Iterator<Item = &PathChange> {
    history.changes.chunk_by(|a, b| a.zxid == b.zxid).take(RECENT_CHANGES).map(|changes| &changes[0])
}

/// The last transaction that the parameter `zxid` or `time` includes.
fn last_zxid(inquiry: &mut Inquiry<'_>, parameters: &Parameters) -> Result<Option<Zxid>, Rejection> {
    let Some(text) = parameters.get("time") else {
        let last = inquiry.read(Machine::last_zxid);
        return match parameters.zxid("zxid")? {
            Some(zxid) if zxid > last => {
                Err(Rejection::not_found(format!("There is no zxid {zxid} yet: this member is at {last}.")))
            }
            zxid => Ok(zxid),
        };
    };

    let time = humantime::parse_rfc3339_weak(text.trim_end_matches(" UTC"))
        .ok()
        .and_then(|time| time.duration_since(std::time::UNIX_EPOCH).ok());
    let time =
        time.ok_or_else(|| Rejection::invalid("`time` must be in UTC, such as 2026-03-01 09:14:02."))?;

    // A time without a fraction covers that whole second.
    let time = time.as_millis() as Millis + if time.subsec_millis() == 0 { 999 } else { 0 };

    let known = inquiry.gather::<Option<Zxid>>(&Question::ZxidAt(time)).into_values().flatten().max();
    let zxid =
        known.ok_or_else(|| Rejection::not_found("No member has times that early. Name a zxid instead."))?;
    Ok(Some(zxid.min(inquiry.read(Machine::last_zxid))))
}

/// The last transaction up to a time; `None` if this member's records begin later.
pub(super) fn zxid_at(context: &ServerContext, time: Millis) -> Option<Zxid> {
    let last = context.consensus.read(Machine::last_zxid);
    let records = context.recorder.applied_records();
    let records_begin = records.complete_after(records.authors.cut_at())?;
    if time < records_begin.time {
        return None;
    }

    Some(records.authors.first_after(time).map_or(last, |next| Zxid::new(next.zxid.get() - 1)))
}
