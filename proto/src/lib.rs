//! Defines the types that all crates share, and their encodings.
//!
//! Bytes become a type here, once, and the other crates work with the types: identifiers such as
//! [`Zxid`] and [`SessionId`], [`ZnodePath`], [`Acl`], [`Stat`], error codes ([`Code`]), requests
//! and replies. [`limits`] has the bounds of the server, each with its consequence, and [`lease`]
//! the fractions of a session timeout.
//!
//! There are two encodings:
//!
//! * Clients speak ZooKeeper's Jute. [`jute`] decodes requests and encodes replies. For Corral's
//!   own clients, such as `corral member`, [`op`] encodes requests and [`jute`] decodes replies.
//! * Members use Protocol Buffers, for messages (`peer`), log entries (`log`) and the state on disk
//!   (`state`). These modules need the feature `peer`. Their code is generated from the `.proto`
//!   files and committed, and a test checks that it is current.
//!
//! # One request
//!
//! 1. [`jute::frame::take`] splits a frame off the received bytes.
//! 2. [`jute::request::read_header`] and [`jute::request::read_body`] turn it into a [`Request`].
//!    Its text and data share the buffer of the frame.
//! 3. The body of a write stays unparsed, so the log carries the client's own bytes. Each member
//!    parses it with [`jute::request::read_write`].
//! 4. The result is a [`Reply`] or a [`Code`], and [`jute::reply::write_reply`] encodes it.

pub mod acl;
pub mod arc_slice;
pub mod code;
pub mod event;
pub mod ids;
pub mod jute;
pub mod lease;
pub mod limits;
pub mod names;
pub mod op;
pub mod password;
pub mod path;
pub mod release;
pub mod reply;
pub mod request;
pub mod server_line;
pub mod server_list;
pub mod stat;

pub use acl::{Acl, Id, Permissions};
pub use arc_slice::ArcSlice;
/// Text that shares the buffer of the frame it was read from. A clone copies no bytes.
pub use bytestring::ByteString as Text;
pub use code::Code;
pub use event::{Event, EventKind};
pub use ids::{Attachment, ClusterId, MemberId, Seq, SessionId, Version, Xid, Zxid};
pub use names::Names;
pub use op::Op;
pub use path::ZnodePath;
pub use reply::Reply;
pub use request::{OpCode, Request};
pub use stat::Stat;

// Generated code refers to the following modules by the names of their protobuf packages.

/// Records of the replicated state, on disk and in snapshots.
#[cfg(feature = "peer")]
#[expect(missing_docs, reason = "documented in state.proto")]
pub mod state {
    include!("../generated/corral.state.rs");
}

/// Contents of a log entry.
#[cfg(feature = "peer")]
#[expect(missing_docs, reason = "documented in log.proto")]
pub mod log {
    include!("../generated/corral.log.rs");
}

/// Messages between members.
#[cfg(feature = "peer")]
#[allow(
    missing_docs,
    unreachable_pub,
    unused_qualifications,
    clippy::all,
    reason = "generated from peer.proto"
)]
pub mod peer {
    include!("../generated/corral.peer.rs");
}
