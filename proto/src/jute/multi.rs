//! Encodes and decodes multi requests (`proto/protocol.md`, "multi and multiRead").
//!
//! Each operation and each result follows a header of three fields:
//!
//! | header of | opcode | `done` | error |
//! |---|---|---|---|
//! | an operation or its result | its own | false | ignored in a request, 0 in a reply |
//! | an error result | -1 | false | the code, which follows again as the body |
//! | the end marker | -1 | true | -1 |

use bytes::BytesMut;

use super::read::{Malformed, Reader};
use super::write::Writer;
use crate::request::{Create, Read, Write};
use crate::{Code, OpCode, Reply};

/// Reads operations up to the end marker. Only its `done` flag identifies the marker.
pub(super) fn read<T>(
    reader: &mut Reader,
    mut operation: impl FnMut(i32, &mut Reader) -> Result<T, Malformed>,
) -> Result<Vec<T>, Malformed> {
    let mut operations = Vec::new();
    loop {
        let kind = reader.int()?;
        let done = reader.boolean()?;
        let _err = reader.int()?;
        if done {
            return Ok(operations);
        }
        operations.push(operation(kind, reader)?);
    }
}

/// Reads the operations of a multi: creates, deletes, writes and checks.
pub(super) fn read_writes(reader: &mut Reader) -> Result<Vec<Write>, Malformed> {
    read(reader, read_write)
}

/// Reads one operation of a multi.
pub(super) fn read_write(kind: i32, reader: &mut Reader) -> Result<Write, Malformed> {
    let op = OpCode::from_wire(kind).ok_or(Malformed)?;
    let write = match op {
        OpCode::Create
        | OpCode::Create2
        | OpCode::CreateContainer
        | OpCode::CreateTtl
        | OpCode::Delete
        | OpCode::SetData
        | OpCode::Check => {
            let path = reader.text()?;
            super::request::read_write_record(op, path, reader)?
        }
        _ => return Err(Malformed),
    };
    match write {
        Write::Create(create) => Ok(Write::Create(apply_multi_rules(op, create)?)),
        _ => Ok(write),
    }
}

/// Applies the rules for creates in a multi, where ZooKeeper checks the flags a second time
/// (`proto/protocol.md`, "multi and multiRead"). The flags 0 to 3 are persistent or ephemeral, each
/// with or without a sequence number. 4 is a container, and 5 and 6 have a time to live.
fn apply_multi_rules(op: OpCode, create: Create) -> Result<Create, Malformed> {
    match (op, create.flags) {
        (OpCode::CreateTtl, 5 | 6) => Ok(create),
        // `createTTL` with flags of another kind is a normal create. Unknown flags fail when the
        // operation is applied.
        (OpCode::CreateTtl, flags) => {
            Ok(Create { ttl: None, container: flags == 4, with_stat: flags == 4, ..create })
        }
        // In all other creates a null ACL, unknown flags or TTL flags make the whole multi
        // malformed.
        _ if create.acl.is_none() => Err(Malformed),
        (_, 4) => Ok(Create { container: true, with_stat: true, ..create }),
        (_, 0..=3) => Ok(create),
        _ => Err(Malformed),
    }
}

/// Reads the operations of a multiRead: getData and getChildren. Their watch flags are ignored.
pub(super) fn read_reads(reader: &mut Reader) -> Result<Vec<Read>, Malformed> {
    read(reader, |kind, reader| {
        let path = reader.text()?;
        let _watch = reader.boolean()?;
        match OpCode::from_wire(kind) {
            Some(OpCode::GetData) => Ok(Read::GetData { path, watch: false }),
            Some(OpCode::GetChildren) => Ok(Read::GetChildren { path, watch: false }),
            _ => Err(Malformed),
        }
    })
}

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
