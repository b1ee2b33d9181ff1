//! Maps sessions to the client connections of this member.

pub(crate) mod drain;
pub(crate) mod event_block;
pub(crate) mod mailbox;
mod read_only;
mod registry;

pub(crate) use registry::{ConnectionSlot, ReadOnlyConnect, Registry};
