//! Implements the console's search for a znode, session, transaction, client address or user.
use std::collections::BTreeMap;

use machine::Machine;
use proto::limits::PAGE_ROWS;
use proto::{SessionId, ZnodePath, Zxid};

use crate::answer::{Answer, Block, Cell, Conclusion, Link, Table, Tone, format};
use crate::inquiry::Inquiry;
use crate::parameters::{Parameters, Rejection, client_address, session_id};
use crate::{session, tree};

/// The length of the shortest session id. A shorter number could also be part of a name.
const SESSION_ID_DIGITS_MIN: usize = 15;

const ADVICE: &str = "Search for a path, a session id, a zxid such as `0x1a2b`, or for part of a znode's \
                      name, of a user or of a client address.";

/// Answers the route `search`. An exact match leads to its own page. Otherwise the answer lists
/// everything that contains the text.
pub(super) fn search(inquiry: &mut Inquiry<'_>, text: &str) -> Result<Answer, Rejection> {
    let as_path = Parameters::of(&[("path", text)]);
    if let Ok(path) = as_path.path() {
        return tree::znode(inquiry, &path, &as_path);
    }
    if client_address(text).is_ok() {
        return session::list(inquiry, &Parameters::of(&[("address", text)]));
    }

    let number = session_id(text).ok();
    let zxid = number.and_then(|number| inquiry.read(|machine| past_zxid(machine, number)));
    let is_id = text.len() >= SESSION_ID_DIGITS_MIN || text.starts_with("0x") || text.starts_with("0X");
    match (number, zxid) {
        (_, Some(zxid)) if is_id => Ok(tree::transaction(inquiry, zxid)),
        (Some(id), _) if is_id => Ok(session::explain(inquiry, id)),
        _ => {
            let mut answer = matches(inquiry, text)?;
            let link = |zxid| (format!("Transaction {zxid}"), Link::to("search").with("q", zxid));
            answer.controls.extend(zxid.map(|zxid| Block::Links(vec![link(zxid)])));
            Ok(answer)
        }
    }
}

/// Interprets a number as a past zxid, unless it is the id of a live session.
fn past_zxid(machine: &Machine, number: SessionId) -> Option<Zxid> {
    let zxid = Zxid::from_wire(number.to_wire());
    (number.to_wire() > 0 && machine.session(number).is_none() && zxid <= machine.last_zxid()).then_some(zxid)
}

/// Lists the znodes, the sessions of users and the client addresses that contain the text.
fn matches(inquiry: &mut Inquiry<'_>, text: &str) -> Result<Answer, Rejection> {
    let mut answer = Answer { is_costly: true, ..Answer::new("Search", &[]) };
    let mut found = Vec::new();
    if !text.is_empty() {
        answer.add_table("znodes", &["path", "children", "data_bytes", "mtime"], znodes(inquiry, text));
        let of_users = session::list(inquiry, &Parameters::of(&[("user", text)]))?;
        inquiry.is_partial |= of_users.next.is_some();
        answer.blocks.extend(of_users.blocks);
        answer.add_table("addresses", &["address", "sessions"], addresses(inquiry, text));
    }

    answer.blocks.retain(|block| match block {
        Block::Table(Table { name, rows, .. }) if !rows.is_empty() => {
            let noun = if *name == "addresses" { "address" } else { name.trim_end_matches('s') };
            found.push(format::counted(rows.len(), noun));
            true
        }
        _ => false,
    });

    let scope = if inquiry.is_partial { "the search went" } else { "you may read" };
    answer.conclusion = Some(if found.is_empty() {
        Conclusion::new("no_match", Tone::Neutral, format!("Nothing matches \"{text}\", as far as {scope}."))
            .advise(ADVICE)
    } else {
        Conclusion::new("found", Tone::Neutral, format!("\"{text}\" matches {}.", found.join(" and ")))
    });
    Ok(answer)
}

fn znodes(inquiry: &mut Inquiry<'_>, text: &str) -> Vec<Vec<Cell>> {
    let wanted = text.trim_matches('/').to_lowercase();
    let mut rows = Vec::new();
    let names = wanted.split('/').count();

    tree::walk(inquiry, &ZnodePath::root(), |path, stat| {
        if !wanted.is_empty() && last_names(path, names).to_lowercase().contains(&wanted) {
            rows.push([vec![Cell::Path(path.to_string())], tree::summary(stat).into()].concat());
        }
        rows.len() < PAGE_ROWS
    });
    rows
}

/// The last `count` components of a path. Matching the whole path would also find every descendant
/// of a match.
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
