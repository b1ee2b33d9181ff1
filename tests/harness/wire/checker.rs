//! Checks each packet from a server against the outstanding requests on its connection.
//!
//! The [rules](super) that it enforces:
//!
//! * Each reply answers an open request, and replies are in the order of the requests. Only an
//!   *early* reply, which has the zxid 0, may overtake others, and only for a ping or a login.
//! * No event arrives while the client has sent nothing but logins.
//! * The zxid never goes back, with two exceptions after a reconnect. One is the reply to a *watch
//!   list* (`setWatches` or `setWatches2`), along with the events that the listed watches have
//!   missed. The other is an event of a *late watch*: one that was set on an earlier connection,
//!   and may be replicated only now.

use std::collections::{HashSet, VecDeque};
use std::fmt;

use bytes::{Bytes, BytesMut};
use proto::jute::connect::read_connect_request;
use proto::jute::frame;
use proto::jute::read::{Malformed, Reader};
use proto::path::ancestors;
use proto::{OpCode, SessionId, Text};

use crate::connection::{PING_XID, Packet, Reply, decode_packet};

/// Longer requests are not parsed. A four-letter word reads as such a length.
const REQUEST_BYTES_MAX: usize = 64 << 20;

/// A packet that ZooKeeper would not have sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WireViolation {
    /// The packet is neither a reply nor an event.
    MalformedPacket,
    /// No open request has the xid of this reply.
    UnsolicitedReply {
        /// The xid of the reply.
        xid: i32,
    },
    /// A reply has overtaken the reply to an older request.
    ReplyOutOfOrder {
        /// The xid of the reply.
        xid: i32,
        /// The xid of the oldest open request.
        oldest: i32,
    },
    /// A packet has a lower zxid than an earlier one.
    ZxidWentBack {
        /// The packet, without the body of a reply.
        packet: String,
        /// The highest zxid before it.
        highest: i64,
    },
    /// An event has arrived although the client has sent nothing but logins.
    EventDuringLogin {
        /// The path of the event.
        path: String,
    },
}

impl fmt::Display for WireViolation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::MalformedPacket => write!(f, "a packet is neither a reply nor an event"),
            Self::UnsolicitedReply { xid } => {
                write!(f, "unsolicited reply: no open request has the xid {xid}")
            }
            Self::ReplyOutOfOrder { xid, oldest } => {
                write!(f, "the reply to {xid} overtook the reply to {oldest}")
            }
            Self::ZxidWentBack { packet, highest } => {
                write!(f, "the zxid went back: {packet} after {highest:#x}")
            }
            Self::EventDuringLogin { path } => write!(f, "an event of {path} arrived during the login"),
        }
    }
}

impl std::error::Error for WireViolation {}

/// An operation that only servers use.
const CREATE_SESSION: i32 = -10;

/// Follows one connection from its first byte. It does no I/O, and accepts ZooKeeper too.
#[derive(Debug, Default)]
pub struct WireChecker {
    /// The beginning of a request that has not been sent completely.
    partial_request: BytesMut,
    has_connect_request: bool,
    has_connect_response: bool,
    /// Whether an earlier connection may have set watches that no list has replaced.
    may_have_late_watches: bool,
    /// Whether the client has sent what no client may send. Nothing is checked after that.
    has_lost_framing: bool,
    /// Oldest first.
    open_requests: VecDeque<OpenRequest>,
    /// Whether the client has sent a request other than a login.
    has_left_login: bool,
    highest_zxid: i64,
    /// The paths in all of the client's lists of watches.
    listed_paths: HashSet<Text>,
    /// Whether the last reply, not counting pings, was for a login or was an early reply to a watch
    /// list. Missed events may follow such a reply.
    may_precede_missed_events: bool,
}

#[derive(Clone, Copy, Debug)]
struct OpenRequest {
    xid: i32,
    kind: RequestKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RequestKind {
    Ping,
    Login,
    /// `setWatches2` can list all kinds of watches, and `setWatches` only one-shot watches.
    WatchList {
        has_all_kinds: bool,
    },
    Other,
}

impl RequestKind {
    const fn is_watch_list(self) -> bool {
        matches!(self, Self::WatchList { .. })
    }
}

impl WireChecker {
    /// Records bytes of the client, which may end within a request. Call it before the server can
    /// receive them.
    pub fn sent(&mut self, bytes: &[u8]) {
        if self.has_lost_framing {
            return;
        }
        self.partial_request.extend_from_slice(bytes);

        loop {
            match frame::take(&mut self.partial_request, REQUEST_BYTES_MAX) {
                Ok(None) => return,
                Ok(Some(request)) if !self.has_connect_request => {
                    self.has_connect_request = true;
                    self.may_have_late_watches =
                        read_connect_request(request).is_ok_and(|request| request.session != SessionId::NONE);
                }
                // A server closes the connection at a request without a header.
                Ok(Some(request)) => self.record_request(request).unwrap_or_default(),
                Err(_) => {
                    self.has_lost_framing = true;
                    return;
                }
            }
        }
    }

    /// Checks the next packet of the server, without its length.
    ///
    /// # Errors
    /// If it breaks a rule.
    pub fn received(&mut self, packet: &Bytes) -> Result<(), WireViolation> {
        let is_connect_response = !std::mem::replace(&mut self.has_connect_response, true);
        if is_connect_response || self.has_lost_framing {
            return Ok(());
        }

        match decode_packet(packet.clone()).map_err(|_| WireViolation::MalformedPacket)? {
            Packet::Reply(reply) => self.check_reply(&reply),
            Packet::Event { zxid, path, .. } => self.check_event(zxid, path),
        }
    }

    /// Adds a request to the open ones, and notes the paths in it if it is a watch list.
    fn record_request(&mut self, request: Bytes) -> Result<(), Malformed> {
        let mut reader = Reader::new(request);
        let xid = reader.int()?;
        let op = reader.int()?;
        // ZooKeeper answers this with a second connect response, which has no header.
        self.has_lost_framing |= op == CREATE_SESSION;

        let kind = match OpCode::from_wire(op) {
            Some(OpCode::Ping) => RequestKind::Ping,
            Some(OpCode::Auth | OpCode::Sasl) => RequestKind::Login,
            Some(OpCode::SetWatches) => RequestKind::WatchList { has_all_kinds: false },
            Some(OpCode::SetWatches2) => RequestKind::WatchList { has_all_kinds: true },
            _ => RequestKind::Other,
        };

        self.open_requests.push_back(OpenRequest { xid, kind });
        self.has_left_login |= kind != RequestKind::Login;

        if kind.is_watch_list() {
            let _relative_zxid = reader.long()?;
            while !reader.is_empty() {
                self.listed_paths.extend(reader.vector(Reader::text)?.unwrap_or_default());
            }
        }
        Ok(())
    }

    fn check_reply(&mut self, &Reply { xid, zxid, err, .. }: &Reply) -> Result<(), WireViolation> {
        // The reply to a ping has the reserved xid, unless the server has rejected the ping.
        let reply_xid = |request: &OpenRequest| match request.kind {
            RequestKind::Ping if err == 0 => PING_XID,
            _ => request.xid,
        };
        let oldest = self.open_requests.front().map_or(xid, reply_xid);
        let position = self.open_requests.iter().position(|request| reply_xid(request) == xid);
        let Some(request) = position.and_then(|position| self.open_requests.remove(position)) else {
            return Err(WireViolation::UnsolicitedReply { xid });
        };

        // Corral may answer a ping early, and ZooKeeper may answer a login early.
        let may_overtake = matches!(request.kind, RequestKind::Ping | RequestKind::Login) && zxid == 0;
        if xid != oldest && !may_overtake {
            return Err(WireViolation::ReplyOutOfOrder { xid, oldest });
        }

        if request.kind != RequestKind::Ping {
            self.may_precede_missed_events = zxid == 0;
        }
        if request.kind == (RequestKind::WatchList { has_all_kinds: true }) {
            self.may_have_late_watches = false;
        }

        let may_be_old = request.kind.is_watch_list();
        self.check_zxid(zxid, may_be_old, || format!("the reply to {xid}"))
    }

    fn check_event(&mut self, zxid: i64, path: String) -> Result<(), WireViolation> {
        if !self.has_left_login {
            return Err(WireViolation::EventDuringLogin { path });
        }

        let may_be_old =
            self.may_have_late_watches || (zxid < self.highest_zxid && self.may_be_missed_event(&path));
        self.check_zxid(zxid, may_be_old, || format!("an event of {path}"))
    }

    /// The missed events of a watch list precede its reply, unless the reply is early or the events
    /// need a login.
    fn may_be_missed_event(&self, path: &str) -> bool {
        let has_open_list = self.open_requests.iter().any(|request| request.kind.is_watch_list());
        let is_listed =
            std::iter::once(path).chain(ancestors(path)).any(|path| self.listed_paths.contains(path));
        is_listed && (has_open_list || self.may_precede_missed_events)
    }

    fn check_zxid(
        &mut self,
        zxid: i64,
        may_be_old: bool,
        describe: impl FnOnce() -> String,
    ) -> Result<(), WireViolation> {
        let highest = self.highest_zxid;
        if 0 < zxid && zxid < highest && !may_be_old {
            return Err(WireViolation::ZxidWentBack {
                packet: format!("{} with {zxid:#x}", describe()),
                highest,
            });
        }
        self.highest_zxid = highest.max(zxid);
        Ok(())
    }
}
