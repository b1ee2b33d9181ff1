//! Defines the steps of a generated test sequence.
//!
//! Steps do not depend on the replies of the servers. So every part of a sequence is a valid
//! sequence, which makes shrinking possible.

use std::fmt;

use bytes::Bytes;

use super::schema::FieldValue;
use super::{opcode, schema};

/// The zxid in a request. Absolute zxids differ between the servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ZxidRef {
    /// This many transactions before the last one that the session has seen.
    Last(i64),
    /// The same number on both servers.
    Fixed(i64),
}

/// A request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// Transaction id of the client (`xid`). `None` is the next number of the connection.
    pub xid: Option<i32>,
    /// Opcode.
    pub op: i32,
    /// Encoded record, which may be malformed.
    pub body: Bytes,
    /// Zxid that replaces the first eight bytes of the record.
    pub since: Option<ZxidRef>,
}

impl Request {
    /// Returns a request that contains no zxid.
    pub fn new(op: i32, body: impl Into<Bytes>) -> Self {
        Self { xid: None, op, body: body.into(), since: None }
    }

    /// Whether the server may close the connection after the reply.
    pub fn may_disconnect(&self) -> bool {
        match self.op {
            // The server may reject credentials. The others end the session or are for servers
            // only.
            opcode::AUTH
            | opcode::SASL
            | opcode::CLOSE_SESSION
            | opcode::CREATE_SESSION
            | opcode::DELETE_CONTAINER => true,
            op => !is_client_operation(op),
        }
    }

    /// Whether ZooKeeper may answer it out of order. No other request may be in flight with it.
    pub fn must_be_alone(&self) -> bool {
        self.may_disconnect()
    }
}

/// Whether clients may send this operation.
pub fn is_client_operation(op: i32) -> bool {
    matches!(op, 1..=9 | 11 | 12 | 14..=19 | 21 | 22 | 100..=107 | -11)
}

/// Variants of a reconnect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReconnectMode {
    /// With the correct password.
    Correct,
    /// With a wrong password.
    WrongPassword,
    /// With a session id that never existed.
    UnknownSession,
    /// With a last seen zxid that does not exist yet.
    FutureZxid,
    /// With the old form of the connect request, which lacks its last byte.
    OldFormat,
}

/// A step of a sequence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// A client sends requests, all at once. It connects first if it has no connection, and opens a
    /// session if it has none.
    Requests {
        /// Number of the client.
        client: usize,
        /// Its requests.
        requests: Vec<Request>,
    },
    /// A client closes its session, opens another one, and sends lists of watches first, as if it
    /// had set them before.
    SetWatches {
        /// Number of the client.
        client: usize,
        /// The request with the lists.
        request: Request,
    },
    /// A client closes its connection. Its session continues.
    Disconnect(usize),
    /// A client without a connection reconnects. Nothing happens if it is connected.
    Reconnect(usize, ReconnectMode),
    /// A client connects with this session timeout, in milliseconds, and closes the session.
    OpenAndClose(i32),
    /// A client connects and sends this request without credentials. Then it closes the session,
    /// with credentials if the server requires them.
    Unauthenticated(Request),
    /// A client sends bytes that are not a request.
    InvalidBytes {
        /// Number of the client.
        client: usize,
        /// The bytes.
        bytes: Bytes,
    },
}

impl Step {
    /// Returns the requests that the step carries.
    pub(super) fn requests(&self) -> &[Request] {
        match self {
            Self::Requests { requests, .. } => requests,
            Self::SetWatches { request, .. } | Self::Unauthenticated(request) => {
                std::slice::from_ref(request)
            }
            Self::Disconnect(_) | Self::Reconnect(..) | Self::OpenAndClose(_) | Self::InvalidBytes { .. } => {
                &[]
            }
        }
    }
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", schema::operation_name(self.op))?;
        if let Some(xid) = self.xid {
            write!(f, " (xid {xid})")?;
        }

        match schema::read_request(self.op, self.body.clone()) {
            Ok(fields) => {
                for (name, value) in fields {
                    let value = match (value, self.since) {
                        (FieldValue::Zxid(_), Some(ZxidRef::Last(back))) => format!("last seen - {back}"),
                        (FieldValue::Zxid(_), Some(ZxidRef::Fixed(zxid))) => zxid.to_string(),
                        (FieldValue::Text(text), _) => text,
                        (FieldValue::Number(number) | FieldValue::Zxid(number), _) => number.to_string(),
                        (other, _) => format!("{other:?}"),
                    };
                    write!(f, " {name}={value}")?;
                }
                Ok(())
            }
            Err(_) => write!(f, " malformed {}", schema::format_bytes(&self.body)),
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Requests { client, requests } => {
                write!(f, "client {client}:")?;
                for (index, request) in requests.iter().enumerate() {
                    write!(f, "{}{request}", if index == 0 { " " } else { "; " })?;
                }
                Ok(())
            }
            Self::SetWatches { client, request } => write!(f, "client {client}, in a new session: {request}"),
            Self::Disconnect(client) => write!(f, "client {client} disconnects"),
            Self::Reconnect(client, mode) => write!(f, "client {client} reconnects: {mode:?}"),
            Self::OpenAndClose(timeout) => write!(f, "a new client requests a timeout of {timeout} ms"),
            Self::Unauthenticated(request) => write!(f, "a client without credentials: {request}"),
            Self::InvalidBytes { client, bytes } => {
                write!(f, "client {client} sends bytes {}", schema::format_bytes(bytes))
            }
        }
    }
}
