//! Maps sessions to the client connections of this member.

pub mod drain;
pub mod mailbox;
mod read_only;
mod registry;

pub(crate) use registry::{ConnectionSlot, ReadOnlyConnect, Registry};
