//! Chooses an error that every client survives for a write beyond one of Corral's own limits.
//!
//! The state machine rejects such a write with `ThrottledOp` (-127), and that outcome is permanent.
//! But ZooKeeper sends this code only if its operator enables throttling, and older clients crash
//! on it. So the reply uses the code of the client's port instead.

use proto::request::{Dialect, Write};
use proto::{Code, Reply};

/// The code for a port. `configured` is `corral.limitError`.
pub(crate) const fn of_port(dialect: Dialect, configured: Code) -> Code {
    match dialect {
        Dialect::ZooKeeper => configured,
        // ClickHouse retries after this code, whereas Curator would give up its leadership.
        Dialect::Keeper { .. } => Code::OperationTimeout,
    }
}

/// The reply with `code` to a write that is rejected as a whole.
pub(crate) fn reject(code: Code, write: &Write) -> Result<Reply, Code> {
    match write {
        // The C client aborts its process if a synchronous multi has no result for each operation.
        // Whoever asks for `ThrottledOp` gets the form in which ZooKeeper sends it.
        Write::Multi(operations) if code != Code::ThrottledOp => {
            let may_add_data =
                |write: &Write| write.as_create().is_some() || matches!(write, Write::SetData { .. });
            let failed_index = operations.iter().position(may_add_data).unwrap_or(0);
            Ok(Reply::MultiFailed { operations: operations.len(), failed_index, code })
        }
        _ => Err(code),
    }
}

/// The reply with `code` that replaces the `result` of the state machine, if that names a limit.
pub(crate) fn translate(
    code: Code,
    write: &Write,
    result: &Result<Reply, Code>,
) -> Option<Result<Reply, Code>> {
    match *result {
        Err(Code::ThrottledOp) => Some(reject(code, write)),
        Ok(Reply::MultiFailed { operations, failed_index, code: Code::ThrottledOp }) => {
            Some(Ok(Reply::MultiFailed { operations, failed_index, code }))
        }
        _ => None,
    }
}
