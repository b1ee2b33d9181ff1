//! Decodes multi requests (`proto/protocol.md`, "multi and multiRead").
//!
//! Each operation and each result follows a header of three fields:
//!
//! | header of | opcode | `done` | error |
//! |---|---|---|---|
//! | an operation or its result | its own | false | ignored in a request, 0 in a reply |
//! | an error result | -1 | false | the code, which follows again as the body |
//! | the end marker | -1 | true | -1 |

use super::read::{Malformed, Reader};
use crate::OpCode;
use crate::request::{Create, Read, Write};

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
