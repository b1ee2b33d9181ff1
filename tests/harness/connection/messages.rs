//! Defines the messages between client and member, and their encoding.

use std::io::{self, ErrorKind};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use proto::jute::frame;
use proto::jute::read::{Malformed, Reader};
use proto::jute::write::Writer;
use proto::{OpCode, Stat};

use crate::Op;

/// Xid of pings and of their replies.
pub const PING_XID: i32 = -2;

/// Why a session cannot continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionLost {
    /// A member answered that the session does not exist.
    Expired,
    /// A member answered with the id of another session.
    OtherSession(i64),
    /// No member accepted the session in time.
    Unreachable,
}

/// The first request of a client. It holds all that a session keeps from one connection to the
/// next.
#[derive(Clone, Debug)]
pub struct ConnectRequest {
    /// Last zxid that the client saw.
    pub last_zxid: i64,
    /// Requested session timeout in milliseconds.
    pub timeout_ms: i32,
    /// Session id; 0 requests a new session.
    pub session: i64,
    /// Password of the session.
    pub password: Vec<u8>,
    /// Last field of the request. Old clients do not send it.
    pub read_only: Option<bool>,
}

impl ConnectRequest {
    /// Requests a new session.
    pub fn new(timeout_ms: i32) -> Self {
        Self { last_zxid: 0, timeout_ms, session: 0, password: vec![0; 16], read_only: Some(false) }
    }

    /// Requests to continue a session.
    pub fn resume(response: &ConnectResponse, last_zxid: i64) -> Self {
        Self {
            last_zxid,
            timeout_ms: response.timeout_ms,
            session: response.session,
            password: response.password.clone(),
            read_only: Some(false),
        }
    }

    /// Applies the response to this request, so that the request resumes the session from now on.
    ///
    /// # Errors
    /// If the member has refused the session.
    pub fn accept(&mut self, response: &ConnectResponse) -> Result<(), SessionLost> {
        if response.session == 0 {
            return Err(SessionLost::Expired);
        }
        if self.session != 0 && response.session != self.session {
            return Err(SessionLost::OtherSession(response.session));
        }

        *self = Self::resume(response, self.last_zxid);
        Ok(())
    }

    /// The session timeout.
    pub fn timeout(&self) -> Duration {
        Duration::from_millis(u64::try_from(self.timeout_ms).unwrap_or_default())
    }
}

/// A server's answer to a connect request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectResponse {
    /// Length of the answer without its length prefix.
    pub bytes: usize,
    /// Always 0.
    pub protocol_version: i32,
    /// Negotiated session timeout in milliseconds; 0 if the session is rejected.
    pub timeout_ms: i32,
    /// Session id; 0 if the session is rejected.
    pub session: i64,
    /// Password of the session.
    pub password: Vec<u8>,
    /// Whether the member is read-only. Old servers do not send it.
    pub read_only: Option<bool>,
}

/// A message from a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Packet {
    /// A watch event.
    Event {
        /// The zxid in the header.
        zxid: i64,
        /// Event type: 1 created, 2 deleted, 3 data changed, 4 children changed.
        kind: i32,
        /// Path of the znode.
        path: String,
    },
    /// The reply to a request.
    Reply(Reply),
}

/// The reply to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    /// Xid of the request.
    pub xid: i32,
    /// Last zxid that the member had applied.
    pub zxid: i64,
    /// 0 or the error code.
    pub err: i32,
    /// Encoded record.
    pub body: Bytes,
}

impl Reply {
    fn read<T>(&self, read: impl FnOnce(&mut Reader) -> Result<T, Malformed>) -> T {
        assert_eq!(self.err, 0, "an error reply has no record: {self:?}");
        read(&mut Reader::new(self.body.clone()))
            .unwrap_or_else(|_| panic!("the reply has an unexpected record: {self:?}"))
    }

    /// Decodes the record of create and sync.
    ///
    /// # Panics
    /// This and the following functions panic if the reply is an error or has a different record.
    pub fn path(&self) -> String {
        self.read(|r| Ok(r.text()?.to_string()))
    }

    /// Decodes the record of create2.
    pub fn path_and_stat(&self) -> (String, Stat) {
        self.read(|r| Ok((r.text()?.to_string(), read_stat(r)?)))
    }

    /// Decodes the record of exists and setData.
    pub fn stat(&self) -> Stat {
        self.read(read_stat)
    }

    /// Decodes the record of getData.
    pub fn data(&self) -> (Option<Bytes>, Stat) {
        self.read(|r| Ok((r.buffer()?, read_stat(r)?)))
    }

    /// Decodes the record of getChildren and sorts the names.
    pub fn children(&self) -> Vec<String> {
        let mut names = self.read(|r| Ok(r.vector(|r| Ok(r.text()?.to_string()))?.unwrap_or_default()));
        names.sort();
        names
    }

    /// Decodes the record of whoAmI as sorted `scheme:user` texts.
    pub fn identities(&self) -> Vec<String> {
        let id = |r: &mut Reader| Ok(format!("{}:{}", r.text()?, r.text()?));
        let mut ids = self.read(|r| Ok(r.vector(id)?.unwrap_or_default()));
        ids.sort();
        ids
    }

    /// Decodes the ACL in the record of getACL as `permissions scheme:id` texts.
    pub fn acl(&self) -> Vec<String> {
        let line = |r: &mut Reader| Ok(format!("{} {}:{}", r.int()?, r.text()?, r.text()?));
        self.read(|r| Ok(r.vector(line)?.unwrap_or_default()))
    }

    /// Whether the request has failed. A failed multi has no error in its header, but the type of
    /// its first result is -1.
    pub fn is_failure(&self, op: &Op) -> bool {
        self.err != 0
            || (op.opcode == OpCode::Multi.to_wire() && self.body.starts_with(&[0xff, 0xff, 0xff, 0xff, 0]))
    }

    /// Decodes the error codes in a multi's record. This works only for failed multis and for
    /// multis of deletes and checks, whose results have no record of their own.
    pub fn multi_errors(&self) -> Vec<i32> {
        self.read(|r| {
            let mut errors = Vec::new();
            loop {
                let kind = r.int()?;
                let done = r.boolean()?;
                let err = r.int()?;
                if done {
                    return Ok(errors);
                }

                if kind == -1 {
                    assert_eq!(r.int()?, err, "a failed multi repeats each error code");
                }
                errors.push(err);
            }
        })
    }
}

/// Reads the stat of a znode.
pub fn read_stat(r: &mut Reader) -> Result<Stat, Malformed> {
    Ok(Stat {
        czxid: r.long()?,
        mzxid: r.long()?,
        ctime: r.long()?,
        mtime: r.long()?,
        version: r.int()?,
        cversion: r.int()?,
        aversion: r.int()?,
        ephemeral_owner: r.long()?,
        data_length: r.int()?,
        num_children: r.int()?,
        pzxid: r.long()?,
    })
}

/// Encodes a connect request as a frame. The request may be invalid.
pub fn encode_connect_request(request: &ConnectRequest) -> BytesMut {
    let mut out = BytesMut::new();
    frame::put(&mut out, |out| {
        out.int(0);
        out.long(request.last_zxid);
        out.int(request.timeout_ms);
        out.long(request.session);
        out.buffer(Some(&request.password));
        if let Some(read_only) = request.read_only {
            out.boolean(read_only);
        }
    });
    out
}

/// Encodes a request as a frame.
pub fn encode_request(xid: i32, op: &Op) -> BytesMut {
    let mut out = BytesMut::with_capacity(16 + op.body.len());
    op.put(&mut out, xid);
    out
}

/// A create with null data and any ACL. Each entry has permissions, a scheme and an id.
pub fn create_with_acl_entries<'a>(
    path: &str,
    flags: i32,
    entries: impl ExactSizeIterator<Item = (i32, &'a str, impl AsRef<str>)>,
) -> Op {
    Op::raw(OpCode::Create.to_wire(), |out| {
        out.text(path);
        out.buffer(None);
        out.count(entries.len());
        for (permissions, scheme, id) in entries {
            out.int(permissions);
            out.text(scheme);
            out.text(id.as_ref());
        }
        out.int(flags);
    })
}

/// Decodes the answer to a connect request.
pub fn decode_connect_response(frame: Bytes) -> io::Result<ConnectResponse> {
    read_connect_response(frame)
        .map_err(|_| io::Error::new(ErrorKind::InvalidData, "invalid answer to a connect request"))
}

/// Decodes a reply or an event.
///
/// # Errors
/// If it is neither.
pub fn decode_packet(frame: Bytes) -> io::Result<Packet> {
    read_packet(frame).map_err(|_| io::Error::new(ErrorKind::InvalidData, "neither a reply nor an event"))
}

fn read_connect_response(frame: Bytes) -> Result<ConnectResponse, Malformed> {
    let bytes = frame.len();
    let mut r = Reader::new(frame);
    Ok(ConnectResponse {
        bytes,
        protocol_version: r.int()?,
        timeout_ms: r.int()?,
        session: r.long()?,
        password: r.buffer()?.ok_or(Malformed)?.to_vec(),
        read_only: if r.is_empty() { None } else { Some(r.boolean()?) },
    })
}

fn read_packet(frame: Bytes) -> Result<Packet, Malformed> {
    let mut r = Reader::new(frame);
    let xid = r.int()?;
    let zxid = r.long()?;
    let err = r.int()?;

    // The xid -1 marks an event.
    if xid != -1 {
        return Ok(Packet::Reply(Reply { xid, zxid, err, body: r.rest() }));
    }

    let kind = r.int()?;
    let _state = r.int()?;
    Ok(Packet::Event { zxid, kind, path: r.text()?.to_string() })
}
