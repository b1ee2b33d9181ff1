//! Defines the types that all crates share, and their encodings.
//!
//! The types are identifiers ([`Zxid`], [`SessionId`]), error codes ([`Code`]), client requests
//! ([`Request`]) and replies ([`Reply`]). [`jute`] alone knows how they are encoded for
//! clients. Nothing here has behaviour of its own.

pub mod acl;
pub mod arc_slice;
pub mod code;
pub mod event;
pub mod ids;
pub mod jute;
pub mod limits;
pub mod op;
pub mod path;
pub mod reply;
pub mod request;
pub mod server_line;
pub mod stat;

pub use acl::{Acl, Id, Permissions};
pub use arc_slice::ArcSlice;
/// Text that shares the buffer of the frame it was read from. A clone copies no bytes.
pub use bytestring::ByteString as Text;
pub use code::Code;
pub use event::{Event, EventKind};
pub use ids::{Attachment, ClusterId, MemberId, Seq, SessionId, Version, Xid, Zxid};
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
