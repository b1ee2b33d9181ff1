//! Answers `corral explain event`: who got the event of a change, who did not, and why.
//!
//! The question is always about one path and one transaction: was a session sent an event for it?
//! Creating a child counts as a change at the parent's path.
//!
//! [`candidates`] finds the sessions that have watched the path. [`facts`] finds the changes, and
//! [`watches`] reconstructs the watches that a session had at the time. [`proofs`] checks that no
//! watch is missing from the records, [`rules`] reaches a verdict, and [`wording`] turns it into
//! text. [`expiry`] decides whether a client whose session has expired was still there to receive
//! the event.
//!
//! Each session is judged by the same rules, and [`watchers`] sorts the results. A question with
//! only a path gets all of them as a table. A question that names a session or a client address
//! gets the evidence for the first one.

mod candidates;
mod expiry;
pub(super) mod facts;
mod proofs;
pub(super) mod rules;
mod watchers;
mod watches;
mod wording;

pub(super) use candidates::current_watches;
use facts::{Facts, PathChange, PathHistory};
use machine::{Machine, Millis, WatchKind};
use node_core::context::ServerContext;
use node_telemetry::recorder::session_report::ReportRequest;
use node_telemetry::recorder::watchers::Candidates;
use proto::limits::{PAGE_ROWS, PAGE_ROWS_MAX, SESSIONS_PER_QUESTION_MAX, WATCHER_RECORDS_MAX};
use proto::{EventKind, SessionId, ZnodePath, Zxid};
use rules::EventVerdict;
use watchers::Watcher;
use watches::WatchSpan;

use crate::answer::{Answer, Block, Cell, Conclusion, Evidence, Form, Link, watch_name};
use crate::history::{KnownAuthors, describe_author};
use crate::inquiry::Inquiry;
use crate::parameters::{Parameters, Rejection, client_address, session_id};
use crate::question::{EndFilter, Question};
use crate::session::{Timeline, ended, successors};

/// The number of transactions in the table of recent changes.
const RECENT_CHANGES: usize = 8;

/// The default number of rows in the table of watchers, with which the answer fits a terminal.
const WATCHER_ROWS: usize = 10;

/// Answers `corral explain event`. Without a path, the answer is only the form.
pub(super) fn explain(inquiry: &mut Inquiry<'_>, parameters: &Parameters) -> Result<Answer, Rejection> {
    let answer = match (parameters.get("path"), parameters.get("session")) {
        (None, _) => Answer { blocks: vec![other_questions()], ..Answer::default() },
        (Some(_), None) => overview(inquiry, &parameters.path()?, parameters)?,
        (Some(_), Some(client)) => explain_client(inquiry, &parameters.path()?, client, parameters)?,
    };
    let controls = vec![Block::Form(question_form(parameters))];
    Ok(Answer { title: "Who missed this change?".to_owned(), controls, ..answer })
}

/// Lists everyone who watches a path or has recently done so, each with a verdict.
pub(super) fn overview(
    inquiry: &mut Inquiry<'_>,
    path: &ZnodePath,
    parameters: &Parameters,
) -> Result<Answer, Rejection> {
    let until = last_zxid(inquiry, parameters)?;
    let (history, authors) = find_changes(inquiry, path, until);
    let Candidates { watchers: ids, elsewhere } = candidates::gather(inquiry, path);
    let all = gather_facts(inquiry, &history, ids.into_iter().chain(elsewhere.keys().copied()).collect());
    let watchers = watchers::judge_all(&all, &elsewhere);

    let mut answer = new_answer(&history, &[]);
    answer.is_costly = watchers.len() > SESSIONS_PER_QUESTION_MAX;
    let conclusion =
        if inquiry.is_current { wording::summarize(&history, &watchers) } else { Conclusion::old_state() };
    answer.conclusion = Some(conclusion.because(change_evidence(inquiry, &history, &authors)));
    add_watchers(inquiry, &mut answer, "watchers", &watchers, parameters)?;
    Ok(answer)
}

/// Explains the verdict of a session. Of the sessions of a client address, it takes the one that
/// has fared worst.
fn explain_client(
    inquiry: &mut Inquiry<'_>,
    path: &ZnodePath,
    client: &str,
    parameters: &Parameters,
) -> Result<Answer, Rejection> {
    let until = last_zxid(inquiry, parameters)?;
    let (history, authors) = find_changes(inquiry, path, until);
    let is_operator = inquiry.viewer.is_operator;

    let (id, address) = match session_id(client) {
        Ok(id) => (Some(id), None),
        Err(_) => (None, Some(client_address(client)?)),
    };
    let Candidates { watchers: mut ids, elsewhere } = candidates::gather(inquiry, path);
    ids.extend(elsewhere.keys());
    // Only an administrator may ask about a session that has not watched the path.
    if is_operator {
        ids.extend(address.iter().flat_map(|address| sessions_of(inquiry, address)).chain(id));
    }
    ids.retain(|other| id.is_none_or(|id| id == *other));

    let mut all = gather_facts(inquiry, &history, ids.into_iter().collect());
    all.retain(|facts| address.is_none() || facts.timeline.address() == address.as_deref());
    let watchers = watchers::judge_all(&all, &elsewhere);
    let Some(first @ Watcher { facts, verdict, .. }) = watchers::of_one_client(&watchers) else {
        return Err(Rejection::not_found(format!("{client} is not known to have watched {path}.")));
    };

    let id = facts.timeline.id;
    let mut answer = new_answer(&history, &["--session", &id.to_string()]);
    let has_lost_watch =
        matches!(verdict, EventVerdict::SessionEnded(_) | EventVerdict::Unheard(_)) && facts.has_watched();
    let expiry = facts.timeline.end().filter(|(_, end)| end.is_expiry && has_lost_watch && is_operator);
    let later = expiry.and_then(|(at, end)| successors(inquiry, at, end, Some(path)));
    let mut conclusion =
        wording::describe(facts, verdict).because(change_evidence(inquiry, &history, &authors).chain(later));

    conclusion.text.extend(first.other_path.map(|_| format!(" {}", wording::row(first).1)));
    if address.is_some() {
        if watchers.iter().any(|other| other.facts.timeline.id != id && other.facts.has_watched()) {
            conclusion.text +=
                &format!(" That is session {id}; the address has others that watched the path.");
        }
        add_watchers(inquiry, &mut answer, "sessions_of_the_address", &watchers, parameters)?;
    }
    answer.conclusion = Some(conclusion);
    add_recent_changes(&mut answer, facts);
    Ok(answer)
}

/// An empty answer with the command that asks about this change.
fn new_answer(history: &PathHistory, options: &[&str]) -> Answer {
    let mut answer = Answer::new("", &[&["explain", "event", &history.path], options].concat());
    answer.command.extend(history.until.into_iter().flat_map(|zxid| ["--zxid".to_owned(), zxid.to_string()]));
    answer
}

/// The live sessions of an address, and those that have ended last.
fn sessions_of(inquiry: &mut Inquiry<'_>, address: &str) -> Vec<SessionId> {
    let filter = EndFilter { address: Some(address.to_owned()), count: PAGE_ROWS, ..EndFilter::default() };
    let ended = ended::gather(inquiry, &filter).into_iter().map(|event| event.session);
    inquiry.read(|machine| {
        let live = machine.sessions().filter(|session| *session.address == *address);
        live.map(|session| session.id).take(PAGE_ROWS_MAX).chain(ended).collect()
    })
}

/// Asks all members about these sessions. The more there are, the fewer records each one gets.
fn gather_facts<'a>(
    inquiry: &mut Inquiry<'_>,
    history: &'a PathHistory,
    sessions: Vec<SessionId>,
) -> Vec<Facts<'a>> {
    let records_max = (WATCHER_RECORDS_MAX / sessions.len().max(1)).clamp(3, PAGE_ROWS_MAX);
    let request = ReportRequest { sessions, path: Some(history.path.clone()), records_max };
    let all = Timeline::gather_all(inquiry, &request).into_iter().map(|timeline| {
        let mut facts = Facts::new(inquiry, history, timeline);
        // The viewer may have no permission on the ancestors, or on an earlier znode at the path.
        facts.spans.retain(|span| inquiry.viewer.is_operator || span.kind.covers(&span.path, &history.path));
        let is_earlier = |span: &WatchSpan| span.set_at < inquiry.hidden_until && span.kind.is_one_shot();
        let has_left = facts.timeline.end().is_some_and(|(at, _)| at.zxid <= inquiry.hidden_until);
        let is_hidden = has_left || (!facts.spans.is_empty() && facts.spans.iter().all(is_earlier));
        (!is_hidden).then_some(facts)
    });
    all.flatten().collect()
}

/// The form that asks the question, filled in with the present parameters.
fn question_form(parameters: &Parameters) -> Form {
    let labels = [
        ("path", "Path"),
        ("session", "Session id or client address (default: all)"),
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
    // The viewer may have no permission on the descendants.
    history.deeper.take_if(|_| !inquiry.viewer.is_operator);

    // If no change is known, a member may still remember that the znode was deleted.
    let zxids = recent(&history).map(|change| change.zxid).collect();
    let unknown_path = history.changes.is_empty().then(|| path.clone());
    let authors = KnownAuthors::gather(inquiry, zxids, unknown_path);
    if let Some(at) = authors.last_deletion() {
        history.add_deletion(at);
    }

    history.changes.retain(|change| change.zxid > inquiry.hidden_until);
    history.since = history.since.max(inquiry.hidden_until);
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

/// Evidence of the change that the question is about.
fn change_evidence(
    inquiry: &Inquiry<'_>,
    history: &PathHistory,
    authors: &KnownAuthors,
) -> std::option::IntoIter<Evidence> {
    let path = &history.path;
    let evidence = history.changes.first().map(|PathChange { zxid, time, event, child, is_restricted }| {
        // The viewer may have no permission on a child.
        let may_see_author = inquiry.viewer.is_operator
            || *event != EventKind::ChildrenChanged
            || (child.is_some() && !is_restricted);
        let author = authors.get(*zxid).and_then(|transaction| transaction.author.as_ref());
        let by = author.filter(|_| may_see_author).map(describe_author);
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
    evidence.into_iter()
}

/// Adds one page of the table of watchers. The parameter `after` is the number of rows to skip.
fn add_watchers(
    inquiry: &mut Inquiry<'_>,
    answer: &mut Answer,
    name: &'static str,
    watchers: &[Watcher<'_>],
    parameters: &Parameters,
) -> Result<(), Rejection> {
    let limit = if parameters.get("limit").is_some() { parameters.limit()? } else { WATCHER_ROWS };
    let skipped = parameters.number("after", 0..=i32::MAX.into())?.unwrap_or(0) as usize;
    let question =
        Link::to("explain/event").keeping(parameters, &["path", "session", "zxid", "time", "limit"]);
    answer.next = (watchers.len() > skipped + limit).then(|| question.clone().with("after", skipped + limit));

    let rows = watchers.iter().skip(skipped).take(limit).map(|watcher| {
        let Facts { history, timeline, .. } = watcher.facts;
        let (verdict, reason) = wording::row(watcher);
        let details = question.clone().with("path", watcher.other_path.unwrap_or(&history.path));
        let watch = watcher.facts.covering_spans().next_back().map(|span| match span.kind {
            WatchKind::Recursive if span.path != history.path => {
                Cell::Text(format!("recursive at {}", span.path))
            }
            kind => Cell::text(watch_name(kind)),
        });
        vec![
            Cell::Session(timeline.id),
            timeline.address().map(|address| Cell::Address(address.to_owned())).into(),
            timeline.connections.last().map(|(_, connection)| Cell::text(connection.peer.port())).into(),
            Cell::text(timeline.users()),
            watch.into(),
            Cell::State(verdict, wording::tone(watcher.delivery)),
            Cell::Text(reason),
            Cell::Link("explain".to_owned(), details.with("session", timeline.id)),
        ]
    });
    let rows: Vec<_> = rows.collect();
    inquiry.note_cut(rows.len(), watchers.len(), "sessions");
    answer.add_table(name, &["session", "address", "port", "user", "watch", "verdict", "reason", ""], rows);
    Ok(())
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
