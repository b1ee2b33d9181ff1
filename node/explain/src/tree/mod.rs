//! Shows znodes: their content, their watchers, who changed them, and who holds them as a lock.
//!
//! Data, children and ACLs are read with the identities of the *viewer*, the user who asks. So ACLs
//! apply as for a client.
//!
//! [`znode`] builds the page of one znode, from its [`data`], its [`children`], its stat, its
//! watchers and its [`changes`]. [`last_change`] and [`mod@locks`] answer `corral explain`,
//! [`growth`] finds warnings for `corral status`, and [`mod@outline`] builds the console's sidebar.

mod changes;
mod children;
mod data;
pub(super) mod growth;
pub(super) mod last_change;
pub(super) mod locks;
mod outline;
mod walk;

pub(super) use changes::transaction;
use children::add_children;
pub(super) use last_change::explain_znode;
pub(super) use locks::{explain_lock, locks, next_holders, stuck_locks};
use node_telemetry::recorder::sessions::KnownWatch;
pub(super) use outline::outline;
use proto::limits::ITEMS_PER_LOCK_MAX;
use proto::request::Read;
use proto::{Code, Reply, SessionId, Stat, ZnodePath, Zxid};
pub(super) use walk::{summary, walk};

use crate::access::{acl_text, not_readable, require_readable};
use crate::answer::{Answer, Block, Cell, Conclusion, Link, Tone, format, watch_name};
use crate::event::{self, current_watches};
use crate::inquiry::Inquiry;
use crate::parameters::{Parameters, Rejection, session_id};

/// The number of watchers and of changes shown on a znode's page.
const SUMMARY_ROWS: &str = "10";

/// Answers the route `znode`.
pub(super) fn znode(
    inquiry: &mut Inquiry<'_>,
    path: &ZnodePath,
    parameters: &Parameters,
) -> Result<Answer, Rejection> {
    let mut answer = Answer::about(path, &["get", path]);
    let mut links = Vec::new();

    let identities = inquiry.viewer.as_identities();
    let read = |read: Read| inquiry.read(|machine| machine.read(&read, SessionId::NONE, identities));
    let text = || path.as_str().into();
    let (data, stat) = match read(Read::GetData { path: text(), watch: false }) {
        Ok(Reply::Data(data, stat)) => (data, stat),
        Err(Code::NoAuth) => {
            let Rejection { status, text, .. } = not_readable(path);
            return Err(Rejection::login_needed(
                status,
                format!("{text} `corral explain znode PATH` still says who changed it."),
            ));
        }
        _ => {
            links.push(("Search for this name".to_owned(), Link::to("search").with("q", path.name())));
            return Ok(Answer {
                controls: vec![Block::Links(links)],
                ..explain_znode(inquiry, path, parameters)?
            });
        }
    };

    let to = |route: &str| Link::to(route).with("path", path);
    links.extend([
        ("Who changed it?".to_owned(), to("explain/znode")),
        ("Who missed the change?".to_owned(), to("explain/event")),
        ("Who holds it?".to_owned(), to("explain/lock")),
        ("Changes below".to_owned(), to("changes").with("recursive", true)),
        ("Size of the subtree".to_owned(), to("usage")),
    ]);
    let may_delete = inquiry.viewer.is_writer && path.parent().is_some();
    links.extend(may_delete.then(|| ("Delete…".to_owned(), to("preview/deletion"))));
    answer.controls.push(Block::Links(links));

    let data = data.as_deref().unwrap_or_default();
    let target = inquiry.viewer.is_writer.then(|| change_of(path, &stat));
    answer.blocks.extend(data::panel(data, &to("znode"), target, parameters)?.map(Block::Panel));
    if stat.num_children > 0 || (inquiry.viewer.is_writer && stat.ephemeral_owner == 0) {
        add_children(inquiry, &mut answer, path, parameters, "znode")?;
    }

    answer.blocks.push(stat_block(inquiry, path, &stat, data.len()));

    // The first few watchers and changes, with links to the full lists.
    let few = Parameters::of(&[("limit", SUMMARY_ROWS)]);
    for (name, route) in [("watchers", "explain/event"), ("changes", "changes")] {
        let mut part = if name == "watchers" {
            event::overview(inquiry, path, &few)?
        } else {
            part(inquiry, name, path, &few)?
        };
        if part.next.is_some() {
            part.mark_excerpts();
        }
        answer.is_costly |= part.is_costly;
        answer.blocks.extend(part.blocks);
        answer.blocks.extend(part.next.map(|_| Block::Links(vec![(format!("All {name}"), to(route))])));
    }
    Ok(answer)
}

/// The target of a form that changes this znode, and no later one at its path.
pub(super) fn change_of(path: &ZnodePath, stat: &Stat) -> Link {
    Link::to("znode").with("path", path).with("version", stat.version).with("czxid", stat.czxid)
}

/// The fields of a znode's stat, with its ACL and the usage of its quota.
fn stat_block(inquiry: &Inquiry<'_>, path: &ZnodePath, stat: &Stat, data_bytes: usize) -> Block {
    let quota = inquiry.read(|machine| machine.quotas().find(|quota| quota.path == **path));
    let quota =
        quota.map(|quota| Cell::Text(format!("counts {} znodes and {} bytes", quota.count, quota.bytes)));
    let owner = Some(SessionId::from_wire(stat.ephemeral_owner)).filter(|owner| *owner != SessionId::NONE);
    let zxid = |zxid| Cell::Zxid(Zxid::from_wire(zxid));
    let fields = vec![
        ("data_size_bytes", Cell::Bytes(data_bytes as u64)),
        ("children", Cell::count(stat.num_children)),
        ("version", Cell::count(stat.version)),
        ("cversion", Cell::count(stat.cversion)),
        ("aversion", Cell::count(stat.aversion)),
        ("ctime", Cell::Time(stat.ctime)),
        ("mtime", Cell::Time(stat.mtime)),
        ("czxid", zxid(stat.czxid)),
        ("mzxid", zxid(stat.mzxid)),
        ("pzxid", zxid(stat.pzxid)),
        ("ephemeral_owner", owner.map(Cell::Session).into()),
        ("acl", Cell::text(acl_text(inquiry, path))),
        ("quota", quota.into()),
    ];
    Block::Fields { name: "stat", fields }
}

/// Answers the routes `children`, `usage`, `watchers` and `changes`.
pub(super) fn part(
    inquiry: &mut Inquiry<'_>,
    route: &str,
    path: &ZnodePath,
    parameters: &Parameters,
) -> Result<Answer, Rejection> {
    let mut answer = Answer::about(path, &[]);
    answer
        .controls
        .push(Block::Links(vec![("Show the znode".to_owned(), Link::to("znode").with("path", path))]));

    match route {
        "children" => add_children(inquiry, &mut answer, path, parameters, route)?,
        "usage" => {
            answer.conclusion = Some(usage(inquiry, path)?);
            answer.is_costly = true;
        }
        "watchers" => add_watchers(inquiry, &mut answer, path, parameters)?,
        _ => changes::add_changes(inquiry, &mut answer, path, parameters)?,
    }
    Ok(answer)
}

/// Adds a table of watchers, each with a link to the explanation of its events at `path`.
pub(super) fn add_watcher_table(
    inquiry: &Inquiry<'_>,
    answer: &mut Answer,
    path: &ZnodePath,
    watchers: &[(SessionId, KnownWatch)],
) {
    let rows = watchers.iter().map(|(id, watch)| {
        let address =
            inquiry.read(|machine| machine.session(*id).map(|live| Cell::Address(live.address.to_string())));
        let question = Link::to("explain/event").with("path", path).with("session", id);
        let kind = Cell::text(watch_name(watch.kind));
        let at = Cell::Path(watch.path.to_string());
        vec![
            Cell::Session(*id),
            address.into(),
            kind,
            at,
            Cell::Zxid(watch.set_at),
            Cell::Link("explain".to_owned(), question),
        ]
    });

    answer.add_table("watchers", &["session", "address", "kind", "path", "set_at", ""], rows.collect());
}

fn add_watchers(
    inquiry: &Inquiry<'_>,
    answer: &mut Answer,
    path: &ZnodePath,
    parameters: &Parameters,
) -> Result<(), Rejection> {
    let after = parameters.get("after").map(session_id).transpose()?;
    let first = SessionId::from_wire(after.map_or(i64::MIN, |after| after.to_wire().saturating_add(1)));
    let limit = parameters.limit()?;

    // A page must not split the watches of one session, so read some extra. A session has only a
    // few watches between a znode and the root.
    let mut found =
        current_watches(inquiry, path, first, limit + ITEMS_PER_LOCK_MAX, |watch| watch.fired.is_none());
    if let Some(&(last, _)) = found.get(limit - 1)
        && found.last().is_some_and(|(id, _)| *id > last)
    {
        found.retain(|(id, _)| *id <= last);
        answer.next = Some(Link::to("watchers").with("path", path).with("after", last));
    }

    add_watcher_table(inquiry, answer, path, &found);
    Ok(())
}

/// Counts the readable znodes of a subtree, and their data.
fn usage(inquiry: &mut Inquiry<'_>, root: &ZnodePath) -> Result<Conclusion, Rejection> {
    require_readable(inquiry, root)?;
    if !inquiry.read(|machine| machine.contains(root)) {
        return Err(Rejection::not_found(format!("{root} does not exist.")));
    }

    let mut znodes = 1;
    let mut bytes = inquiry.read(|machine| machine.data_bytes_at(root));
    walk(inquiry, root, |_, stat| {
        znodes += 1;
        bytes += stat.unwrap_or_default().data_length as usize;
        true
    });

    let znodes = format::counted(znodes, "znode");
    let bytes = Cell::Bytes(bytes as u64);
    Ok(Conclusion::new(
        "measured",
        Tone::Neutral,
        format!("The subtree has {znodes} with {bytes} of data, as far as you may read it."),
    ))
}
