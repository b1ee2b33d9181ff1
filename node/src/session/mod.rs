//! Maps sessions to the client connections of this member.

pub(crate) mod mailbox;
mod read_only;
mod registry;
pub(crate) mod unconfirmed;

pub(crate) use registry::{ConnectionSlot, ReadOnlyConnect, Registry};
