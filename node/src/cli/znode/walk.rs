//! Reads the znodes of a subtree from a server, many at a time.
//!
//! A walk is not a snapshot: it sees each znode as it is when read, and skips znodes that are
//! deleted in the meantime.
use std::cmp::Ordering;

use anyhow::{Result, ensure};
use bytes::Bytes;
use proto::jute::reply::{self, read_stat};
use proto::{Acl, Code, Op, Stat, Text};

use super::client::{Client, Reply};
use super::target::join;
use crate::cli::output::progress;
use crate::cli::reason::{Reason, rejection};

/// The number of znodes to request at once. Their data is in memory at the same time.
pub(super) const WINDOW_ZNODES: usize = 128;

/// Which parts of a znode to read, besides its stat and the names of its children.
#[derive(Clone, Copy, Default)]
pub(super) struct Parts {
    pub(super) data: bool,
    pub(super) acl: bool,
}

impl Parts {
    /// Both data and ACL.
    pub(super) const ALL: Self = Self { data: true, acl: true };
}

/// A znode as a client sees it. Parts that were not read are empty.
#[derive(Default)]
pub(super) struct RemoteZnode {
    pub(super) stat: Stat,
    pub(super) children: Vec<Text>,
    pub(super) data: Option<Bytes>,
    pub(super) acl: Vec<Acl>,
}

/// The znodes that a walk could not read because of their ACLs. Their subtrees were skipped.
#[must_use = "a walk must not omit znodes silently"]
#[derive(Default)]
pub(super) struct Unreadable(pub(super) Vec<String>);

impl Unreadable {
    /// Fails if any znode was unreadable. The error begins with `consequence`.
    pub(super) fn check(&self, consequence: &str) -> Result<()> {
        ensure!(
            self.0.is_empty(),
            Reason::NoAuth.with(format_args!(
                "{consequence}, because the ACL of {} hides it or its children; znodes affected: {}. \
                 Log in as a user that this ACL names",
                self.0[0],
                self.0.len()
            ))
        );
        Ok(())
    }
}

/// Calls `visit` for each znode down to `depth` levels below `root`, parents first.
pub(super) async fn walk(
    client: &mut Client,
    root: &str,
    depth: usize,
    parts: Parts,
    mut visit: impl FnMut(String, RemoteZnode),
) -> Result<Unreadable> {
    let mut pending = vec![(root.to_owned(), depth)];
    let mut unreadable = Unreadable::default();
    let progress = progress("reading znodes", None);

    while !pending.is_empty() {
        let (paths, depths): (Vec<_>, Vec<_>) =
            pending.drain(pending.len().saturating_sub(WINDOW_ZNODES)..).unzip();
        let znodes = read_znodes(client, &paths, parts).await?;
        progress.inc(paths.len() as u64);

        for ((path, depth), znode) in paths.into_iter().zip(depths).zip(znodes) {
            match znode {
                Ok(znode) => {
                    if depth > 0 {
                        pending
                            .extend(znode.children.iter().map(|name| (child_path(&path, name), depth - 1)));
                    }
                    visit(path, znode);
                }
                Err(code) if code == Code::NoNode.to_wire() && path != root => {}
                Err(code) if code == Code::NoAuth.to_wire() => unreadable.0.push(path),
                Err(code) => return Err(rejection(&path, code)),
            }
        }
    }

    unreadable.0.sort_unstable();
    Ok(unreadable)
}

/// Reads each znode, or returns the error code for it.
pub(super) async fn read_znodes(
    client: &mut Client,
    paths: &[String],
    parts: Parts,
) -> Result<Vec<Result<RemoteZnode, i32>>> {
    let requests = paths.iter().flat_map(|path| {
        let data = parts.data.then(|| Op::get_data(path, false));
        let acl = parts.acl.then(|| Op::get_acl(path));
        [Some(Op::get_children2(path, false)), data, acl].into_iter().flatten()
    });

    let replies = client.call_all(requests).await?;
    let replies_per_znode = 1 + usize::from(parts.data) + usize::from(parts.acl);
    replies.chunks(replies_per_znode).map(|replies| decode(replies, parts)).collect()
}

/// Decodes the replies for one znode. The outer error means that a reply is malformed, and the
/// inner one is the error code of the server.
fn decode(replies: &[Reply], parts: Parts) -> Result<Result<RemoteZnode, i32>> {
    let bodies = match replies.iter().cloned().collect::<Result<Vec<_>, _>>() {
        Ok(bodies) => bodies,
        Err(code) => return Ok(Err(code)),
    };

    // The stat was read before the data and the ACL, so its versions can guard a later write.
    let stat = read_stat(&bodies[0])?;
    let children = reply::read_children(bodies[0].clone())?;
    let data = if parts.data { reply::read_data(bodies[1].clone())?.0 } else { None };
    let acl = if parts.acl { reply::read_acl(bodies[bodies.len() - 1].clone())? } else { Vec::new() };
    Ok(Ok(RemoteZnode { stat, children, data, acl }))
}

/// The path of a child.
pub(super) fn child_path(parent: &str, name: &str) -> String {
    join(parent, &format!("/{name}"))
}

/// Orders paths so that each subtree follows its root, and siblings by name.
pub(super) fn tree_order(one: &str, other: &str) -> Ordering {
    let key = |byte| if byte == b'/' { 0 } else { byte };
    one.bytes().map(key).cmp(other.bytes().map(key))
}
