//! Decodes connect requests, and encodes and decodes their responses (`proto/protocol.md`,
//! "Connection start").

use bytes::{Bytes, BytesMut};

use super::frame;
use super::read::{Malformed, Reader};
use super::write::Writer;
use crate::request::ConnectRequest;
use crate::{SessionId, Zxid};

/// Length of every session password.
pub const PASSWORD_BYTES: usize = 16;

/// Reads a connect request. The `readOnly` field, which ZooKeeper 3.4 added, is optional.
///
/// # Errors
/// [`Malformed`] if the request is too short.
pub fn read_connect_request(frame: Bytes) -> Result<ConnectRequest, Malformed> {
    let mut reader = Reader::new(frame);
    let _protocol_version = reader.int()?;
    let last_zxid = Zxid::from_wire(reader.long()?);
    let timeout_ms = reader.int()?;
    let session = SessionId::from_wire(reader.long()?);
    let password = reader.buffer()?.unwrap_or_default();
    let read_only = if reader.is_empty() { None } else { Some(reader.boolean()?) };
    Ok(ConnectRequest { last_zxid, timeout_ms, session, password, read_only })
}

/// Writes the connect response that accepts a client.
///
/// `read_only` says whether the session is read-only. It must be `None` if the request
/// had no `readOnly` field: clients read a response of fixed length, with the field or without.
pub fn write_connect_response(
    out: &mut BytesMut,
    session: SessionId,
    password: &[u8; PASSWORD_BYTES],
    timeout_ms: i32,
    read_only: Option<bool>,
) {
    frame::put(out, |out| {
        let protocol_version = 0;
        out.int(protocol_version);
        out.int(timeout_ms);
        out.long(session.to_wire());
        out.buffer(Some(password));
        if let Some(read_only) = read_only {
            out.boolean(read_only);
        }
    });
}

/// Writes the connect response that rejects a client, because its session has expired or its
/// password is wrong. Clients cannot distinguish the two.
pub fn write_connect_rejection(out: &mut BytesMut, read_only: Option<bool>) {
    write_connect_response(out, SessionId::NONE, &[0; PASSWORD_BYTES], 0, read_only);
}

/// Reads the session and its password from a connect response.
///
/// # Errors
/// [`Malformed`] if the response is too short.
pub fn read_session(frame: Bytes) -> Result<(SessionId, Bytes), Malformed> {
    let mut reader = Reader::new(frame);
    let _version_and_timeout = reader.long()?;
    Ok((SessionId::from_wire(reader.long()?), reader.buffer()?.unwrap_or_default()))
}

/// Reads a connect response. Returns the session timeout in milliseconds, or `None` if the client
/// was rejected.
///
/// # Errors
/// [`Malformed`] if the response is too short.
pub fn read_connect_response(frame: Bytes) -> Result<Option<u32>, Malformed> {
    let mut reader = Reader::new(frame);
    let _protocol_version = reader.int()?;
    let timeout_ms = reader.int()?;
    Ok(u32::try_from(timeout_ms).ok().filter(|timeout_ms| *timeout_ms > 0))
}
