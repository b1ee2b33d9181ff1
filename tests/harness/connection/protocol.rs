//! Keeps the client's state of one connection, without any I/O.

use std::io::{self, ErrorKind};

use bytes::{Bytes, BytesMut};
use proto::OpCode;
use proto::jute::frame;

use super::messages::{ConnectRequest, PING_XID, encode_connect_request, encode_request};
use crate::Op;
use crate::wire::WireChecker;

/// Xid of `auth` requests and of their replies.
const AUTH_XID: i32 = -4;

/// Upper limit for the size of a reply. Tests read larger replies than clients do.
const REPLY_BYTES_MAX: usize = 64 << 20;

/// Turns requests into bytes and bytes into frames, and checks the [rules of the
/// wire](crate::wire).
///
/// Its driver must send all bytes that it returns, in order.
#[derive(Debug, Default)]
pub struct ClientProtocol {
    /// The driver appends what it receives.
    pub received: BytesMut,
    last_xid: i32,
    pub(super) checker: WireChecker,
}

impl ClientProtocol {
    /// Encodes the first request of the connection.
    pub fn connect_request(&mut self, request: &ConnectRequest) -> BytesMut {
        let frame = encode_connect_request(request);
        self.checker.sent(&frame);
        frame
    }

    /// Encodes a request with the xid that a client library would choose, and returns both.
    pub fn request(&mut self, op: &Op) -> (i32, BytesMut) {
        let xid = match OpCode::from_wire(op.opcode) {
            Some(OpCode::Ping) => PING_XID,
            Some(OpCode::Auth) => AUTH_XID,
            _ => {
                self.last_xid += 1;
                self.last_xid
            }
        };
        (xid, self.request_as(xid, op))
    }

    /// Encodes a request with the given xid.
    pub fn request_as(&mut self, xid: i32, op: &Op) -> BytesMut {
        let frame = encode_request(xid, op);
        self.checker.sent(&frame);
        frame
    }

    /// Takes the next frame, if all of it has been received.
    ///
    /// # Errors
    /// If the frame is too long.
    ///
    /// # Panics
    /// If the member breaks a rule of the wire.
    pub fn next_frame(&mut self) -> io::Result<Option<Bytes>> {
        let frame = frame::take(&mut self.received, REPLY_BYTES_MAX)
            .map_err(|overlong| io::Error::new(ErrorKind::InvalidData, overlong))?;
        if let Some(frame) = &frame {
            self.checker.received(frame).unwrap_or_else(|violation| panic!("{violation}"));
        }
        Ok(frame)
    }
}
