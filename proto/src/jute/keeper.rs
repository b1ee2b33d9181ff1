//! Decodes requests in ClickHouse Keeper's dialect (`proto/protocol.md`, "Keeper's extensions").
//!
//! Keeper extends ZooKeeper's protocol with further operations. A client learns which of them a
//! server has by reading two paths that are no znodes, and whose answer is a `Request::Fact`.

use bytes::Bytes;

use super::multi;
use super::read::{Malformed, Reader};
use super::request::{self, read_create};
use crate::request::{Details, Dialect, KeeperWrite, List, Read, Request, Write};
use crate::{OpCode, Version};

/// The paths at which a client asks for the extensions. They are not stored in the tree, because a
/// backup would carry them to a server without these operations.
const FEATURE_FLAGS: &str = "/keeper/feature_flags";
const MAX_REQUEST_SIZE: &str = "/keeper/max_request_size";

/// Flag n is bit n from the left: FILTERED_LIST (0), MULTI_READ (1), CHECK_NOT_EXISTS (2),
/// CREATE_IF_NOT_EXISTS (3), REMOVE_RECURSIVE (4), CHECK_STAT (6), LIST_WITH_STAT_AND_DATA (10) and
/// MAX_REQUEST_SIZE (14).
const FLAGS: [u8; 2] = [0b1111_1010, 0b0010_0010];

impl Dialect {
    /// As [`request::read_body`], in this dialect.
    ///
    /// # Errors
    /// [`Malformed`] if the body cannot be parsed.
    pub fn read_body(self, op: i32, body: Bytes) -> Result<Request, Malformed> {
        use OpCode::{CheckNotExists, CheckStat, CreateIfNotExists, RemoveRecursive};
        let Self::Keeper { request_bytes_max } = self else {
            return request::read_body(op, body);
        };

        Ok(match OpCode::from_any_dialect(op) {
            Some(OpCode::Multi) => Request::Write(OpCode::KeeperMulti, body),
            Some(op @ (CheckNotExists | CreateIfNotExists | RemoveRecursive | CheckStat)) => {
                Request::Write(op, body)
            }
            Some(op @ (OpCode::FilteredList | OpCode::ListWithDetails)) => {
                Request::Read(read_list(op, &mut Reader::new(body))?)
            }
            Some(OpCode::MultiRead) => {
                Request::Read(Read::KeeperMultiRead(multi::read(&mut Reader::new(body), read_part)?))
            }
            _ => match request::read_body(op, body)? {
                Request::Read(Read::GetData { path, .. }) if path == FEATURE_FLAGS => {
                    Request::Fact(Bytes::from_static(&FLAGS))
                }
                Request::Read(Read::GetData { path, .. }) if path == MAX_REQUEST_SIZE => {
                    Request::Fact(request_bytes_max.to_string().into())
                }
                request => request,
            },
        })
    }
}

fn read_list(op: OpCode, r: &mut Reader) -> Result<Read, Malformed> {
    let path = r.text()?;
    let watch = r.boolean()?;
    // The filter byte: 0 lists all children, 1 the persistent ones, and 2 the ephemeral ones.
    let ephemeral = *[None, Some(false), Some(true)].get(usize::from(r.byte()?)).ok_or(Malformed)?;
    let details = match op {
        OpCode::ListWithDetails => Some(Details { stats: r.boolean()?, data: r.boolean()? }),
        _ => None,
    };
    Ok(match (ephemeral, details) {
        // ClickHouse lists in this form, and a member keeps long lists ready for `GetChildren2`.
        (None, None) => Read::GetChildren2 { path, watch },
        _ => Read::List(List { path, watch, ephemeral, details }),
    })
}

/// Reads one operation of a multiRead. A watch is malformed, because MULTI_WATCHES is not announced
/// and its client would wait forever.
fn read_part(kind: i32, r: &mut Reader) -> Result<Read, Malformed> {
    let read = match OpCode::from_any_dialect(kind).ok_or(Malformed)? {
        OpCode::Exists => Read::Exists { path: r.text()?, watch: r.boolean()? },
        OpCode::GetData => Read::GetData { path: r.text()?, watch: r.boolean()? },
        OpCode::GetChildren => Read::GetChildren { path: r.text()?, watch: r.boolean()? },
        OpCode::GetChildren2 => Read::GetChildren2 { path: r.text()?, watch: r.boolean()? },
        op @ (OpCode::FilteredList | OpCode::ListWithDetails) => read_list(op, r)?,
        _ => return Err(Malformed),
    };

    match read {
        Read::Exists { watch: true, .. }
        | Read::GetData { watch: true, .. }
        | Read::GetChildren { watch: true, .. }
        | Read::GetChildren2 { watch: true, .. }
        | Read::List(List { watch: true, .. }) => Err(Malformed),
        read => Ok(read),
    }
}

/// Reads the operations of a multi: ZooKeeper's and Keeper's.
pub(super) fn read_writes(reader: &mut Reader) -> Result<Vec<Write>, Malformed> {
    multi::read(reader, |kind, reader| match OpCode::from_wire(kind) {
        Some(_) => multi::read_write(kind, reader),
        None => read_write(OpCode::from_any_dialect(kind).ok_or(Malformed)?, reader),
    })
}

/// Reads a write that only Keeper has.
pub(super) fn read_write(op: OpCode, r: &mut Reader) -> Result<Write, Malformed> {
    let path = r.text()?;
    Ok(Write::Keeper(match op {
        OpCode::CheckNotExists => KeeperWrite::CheckNotExists { path, version: Version::new(r.int()?) },
        OpCode::CheckStat => {
            KeeperWrite::CheckStat { path, version: Version::new(r.int()?), stat: Box::new(r.stat()?) }
        }
        OpCode::CreateIfNotExists => KeeperWrite::CreateIfNotExists(read_create(OpCode::Create, path, r)?),
        OpCode::RemoveRecursive => {
            KeeperWrite::RemoveRecursive { path, znodes_max: r.int()?.cast_unsigned() }
        }
        _ => return Err(Malformed),
    }))
}
