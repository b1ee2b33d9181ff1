//! Maps sessions to the client connections of this member.
//!
//! The sessions themselves are replicated, and live in `machine`. The [`registry`] knows which of
//! them are attached here, and routes the outcomes of apply to the [`mailbox`] of their connection.
//! [`drain`] decides which clients a draining member accepts, and [`read_only`] has the local
//! sessions of read-only mode.

pub mod drain;
pub mod mailbox;
mod read_only;
mod registry;

pub(crate) use registry::{ConnectionSlot, ReadOnlyConnect, Registry};
