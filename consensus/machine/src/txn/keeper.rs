//! Performs the writes that ClickHouse Keeper adds to ZooKeeper's.
//!
//! These are two checks (that a znode does not exist, and that its stat has given values), a create
//! that tolerates an existing znode, and the removal of a whole subtree.

use proto::limits::{REMOVED_PATH_BYTES_MAX, REMOVED_ZNODES_MAX};
use proto::request::{Create, KeeperWrite};
use proto::{Code, Permissions, Reply, Stat, Version, ZnodePath};

use super::{Txn, check, create, delete};

/// What the recursive removals of a transaction have deleted so far.
#[derive(Default)]
pub(super) struct Removed {
    /// The number of znodes.
    znodes: usize,
    /// The sum of `ancestor_path_bytes` over them, which measures the work on their ancestors.
    path_bytes: usize,
}

pub(super) fn perform(txn: &mut Txn<'_>, write: &KeeperWrite) -> Result<Reply, Code> {
    if !txn.features.has_keeper_writes {
        return Err(Code::Unimplemented);
    }
    match write {
        KeeperWrite::CheckNotExists { path, version } => match check::check(txn, path, *version) {
            Ok(_) => Err(Code::NodeExists),
            Err(Code::NoNode | Code::BadVersion) => Ok(Reply::Empty),
            Err(code) => Err(code),
        },
        KeeperWrite::CheckStat { path, version, stat } => check_stat(txn, path, *version, stat),
        KeeperWrite::CreateIfNotExists(request) => create_if_not_exists(txn, request),
        KeeperWrite::RemoveRecursive { path, znodes_max } => {
            remove_recursive(txn, &ZnodePath::parse(path)?, *znodes_max as usize).map(|()| Reply::Empty)
        }
    }
}

/// Compares the stat of a znode with `expected`, in which -1 matches any value.
fn check_stat(txn: &Txn<'_>, path: &str, version: Version, expected: &Stat) -> Result<Reply, Code> {
    check::check(txn, path, version)?;
    let fields = |stat: &Stat| {
        let Stat { czxid, mzxid, ctime, mtime, ephemeral_owner, pzxid, .. } = *stat;
        let short = [stat.version, stat.cversion, stat.aversion, stat.data_length, stat.num_children];
        [czxid, mzxid, ctime, mtime, ephemeral_owner, pzxid].into_iter().chain(short.map(i64::from))
    };

    let (_, znode) = txn.find(path)?;
    let mut pairs = fields(expected).zip(fields(&znode.stat()));
    if pairs.all(|(expected, actual)| expected == -1 || expected == actual) {
        Ok(Reply::Empty)
    } else {
        Err(Code::BadVersion)
    }
}

fn create_if_not_exists(txn: &mut Txn<'_>, request: &Create) -> Result<Reply, Code> {
    let ttl_enabled = true;
    if request.mode(ttl_enabled)?.sequential {
        return Err(Code::BadArguments);
    }
    match create::create(txn, request) {
        Err(Code::NodeExists) => ZnodePath::parse(&request.path).map(Reply::Path),
        // ClickHouse sends it for all ancestors of its znodes, in place of `exists`.
        Err(Code::NoAuth) if txn.features.readers_may_ensure_znodes => {
            let znode = txn.tree.get(&request.path).ok_or(Code::NoAuth)?;
            txn.permissions.require(&znode.acl, Permissions::READ).map(|()| Reply::Path(znode.path.clone()))
        }
        result => result,
    }
}

/// Checks the whole subtree first, so that a refusal changes nothing. Children go before parents.
fn remove_recursive(txn: &mut Txn<'_>, root: &ZnodePath, znodes_max: usize) -> Result<(), Code> {
    // Deleting a quota may recount a tree of any size, so quotas must be deleted one by one.
    let is_reserved =
        root.strip_prefix("/zookeeper").is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
    if is_reserved {
        return Err(Code::BadArguments);
    }

    let parent = root.parent().ok_or(Code::BadArguments)?;

    let Some(parent) = txn.tree.get(parent) else { return Ok(()) };
    txn.permissions.require(&parent.acl, Permissions::DELETE)?;
    let Some(root) = txn.tree.get(root) else { return Ok(()) };

    let count = 1 + txn.tree.descendants(&root.path);
    txn.removed.znodes += count;
    if count > znodes_max || txn.removed.znodes > REMOVED_ZNODES_MAX {
        return Err(Code::NotEmpty);
    }

    let mut to_visit = vec![root];
    let mut parents_first = Vec::with_capacity(count);
    while let Some(znode) = to_visit.pop() {
        txn.permissions.require(&znode.acl, Permissions::DELETE)?;
        txn.removed.path_bytes += create::ancestor_path_bytes(&znode.path);
        if txn.removed.path_bytes > REMOVED_PATH_BYTES_MAX {
            return Err(Code::NotEmpty);
        }
        to_visit.extend(znode.children().filter_map(|child| txn.tree.get(child)));
        parents_first.push(znode.path.clone());
    }

    parents_first.into_iter().rev().for_each(|path| delete::remove(txn, path));
    Ok(())
}
