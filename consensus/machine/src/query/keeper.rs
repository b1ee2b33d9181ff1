//! Answers the reads that ClickHouse Keeper adds to ZooKeeper's.
//!
//! These are a *list*, which can filter the children and return their stats and data, and a
//! multiRead that allows more kinds of reads. Both can be expensive, so [`Cost`] limits them.

use proto::limits::{KEEPER_DATA_BYTES_MAX, KEEPER_REPLY_BYTES_MAX, LISTED_CHILD_BYTES};
use proto::reply::Listing;
use proto::request::{Details, List, Read};
use proto::{Code, OpCode, Permissions, Reply, SessionId};

use super::{find, lookup};
use crate::acl::PermissionCheck;
use crate::tree::Tree;
use crate::znode::Znode;

/// Answers one list.
pub(super) fn list(tree: &Tree, request: &List, permissions: &PermissionCheck<'_>) -> Result<Reply, Code> {
    Cost::default().add(tree, Some(request), || list_without_limit(tree, request, permissions))?
}

/// Answers a multiRead. Its parts fail independently, unless all together exceed the limit.
pub(super) fn multi_read(
    tree: &Tree,
    reads: &[Read],
    session: SessionId,
    permissions: &PermissionCheck<'_>,
) -> Result<Reply, Code> {
    let mut cost = Cost::default();
    let results = reads.iter().map(|read| {
        let (op, list) = match read {
            Read::Exists { .. } => (OpCode::Exists, None),
            Read::GetData { .. } => (OpCode::GetData, None),
            Read::GetChildren { .. } => (OpCode::GetChildren, None),
            Read::GetChildren2 { .. } => (OpCode::GetChildren2, None),
            // As in Keeper, a filtered list has the opcode of its reply.
            Read::List(list) if list.details.is_none() => (OpCode::GetChildren2, Some(list)),
            Read::List(list) => (OpCode::ListWithDetails, Some(list)),
            _ => return Err(Code::MarshallingError),
        };
        let answer = || match list {
            Some(list) => list_without_limit(tree, list, permissions),
            None => super::answer(tree, read, session, permissions),
        };
        Ok((op, cost.add(tree, list, answer)?))
    });
    results.collect::<Result<_, _>>().map(Reply::KeeperMultiRead)
}

/// What the answers to one request have cost so far.
#[derive(Default)]
struct Cost {
    /// Estimated bytes of the replies, without the data of znodes.
    bytes: usize,
    /// Bytes of the data of znodes.
    data_bytes: usize,
}

impl Cost {
    /// Runs `answer` and adds its cost. The outer error means that a limit is exceeded, which fails
    /// the whole request; the inner result is the answer. The children of a list count before they
    /// are examined, because a filter can turn much work into a short reply.
    fn add(
        &mut self,
        tree: &Tree,
        list: Option<&List>,
        answer: impl FnOnce() -> Result<Reply, Code>,
    ) -> Result<Result<Reply, Code>, Code> {
        let children = list.and_then(|list| lookup(tree, &list.path)).map_or(0, Znode::children_count);
        let examined = children.max(1) * LISTED_CHILD_BYTES;
        if self.bytes + examined > KEEPER_REPLY_BYTES_MAX {
            return Err(Code::BadArguments);
        }

        let result = answer();
        let (all, data) =
            result.as_ref().map_or((0, 0), |reply| (reply.estimated_bytes(), reply.data_bytes()));
        self.bytes += examined.max(all - data);
        self.data_bytes += data;

        let fits = self.bytes <= KEEPER_REPLY_BYTES_MAX && self.data_bytes <= KEEPER_DATA_BYTES_MAX;
        if fits { Ok(result) } else { Err(Code::BadArguments) }
    }
}

/// Answers a list without checking its cost.
fn list_without_limit(tree: &Tree, request: &List, permissions: &PermissionCheck<'_>) -> Result<Reply, Code> {
    let parent = find(tree, &request.path, permissions, Permissions::READ)?;
    let details = request.details.unwrap_or_default();

    let mut selected = Vec::new();
    for child in parent.children().filter_map(|child| tree.get(child)) {
        // Whether a child is ephemeral is a part of its stat.
        if request.ephemeral.is_some() || details != Details::default() {
            permissions.require(&child.acl, Permissions::READ)?;
        }
        if request.ephemeral.is_none_or(|wanted| wanted == child.kind().owner().is_some()) {
            selected.push(child);
        }
    }

    let names = selected.iter().map(|child| child.path.name()).collect();
    if request.details.is_none() {
        return Ok(Reply::ChildrenStat(names, parent.stat()));
    }
    let stats = selected.iter().filter(|_| details.stats).map(|child| child.stat()).collect();
    let data = selected.iter().filter(|_| details.data).map(|child| child.data.clone()).collect();
    Ok(Reply::Listing(Box::new(Listing { names, parent: parent.stat(), stats, data })))
}
