//! Raises the versions and sequence counters of znodes that return from a dump.
//!
//! No number is ever lowered. So none is given twice, and a repeated request changes nothing.
use proto::request::ZnodeCounters;
use proto::{Code, Permissions, Reply};

use super::Txn;
use crate::znode::Znode;

/// Causes no watch event. Passes over missing znodes, because a container may have expired.
pub(super) fn raise_counters(txn: &mut Txn<'_>, all: &[ZnodeCounters]) -> Result<Reply, Code> {
    if !txn.features.raises_counters {
        return Err(Code::Unimplemented);
    }
    for ZnodeCounters { path, version, aversion, sequence } in all {
        txn.tree.get(path).map_or(Ok(()), |znode| require_administrator(txn, znode))?;
        if [version, aversion, sequence].iter().any(|number| number.is_negative()) {
            return Err(Code::BadVersion);
        }
    }
    all.iter().for_each(|counters| txn.tree.raise_counters(counters));
    Ok(Reply::Empty)
}

/// A client that could replace the znode by one of its own counts as its administrator.
fn require_administrator(txn: &Txn<'_>, znode: &Znode) -> Result<(), Code> {
    txn.permissions.require(&znode.acl, Permissions::ADMIN).or_else(|denied| {
        let is_replaceable = znode.is_leaf() && !crate::tree::RESERVED.contains(&znode.path.as_str());
        let parent = znode.path.parent().filter(|_| is_replaceable).and_then(|it| txn.tree.get(it));
        let acl = &parent.ok_or(denied)?.acl;
        txn.permissions.require(acl, Permissions::DELETE)?;
        txn.permissions.require(acl, Permissions::CREATE)
    })
}
