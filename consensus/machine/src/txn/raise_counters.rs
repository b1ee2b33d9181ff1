//! Raises the versions and sequence counters of znodes that are restored from a dump.
//!
//! No counter is ever lowered, so no value is issued twice, and the request is idempotent.

use proto::request::ZnodeCounters;
use proto::{Code, Permissions, Reply};

use super::Txn;
use crate::znode::Znode;

/// Causes no watch event. Skips missing znodes, because a container may have expired.
pub(super) fn raise_counters(txn: &mut Txn<'_>, all: &[ZnodeCounters]) -> Result<Reply, Code> {
    if !txn.features.raises_counters {
        return Err(Code::Unimplemented);
    }
    for ZnodeCounters { path, version, aversion, sequence } in all {
        if let Some(znode) = txn.tree.get(path) {
            require_administrator(txn, znode)?;
        }
        if [version, aversion, sequence].iter().any(|number| number.is_negative()) {
            return Err(Code::BadVersion);
        }
    }

    all.iter().for_each(|counters| txn.tree.raise_counters(counters));
    Ok(Reply::Empty)
}

/// A client that could replace the znode by one of its own counts as its administrator.
fn require_administrator(txn: &Txn<'_>, znode: &Znode) -> Result<(), Code> {
    let Err(denied) = txn.permissions.require(&znode.acl, Permissions::ADMIN) else { return Ok(()) };
    let is_replaceable = znode.is_leaf() && !crate::tree::RESERVED.contains(&znode.path.as_str());
    if !is_replaceable {
        return Err(denied);
    }

    let parent = znode.path.parent().and_then(|parent| txn.tree.get(parent)).ok_or(denied)?;
    txn.permissions.require(&parent.acl, Permissions::DELETE)?;
    txn.permissions.require(&parent.acl, Permissions::CREATE)
}
