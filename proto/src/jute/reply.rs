//! Encodes replies and watch events, and decodes the replies that Corral's own clients need.

use bytes::{Bytes, BytesMut};

use super::read::{Malformed, Reader};
use super::write::Writer;
use super::{acl, chunked_reply, frame, multi_reply};
use crate::{Acl, Code, EventKind, Id, Names, Reply, Stat, Text, Xid, Zxid};

/// The state in all watch events: connected.
const SYNC_CONNECTED: i32 = 3;

/// Bytes of the header of a reply.
pub(super) const HEADER_BYTES: usize = 16;

/// Bytes of the frame of an event, besides its path.
pub const EVENT_BYTES: usize = 32;

/// Bytes of a stat.
const STAT_BYTES: usize = 68;

/// Bytes that are reserved beyond a large value or list, so that its stat does not move it.
const ROOM_FOR_STAT: usize = 80;

/// Writes the reply to the request `xid`. An error has no body, except for SASL.
pub fn write_reply(out: &mut BytesMut, xid: Xid, zxid: Zxid, result: &Result<Reply, Code>) {
    frame::put(out, |out| {
        let err = match result {
            Err(code) | Ok(Reply::SaslFailed(code)) => code.to_wire(),
            Ok(_) => 0,
        };
        header(out, xid, zxid.to_wire(), err);
        if let Ok(reply) = result {
            write_body(out, reply);
        }
    });
}

/// Writes a watch event. `zxid` is the transaction that caused it. `None` is for events derived
/// from a comparison of stats, and clients read it as -1.
#[inline]
pub fn write_event(out: &mut BytesMut, zxid: Option<Zxid>, kind: EventKind, path: &str) {
    // A member writes millions of events a second, so the fields share one capacity check.
    let length = |bytes: usize| i32::try_from(bytes).unwrap_or(i32::MAX).to_be_bytes();
    let mut head = [0; EVENT_BYTES];
    head[0..4].copy_from_slice(&length(EVENT_BYTES - 4 + path.len()));
    head[4..8].copy_from_slice(&Xid::NOTIFICATION.get().to_be_bytes());
    head[8..16].copy_from_slice(&zxid.map_or(-1, Zxid::to_wire).to_be_bytes());
    // The error at 16..20 is zero.
    head[20..24].copy_from_slice(&kind.to_wire().to_be_bytes());
    head[24..28].copy_from_slice(&SYNC_CONNECTED.to_be_bytes());
    head[28..32].copy_from_slice(&length(path.len()));

    out.extend_from_slice(&head);
    out.extend_from_slice(path.as_bytes());
}

pub(super) fn header(out: &mut BytesMut, xid: Xid, zxid: i64, err: i32) {
    out.int(xid.get());
    out.long(zxid);
    out.int(err);
}

/// Writes the body of a reply.
pub(super) fn write_body(out: &mut BytesMut, reply: &Reply) {
    match reply {
        Reply::Empty => {}
        Reply::Path(path) => out.text(path),
        Reply::PathStat(path, stat) => {
            out.text(path);
            out.stat(stat);
        }
        Reply::Stat(stat) => out.stat(stat),
        Reply::Data(data, stat) => {
            out.reserve(data.as_ref().map_or(0, |data| data.len()) + ROOM_FOR_STAT);
            out.buffer(data.as_deref());
            out.stat(stat);
        }
        Reply::Children(children) => write_names(out, children),
        Reply::ChildrenStat(children, stat) => {
            write_names(out, children);
            out.stat(stat);
        }
        Reply::Acl(list, stat) => {
            acl::write_list(out, list);
            out.stat(stat);
        }
        Reply::Multi(results) => multi_reply::write_results(out, results),
        Reply::MultiFailed { operations, failed_index, code } => {
            multi_reply::write_failure(out, *operations, *failed_index, *code);
        }
        Reply::SyncPath(path) => out.buffer(path.as_deref().map(str::as_bytes)),
        Reply::Ephemerals(paths) => {
            out.count(paths.len());
            for path in paths {
                out.text(path);
            }
        }
        Reply::Listing(_) | Reply::KeeperMultiRead(_) => out.extend(chunked_reply::body(reply).chunks),
        Reply::Count(count) => out.int(*count),
        Reply::NoError => out.int(0),
        Reply::SaslFailed(_) => out.buffer(None),
        Reply::SaslToken(token) => out.buffer(token.as_deref()),
        Reply::Identities(ids) => {
            out.count(ids.len());
            for id in ids {
                out.text(&id.scheme);
                out.text(&id.id);
            }
        }
    }
}

fn write_names(out: &mut BytesMut, names: &Names) {
    out.reserve(names.encoded_bytes() + ROOM_FOR_STAT);
    out.count(names.count());
    for part in names.parts() {
        out.extend_from_slice(part);
    }
}

/// Reads the header of a reply or watch event. Returns the xid, the error code or 0, and the body.
/// The code is a number, because a ZooKeeper server may send codes that [`Code`] lacks.
///
/// # Errors
/// [`Malformed`] if the frame is shorter than a header.
pub fn read_header(frame: Bytes) -> Result<(Xid, i32, Bytes), Malformed> {
    let mut reader = Reader::new(frame);
    let xid = Xid::new(reader.int()?);
    let _zxid = reader.long()?;
    let code = reader.int()?;
    Ok((xid, code, reader.rest()))
}

/// Reads the zxid in the header of a reply or an event, which is -1 if it has none. `frame` is
/// without its length.
pub fn read_zxid(frame: &[u8]) -> Option<Zxid> {
    Some(Zxid::from_wire(i64::from_be_bytes(*frame.get(4..)?.first_chunk()?)))
}

/// Reads the kind and the path of an event, without copying. `frame` is without its length.
pub fn read_event(frame: &[u8]) -> Option<(EventKind, &str)> {
    // After the header of 16 bytes come the kind, the state, the length of the path, and the path.
    let int = |at: usize| Some(i32::from_be_bytes(*frame.get(at..)?.first_chunk()?));
    let path = frame.get(28..)?.get(..usize::try_from(int(24)?).ok()?)?;
    Some((EventKind::from_wire(int(16)?)?, str::from_utf8(path).ok()?))
}

/// Reads the body of a reply to `getData` or `reconfig`: the data, which may be null, and the stat.
///
/// # Errors
/// [`Malformed`] if the body cannot be parsed.
pub fn read_data(body: Bytes) -> Result<(Option<Bytes>, Stat), Malformed> {
    let mut reader = Reader::new(body);
    Ok((reader.buffer()?, read_stat(&reader.rest())?))
}

/// Reads the stat with which a body ends: of `exists`, `getData`, `getChildren2` or `getACL`.
///
/// # Errors
/// [`Malformed`] if the body is too short.
pub fn read_stat(body: &Bytes) -> Result<Stat, Malformed> {
    Reader::new(body.slice(body.len().saturating_sub(STAT_BYTES)..)).stat()
}

/// Reads the ACL in the body of a reply to `getACL`.
///
/// # Errors
/// [`Malformed`] if the body cannot be parsed.
pub fn read_acl(body: Bytes) -> Result<Vec<Acl>, Malformed> {
    Ok(acl::read_list(&mut Reader::new(body))?.unwrap_or_default())
}

/// Reads the names in the body of a reply to `getChildren`.
///
/// # Errors
/// [`Malformed`] if the body cannot be parsed.
pub fn read_children(body: Bytes) -> Result<Vec<Text>, Malformed> {
    Ok(Reader::new(body).vector(Reader::text)?.unwrap_or_default())
}

/// Reads the identities in the body of a reply to `whoAmI`.
///
/// # Errors
/// [`Malformed`] if the body cannot be parsed.
pub fn read_identities(body: Bytes) -> Result<Vec<Id>, Malformed> {
    let identity =
        |reader: &mut Reader| Ok(Id::new(reader.text()?, reader.nullable_text()?.unwrap_or_default()));
    Ok(Reader::new(body).vector(identity)?.unwrap_or_default())
}

/// Reads the index and the error code of the operation at which a multi has failed, if it has.
///
/// # Errors
/// [`Malformed`] if the body cannot be parsed.
pub fn read_multi_failure(body: Bytes) -> Result<Option<(usize, i32)>, Malformed> {
    let mut reader = Reader::new(body);
    let mut index = 0;
    // All results of a failed multi are errors, which have the code 0 before the failed operation.
    // The header of an error result has the opcode -1, and is not `done`.
    while let (-1, false, _) = (reader.int()?, reader.boolean()?, reader.int()?) {
        match reader.int()? {
            0 => index += 1,
            code => return Ok(Some((index, code))),
        }
    }
    Ok(None)
}
