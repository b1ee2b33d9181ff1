//! Performs several operations atomically.

use proto::limits::QUOTA_ZNODES_PER_MULTI_MAX;
use proto::request::{KeeperWrite, Write};
use proto::{Code, OpCode, Reply};

use super::Txn;

/// A failed operation is a successful reply: the header reports no error, and the body contains the
/// error code.
pub(super) fn multi(txn: &mut Txn<'_>, operations: &[Write]) -> Result<Reply, Code> {
    let kinds: Vec<OpCode> =
        operations.iter().map(result_opcode).collect::<Option<_>>().ok_or(Code::MarshallingError)?;
    txn.undo.get_or_insert_default();

    let mut results = Vec::with_capacity(operations.len());
    for (index, (operation, kind)) in operations.iter().zip(kinds).enumerate() {
        match perform_within_recount_limit(txn, operation) {
            Ok(reply) => results.push((kind, Ok(reply))),
            Err(code) => {
                txn.roll_back();
                return Ok(Reply::MultiFailed { operations: operations.len(), failed_index: index, code });
            }
        }
    }
    Ok(Reply::Multi(results))
}

/// Performs one operation. Fails if it makes the multi read too many znodes to recount quotas.
fn perform_within_recount_limit(txn: &mut Txn<'_>, operation: &Write) -> Result<Reply, Code> {
    let counted_before = txn.znodes_counted;
    let reply = txn.perform_one(operation)?;

    // The first recount may read a tree of any size.
    let has_recounted_again = counted_before != 0 && txn.znodes_counted != counted_before;
    if has_recounted_again && txn.znodes_counted > QUOTA_ZNODES_PER_MULTI_MAX {
        return Err(Code::ThrottledOp);
    }
    Ok(reply)
}

/// The opcode of an operation in a multi result; `None` if the operation is not allowed there.
fn result_opcode(operation: &Write) -> Option<OpCode> {
    match operation {
        Write::Create(create) if create.with_stat => Some(OpCode::Create2),
        Write::Create(_) => Some(OpCode::Create),
        Write::Delete { .. } => Some(OpCode::Delete),
        Write::SetData { .. } => Some(OpCode::SetData),
        Write::Check { .. } => Some(OpCode::Check),
        Write::Keeper(KeeperWrite::CheckNotExists { .. }) => Some(OpCode::CheckNotExists),
        Write::Keeper(KeeperWrite::CheckStat { .. }) => Some(OpCode::CheckStat),
        Write::Keeper(KeeperWrite::CreateIfNotExists(_)) => Some(OpCode::CreateIfNotExists),
        Write::Keeper(KeeperWrite::RemoveRecursive { .. }) => Some(OpCode::RemoveRecursive),
        Write::SetAcl { .. }
        | Write::Multi(_)
        | Write::Reconfig(_)
        | Write::RaiseCounters(_)
        | Write::CloseSession => None,
    }
}
