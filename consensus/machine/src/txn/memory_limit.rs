//! Rejects transactions that add data while the memory limit is reached.
//!
//! This file only obeys `EntryFlags::MEMORY_FULL`. The leader decides which entries have that flag,
//! in `consensus/src/leader/memory_limit.rs`, and also sets it while disks are low.
//!
//! A transaction is performed, and rolled back if the znodes take more memory than before. So
//! clients can still delete, write shorter data or move data within a multi, and a transaction that
//! fails for another reason returns that error. A rejected client may retry after others have
//! deleted data.
//!
//! Sessions can still be opened, because a client needs one to delete znodes. Watches do not count
//! toward this limit.

use proto::request::Write;
use proto::{Code, Reply};

use super::Txn;

/// Performs a write, and rolls it back with `ThrottledOp` (-127) if the znodes have grown.
pub(super) fn perform(txn: &mut Txn<'_>, write: &Write) -> Result<Reply, Code> {
    txn.undo = Some(Vec::new());
    let before = txn.tree.memory_bytes();
    let reply = txn.perform_any(write)?;

    if txn.tree.memory_bytes() > before {
        txn.roll_back();
        return Err(Code::ThrottledOp);
    }
    Ok(reply)
}
