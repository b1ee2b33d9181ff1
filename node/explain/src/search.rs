//! Implements the console's search for a znode, session, transaction, client address or user.
use std::collections::{BTreeMap, BTreeSet};

use machine::{ChangeKind, Machine, Session};
use proto::limits::PAGE_ROWS;
use proto::path::ancestors;
use proto::{ZnodePath, Zxid};

use crate::access::readable_stat;
use crate::answer::{Answer, Block, Cell, Conclusion, Table, Tone, format};
use crate::history::search_history;
use crate::inquiry::Inquiry;
use crate::parameters::{Parameters, client_address, session_id};
use crate::question::EndFilter;
use crate::{session, tree};

const ADVICE: &str = "Search for a path, a session id, a zxid such as `0x1a2b`, or for part of a znode's \
                      name, of a user or of a client address.";

/// Answers the route `search`. A name may look like an address or an id, so the answer lists the
/// matches of every kind.
pub(super) fn search(inquiry: &mut Inquiry<'_>, typed: &str) -> Answer {
    let mut answer = Answer { is_costly: true, ..Answer::new("Search", &[]) };
    let text = typed.trim();
    if !text.is_empty() {
        answer.add_table("znodes", &["path", "children", "data_bytes", "mtime"], znodes(inquiry, typed));
        answer.add_table("deleted_znodes", &["path", "zxid"], deleted_znodes(inquiry, text));
        add_sessions(inquiry, &mut answer, text);
        answer.add_table("addresses", &["address", "sessions"], addresses(inquiry, text));

        let zxid = session_id(text).ok().map(|number| Zxid::from_wire(number.to_wire().max(0)));
        if let Some(zxid) = zxid.filter(|zxid| *zxid <= inquiry.read(Machine::last_zxid)) {
            answer.blocks.extend(tree::transaction(inquiry, zxid).blocks);
        }
    }

    let mut found = Vec::new();
    answer.blocks.retain(|block| match block {
        Block::Table(Table { name, rows, .. }) if !rows.is_empty() => {
            let noun = if *name == "addresses" { "address" } else { name.trim_end_matches('s') };
            found.push(format::counted(rows.len(), &noun.replace('_', " ")));
            true
        }
        _ => false,
    });

    let scope = if inquiry.is_partial { "the search went" } else { "you may read" };
    answer.conclusion = Some(if found.is_empty() {
        Conclusion::new("no_match", Tone::Neutral, format!("Nothing matches \"{text}\", as far as {scope}."))
            .advise(ADVICE)
    } else {
        Conclusion::new("found", Tone::Neutral, format!("\"{text}\" matches {}.", found.join(", ")))
    });
    answer
}

/// The znodes whose names contain the text. One with exactly this path comes first.
fn znodes(inquiry: &mut Inquiry<'_>, typed: &str) -> Vec<Vec<Cell>> {
    let row =
        |path: &ZnodePath, stat| [vec![Cell::Path(path.to_string())], tree::summary(stat).into()].concat();
    let exact = Parameters::of(&[("path", typed)]).path().ok();
    let stat =
        exact.as_ref().and_then(|path| inquiry.read(|machine| readable_stat(machine, inquiry.viewer, path)));
    let exact = exact.filter(|_| stat.is_some());
    let mut rows = Vec::from_iter(exact.iter().map(|path| row(path, stat)));

    let is_match = name_matcher(typed.trim());
    tree::walk(inquiry, &ZnodePath::root(), |path, stat| {
        rows.extend((is_match(path) && exact.as_ref() != Some(path)).then(|| row(path, stat)));
        rows.len() < PAGE_ROWS
    });
    rows
}

/// The matching znodes that the history has seen deleted, below an ancestor that the viewer may
/// read.
fn deleted_znodes(inquiry: &mut Inquiry<'_>, text: &str) -> Vec<Vec<Cell>> {
    let is_match = name_matcher(text);
    let mut found = BTreeMap::new();
    search_history(inquiry, "/", None, |change| {
        let is_visible = |machine: &Machine| {
            let nearest = ancestors(&change.path).find(|up| machine.contains(up)).unwrap_or("/");
            !machine.contains(&change.path) && readable_stat(machine, inquiry.viewer, nearest).is_some()
        };
        if change.kind == ChangeKind::Deleted && is_match(&change.path) && inquiry.read(is_visible) {
            found.entry(change.path).or_insert(change.zxid);
        }
        found.len() < PAGE_ROWS
    });
    inquiry.is_partial |= found.len() == PAGE_ROWS;
    found.into_iter().map(|(path, zxid)| vec![Cell::Path(path.to_string()), Cell::Zxid(zxid)]).collect()
}

/// Adds the live sessions with this id, address or user, and the ended ones with this id, address
/// or ephemeral znode.
fn add_sessions(inquiry: &mut Inquiry<'_>, answer: &mut Answer, text: &str) {
    let (id, address) = (session_id(text).ok(), client_address(text).ok());
    let is_named = |live: &Session| Some(live.id) == id || Some(&*live.address) == address.as_deref();

    let of_user = session::OpenConnections::gather(inquiry, Vec::new(), Some(text));
    let mut live = inquiry.read(|machine| {
        let found = machine.sessions().filter(|live| is_named(live) || of_user.of_session(live.id).is_some());
        Vec::from_iter(found.map(|live| live.id))
    });
    let socket = text.parse::<std::net::SocketAddr>().ok();
    if let Some(socket) = socket {
        let open = session::OpenConnections::gather(inquiry, live.clone(), None);
        live.retain(|id| open.of_session(*id).is_some_and(|record| record.peer.port() == socket.port()));
    }
    inquiry.note_cut(PAGE_ROWS, live.len(), "live sessions");
    live.sort_unstable();
    session::add_live_table(inquiry, answer, &live[..live.len().min(PAGE_ROWS)]);

    let spellings = BTreeSet::from([
        Some(text.to_owned()),
        id.map(|id| id.to_string()),
        address.filter(|_| socket.is_none()),
    ]);
    let filter = EndFilter { count: PAGE_ROWS + 1, ..EndFilter::default() };
    let ends = spellings
        .into_iter()
        .flatten()
        .flat_map(|text| session::ended::gather(inquiry, &EndFilter { text: Some(text), ..filter.clone() }));
    let ends = filter.newest(ends.collect());
    inquiry.is_partial |= ends.len() > PAGE_ROWS;
    session::add_ended_table(inquiry, answer, "ended_sessions", &ends[..ends.len().min(PAGE_ROWS)]);
}

/// Matches the end of a path, in any case. The whole path would also match each descendant.
fn name_matcher(text: &str) -> impl Fn(&str) -> bool + use<> {
    let wanted = text.trim_matches('/').to_lowercase();
    let names = wanted.split('/').count();
    move |path| !wanted.is_empty() && last_names(path, names).to_lowercase().contains(&wanted)
}

/// The last `count` components of a path.
fn last_names(path: &str, count: usize) -> &str {
    path.rmatch_indices('/').nth(count - 1).map_or(path, |(slash, _)| &path[slash + 1..])
}

fn addresses(inquiry: &mut Inquiry<'_>, text: &str) -> Vec<Vec<Cell>> {
    let wanted = text.to_lowercase();
    let mut sessions = BTreeMap::<_, usize>::new();
    let matching: Vec<_> = inquiry.read(|machine| {
        machine
            .sessions()
            .filter(|session| session.address.contains(&wanted))
            .map(|session| session.address.clone())
            .collect()
    });

    for address in matching {
        *sessions.entry(address.to_string()).or_default() += 1;
    }

    inquiry.is_partial |= sessions.len() > PAGE_ROWS;
    let row = |(address, count)| vec![Cell::Address(address), Cell::count(count)];
    sessions.into_iter().take(PAGE_ROWS).map(row).collect()
}
