//! Encodes the results of a multi, each behind the header that [`multi`](super::multi) describes.

use bytes::BytesMut;

use super::write::Writer;
use crate::{Code, OpCode, Reply};

/// Writes the result of each operation, and the end marker.
pub(super) fn write_results(out: &mut BytesMut, results: &[(OpCode, Result<Reply, Code>)]) {
    for (op, result) in results {
        match result {
            Ok(reply) => {
                header(out, op.to_wire(), false, 0);
                super::reply::write_body(out, reply);
            }
            Err(code) => error_result(out, code.to_wire()),
        }
    }
    header(out, -1, true, -1);
}

/// Writes the results of a multi that failed: 0 for the operations before the failed one, its own
/// code, and `RuntimeInconsistency` (-2) for those after it.
pub(super) fn write_failure(out: &mut BytesMut, operations: usize, failed_index: usize, code: Code) {
    for index in 0..operations {
        error_result(
            out,
            match index.cmp(&failed_index) {
                std::cmp::Ordering::Less => 0,
                std::cmp::Ordering::Equal => code.to_wire(),
                std::cmp::Ordering::Greater => Code::RuntimeInconsistency.to_wire(),
            },
        );
    }
    header(out, -1, true, -1);
}

pub(super) fn error_result(out: &mut BytesMut, code: i32) {
    header(out, -1, false, code);
    out.int(code);
}

pub(super) fn header(out: &mut BytesMut, kind: i32, done: bool, err: i32) {
    out.int(kind);
    out.boolean(done);
    out.int(err);
}
