//! Decodes client requests.

use bytes::Bytes;

use super::read::{Malformed, Reader};
use super::{acl, keeper, multi};
use crate::request::{
    Auth, Create, OpCode, Read, Reconfig, Request, SetWatches, WatcherType, Write, ZnodeCounters,
};
use crate::{Text, Version, Xid, Zxid};

/// Reads the header of a request: xid and opcode, which may be unknown. Returns the body too.
///
/// # Errors
/// [`Malformed`] if the frame is shorter than a header. The connection must end then.
pub fn read_header(frame: Bytes) -> Result<(Xid, i32, Bytes), Malformed> {
    let mut reader = Reader::new(frame);
    let xid = Xid::new(reader.int()?);
    let op = reader.int()?;
    Ok((xid, op, reader.rest()))
}

/// Reads the body of a request in ZooKeeper's dialect. Bytes after the last field are ignored.
///
/// # Errors
/// [`Malformed`] if the body cannot be parsed. Bodies of writes are not parsed here, but by
/// [`read_write`].
pub fn read_body(op: i32, body: Bytes) -> Result<Request, Malformed> {
    if OpCode::is_internal(op) {
        return Ok(Request::Internal);
    }
    let Some(code) = OpCode::from_wire(op) else { return Ok(Request::Unsupported(op)) };

    let mut reader = Reader::new(body);
    let r = &mut reader;
    Ok(match code {
        OpCode::Create
        | OpCode::Create2
        | OpCode::CreateContainer
        | OpCode::CreateTtl
        | OpCode::Delete
        | OpCode::SetData
        | OpCode::SetAcl
        | OpCode::Multi
        | OpCode::Reconfig
        | OpCode::CloseSession => Request::Write(code, reader.rest()),
        OpCode::Exists => Request::Read(Read::Exists { path: r.text()?, watch: r.boolean()? }),
        OpCode::GetData => Request::Read(Read::GetData { path: r.text()?, watch: r.boolean()? }),
        OpCode::GetAcl => Request::Read(Read::GetAcl { path: r.text()? }),
        OpCode::GetChildren => Request::Read(Read::GetChildren { path: r.text()?, watch: r.boolean()? }),
        OpCode::GetChildren2 => Request::Read(Read::GetChildren2 { path: r.text()?, watch: r.boolean()? }),
        OpCode::GetEphemerals => Request::Read(Read::GetEphemerals { prefix: r.nullable_text()? }),
        OpCode::GetAllChildrenNumber => Request::Read(Read::GetAllChildrenNumber { path: r.text()? }),
        OpCode::MultiRead => Request::Read(Read::MultiRead(multi::read_reads(r)?)),
        OpCode::Sync => Request::Sync(r.nullable_text()?),
        OpCode::Ping => Request::Ping,
        OpCode::Auth => {
            let _kind = r.int()?;
            // A null scheme becomes an empty one, which authentication rejects.
            let scheme = r.nullable_text()?.unwrap_or_default();
            match r.buffer()? {
                Some(credentials) => Request::Auth(Auth { scheme, credentials }),
                // The scheme `ip` needs no credentials: it uses the address of the client.
                None if scheme == "ip" => Request::Auth(Auth { scheme, credentials: Bytes::new() }),
                None => Request::Auth(Auth { scheme: Text::new(), credentials: Bytes::new() }),
            }
        }
        OpCode::Sasl => Request::Sasl(r.buffer()?.unwrap_or_default()),
        OpCode::SetWatches => Request::SetWatches(read_set_watches(r)?),
        OpCode::SetWatches2 => {
            let watches = read_set_watches(r)?;
            let persistent = r.vector(Reader::text)?.ok_or(Malformed)?;
            let recursive = r.vector(Reader::text)?.ok_or(Malformed)?;
            Request::SetWatches(SetWatches { persistent, recursive, ..watches })
        }
        OpCode::AddWatch => {
            // A null path is accepted. Its watch never fires.
            let path = r.nullable_text()?.unwrap_or_default();
            let recursive = match r.int()? {
                0 => false,
                1 => true,
                _ => return Err(Malformed),
            };
            Request::AddWatch { path, recursive }
        }
        OpCode::CheckWatches | OpCode::RemoveWatches => {
            // A null path has no watches.
            let path = r.nullable_text()?.unwrap_or_default();
            let kind = match r.int()? {
                1 => WatcherType::Children,
                2 => WatcherType::Data,
                3 => WatcherType::Any,
                4 => WatcherType::Persistent,
                5 => WatcherType::PersistentRecursive,
                _ => return Err(Malformed),
            };
            Request::FindWatches { path, kind, remove: code == OpCode::RemoveWatches }
        }
        OpCode::WhoAmI => Request::WhoAmI,
        // Only valid in a multi.
        OpCode::Check => Request::Unsupported(op),
        OpCode::FilteredList
        | OpCode::CheckNotExists
        | OpCode::CreateIfNotExists
        | OpCode::RemoveRecursive
        | OpCode::CheckStat
        | OpCode::ListWithDetails
        | OpCode::RaiseCounters
        | OpCode::KeeperMulti => Request::Unsupported(op),
    })
}

/// Reads the body of a request that changes the replicated state.
///
/// # Errors
/// [`Malformed`] if the body cannot be parsed, or `op` is not such a request.
pub fn read_write(op: OpCode, body: Bytes) -> Result<Write, Malformed> {
    let mut reader = Reader::new(body);
    match op {
        OpCode::Multi => Ok(Write::Multi(multi::read_writes(&mut reader)?)),
        OpCode::KeeperMulti => Ok(Write::Multi(keeper::read_writes(&mut reader)?)),
        OpCode::CheckNotExists | OpCode::CreateIfNotExists | OpCode::RemoveRecursive | OpCode::CheckStat => {
            keeper::read_write(op, &mut reader)
        }
        OpCode::Reconfig => Ok(Write::Reconfig(Reconfig {
            joining: reader.nullable_text()?,
            leaving: reader.nullable_text()?,
            members: reader.nullable_text()?,
            version: reader.long()?,
        })),
        OpCode::CloseSession => Ok(Write::CloseSession),
        OpCode::RaiseCounters => {
            let read = |r: &mut Reader| {
                Ok(ZnodeCounters {
                    path: r.text()?,
                    version: r.int()?,
                    aversion: r.int()?,
                    sequence: r.int()?,
                })
            };
            Ok(Write::RaiseCounters(reader.vector(read)?.ok_or(Malformed)?))
        }
        // ZooKeeper validates these paths before it uses them. So a null path fails as an invalid
        // one; only in a multi is it malformed.
        OpCode::SetData | OpCode::SetAcl => {
            let path = reader.nullable_text()?.unwrap_or_default();
            read_write_record(op, path, &mut reader)
        }
        _ => {
            let path = reader.nullable_text()?;
            let is_null = path.is_none();
            let write = read_write_record(op, path.unwrap_or_default(), &mut reader)?;
            let ttl_enabled = true;
            match &write {
                // ZooKeeper checks the flags before the path, so invalid flags decide the error
                // code.
                Write::Create(create) if create.mode(ttl_enabled).is_err() => Ok(write),
                _ if is_null => Err(Malformed),
                _ => Ok(write),
            }
        }
    }
}

/// Reads the fields after the path of an operation that is valid alone or in a multi.
pub(super) fn read_write_record(op: OpCode, path: Text, r: &mut Reader) -> Result<Write, Malformed> {
    Ok(match op {
        OpCode::Create | OpCode::Create2 | OpCode::CreateContainer | OpCode::CreateTtl => {
            Write::Create(read_create(op, path, r)?)
        }
        OpCode::Delete => Write::Delete { path, version: Version::new(r.int()?) },
        OpCode::SetData => Write::SetData { path, data: r.buffer()?, version: Version::new(r.int()?) },
        OpCode::SetAcl => Write::SetAcl { path, acl: acl::read_list(r)?, version: Version::new(r.int()?) },
        OpCode::Check => Write::Check { path, version: Version::new(r.int()?) },
        _ => return Err(Malformed),
    })
}

pub(super) fn read_create(op: OpCode, path: Text, r: &mut Reader) -> Result<Create, Malformed> {
    Ok(Create {
        path,
        data: r.buffer()?,
        acl: acl::read_list(r)?,
        flags: r.int()?,
        ttl: if op == OpCode::CreateTtl { Some(r.long()?) } else { None },
        container: op == OpCode::CreateContainer,
        with_stat: op != OpCode::Create,
    })
}

fn read_set_watches(r: &mut Reader) -> Result<SetWatches, Malformed> {
    Ok(SetWatches {
        relative_zxid: Zxid::from_wire(r.long()?),
        data: r.vector(Reader::text)?.ok_or(Malformed)?,
        exist: r.vector(Reader::text)?.ok_or(Malformed)?,
        child: r.vector(Reader::text)?.ok_or(Malformed)?,
        persistent: Vec::new(),
        recursive: Vec::new(),
    })
}
