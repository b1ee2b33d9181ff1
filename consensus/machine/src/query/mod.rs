//! Answers the read requests of clients from the tree.

mod keeper;

use std::collections::BTreeSet;

use proto::limits::MULTI_READ_BYTES_MAX;
use proto::path::depth_below;
use proto::request::Read;
use proto::{Code, OpCode, Permissions, Reply, SessionId, Text, ZnodePath};

use crate::acl::{self, PermissionCheck};
use crate::quota::{self, QuotaLimits, StatsTrack};
use crate::tree::Tree;
use crate::znode::{Znode, as_int};

/// Answers a read. All parts of a multiRead see the same state.
pub(crate) fn answer(
    tree: &Tree,
    read: &Read,
    session: SessionId,
    permissions: &PermissionCheck<'_>,
) -> Result<Reply, Code> {
    let readable = |path: &Text| find(tree, path, permissions, Permissions::READ);
    Ok(match read {
        // Reads validate paths less strictly than writes: an illegal path is reported as missing.
        Read::Exists { path, .. } if path.contains('\0') => return Err(Code::BadArguments),
        Read::Exists { path, .. } => Reply::Stat(readable(path)?.stat()),
        Read::GetData { path, .. } => {
            let znode = readable(path)?;
            Reply::Data(znode.data.clone(), znode.stat())
        }
        Read::GetAcl { path } => {
            let znode = find(tree, path, permissions, Permissions::READ | Permissions::ADMIN)?;
            Reply::Acl(acl::masked(&znode.acl, permissions.identities), znode.stat())
        }
        Read::GetChildren { path, .. } => Reply::Children(tree.names(readable(path)?)),
        Read::GetChildren2 { path, .. } => {
            let znode = readable(path)?;
            Reply::ChildrenStat(tree.names(znode), znode.stat())
        }
        Read::GetEphemerals { prefix } => Reply::Ephemerals(ephemerals(tree, session, prefix.as_ref())),
        Read::GetAllChildrenNumber { path } => {
            readable(path)?;
            // In ZooKeeper the empty path also names the root, and `/` counts as its descendant.
            Reply::Count(as_int(if path.is_empty() { tree.len() } else { tree.descendants(path) }))
        }
        Read::MultiRead(reads) => {
            let kinds: Vec<OpCode> =
                reads.iter().map(result_opcode).collect::<Option<_>>().ok_or(Code::MarshallingError)?;

            let mut bytes = 0;
            let mut results = Vec::with_capacity(reads.len());
            for (kind, read) in kinds.into_iter().zip(reads) {
                let result = answer(tree, read, session, permissions);
                bytes += result.as_ref().map_or(0, Reply::estimated_bytes);
                if bytes > MULTI_READ_BYTES_MAX {
                    return Err(Code::MarshallingError);
                }
                results.push((kind, result));
            }
            Reply::Multi(results)
        }
        Read::List(list) => keeper::list(tree, list, permissions)?,
        Read::KeeperMultiRead(reads) => keeper::multi_read(tree, reads, session, permissions)?,
    })
}

/// The limits and the usage of a quota.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Quota {
    /// The path that has the quota.
    pub path: String,
    /// Its limits.
    pub limits: QuotaLimits,
    /// Counted znodes, including the one at `path`; -1 if the quota has no usage znode.
    pub count: i64,
    /// Bytes of their data; -1 if the quota has no usage znode.
    pub bytes: i64,
}

impl Quota {
    /// The first component of the path, by which ZooKeeper's metrics group quotas.
    pub fn namespace(&self) -> &str {
        self.path.split('/').nth(1).unwrap_or_default()
    }
}

/// All quotas.
pub(crate) fn quotas(tree: &Tree) -> impl Iterator<Item = Quota> {
    tree.quota_paths().map(|quota_path| {
        let data_of = |path: String| tree.get(&path).and_then(|znode| znode.data.as_deref());
        let usage = StatsTrack::parse_usage(data_of(quota::stats_path(quota_path)))
            .unwrap_or(StatsTrack::usage(-1, -1));
        let limits = QuotaLimits::parse(data_of(quota::limits_path(quota_path)));
        Quota { path: quota_path.to_owned(), limits, count: usage.count, bytes: usage.bytes }
    })
}

/// Returns the znode at a path, if the client has `permission` on it.
pub(crate) fn find<'a>(
    tree: &'a Tree,
    path: &str,
    permissions: &PermissionCheck<'_>,
    permission: Permissions,
) -> Result<&'a Znode, Code> {
    let znode = lookup(tree, path).ok_or(Code::NoNode)?;
    permissions.require(&znode.acl, permission)?;
    Ok(znode)
}

/// Returns the znode at a path, regardless of its ACL.
pub(crate) fn lookup<'a>(tree: &'a Tree, path: &str) -> Option<&'a Znode> {
    // ZooKeeper stores the root under both names.
    tree.get(if path.is_empty() { "/" } else { path })
}

/// Whether one of the `owners` owns the znode at `root`, or one at most `depth` levels below it.
pub(crate) fn has_ephemeral_within(
    tree: &Tree,
    root: &str,
    depth: usize,
    owners: &BTreeSet<SessionId>,
) -> bool {
    let is_owned = |znode: &Znode| znode.kind().owner().is_some_and(|owner| owners.contains(&owner));
    let Some(znode) = tree.get(root) else { return false };
    if znode.is_leaf() || depth == 0 {
        return is_owned(znode);
    }

    // Either side may be large, so the search goes through the smaller one.
    let children = znode.children_count();
    let owned = || owners.iter().map(|owner| tree.ephemerals_count_of(*owner)).sum();
    if depth == 1 && (children <= owners.len() || children <= owned()) {
        return znode.children().filter_map(|child| tree.get(child)).any(is_owned);
    }

    let prefix = format!("{}/", root.trim_end_matches('/'));
    owners.iter().any(|owner| {
        let mut below = tree.ephemerals_from(*owner, &prefix).map_while(|path| depth_below(path, root));
        below.any(|levels| levels <= depth)
    })
}

/// The opcode of a read in a multiRead result; `None` if the read is not allowed there.
fn result_opcode(read: &Read) -> Option<OpCode> {
    match read {
        Read::GetData { .. } => Some(OpCode::GetData),
        Read::GetChildren { .. } => Some(OpCode::GetChildren),
        _ => None,
    }
}

/// The prefix is compared as text: `/a` matches `/ab` too.
fn ephemerals(tree: &Tree, session: SessionId, prefix: Option<&Text>) -> Vec<ZnodePath> {
    let prefix = effective_prefix(prefix.map_or("", |prefix| prefix));
    tree.ephemerals_from(session, prefix).take_while(|path| path.starts_with(prefix)).cloned().collect()
}

/// Treats a blank prefix and the root as no prefix. Whitespace, as Java defines it, is trimmed only
/// for this test. Any other prefix is compared unchanged.
fn effective_prefix(prefix: &str) -> &str {
    match prefix.trim_matches(|c| c <= ' ') {
        "" | "/" => "",
        _ => prefix,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_blank_prefix_matches_everything() {
        let none = ["", " ", "/", " /\t", "\u{1f}"].map(effective_prefix);
        assert_eq!(none, [""; 5]);
        let some = ["/a ", " /a", "/a/\u{a0}", "\u{a0}", "a"];
        assert_eq!(some.map(effective_prefix), some);
    }
}
