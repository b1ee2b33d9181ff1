//! Encodes and decodes the client protocol (`proto/protocol.md`, "Framing" to "Records").
//!
//! All numbers are big endian. The format is ZooKeeper's Jute.

pub(crate) mod acl;
pub mod chunked_reply;
pub mod connect;
pub mod frame;
mod keeper;
mod multi;
mod multi_reply;
pub mod read;
pub mod reply;
pub mod request;
pub mod write;

pub use read::Malformed;

#[cfg(test)]
mod tests;
