//! Compares Corral's replies and notifications with those of Apache ZooKeeper, field by field.
//!
//! Both servers receive the same seeded sequences of requests. Zxids are compared relative to the
//! start of the sequence, sessions by the order in which they were opened, and times only where two
//! of them must be equal. A difference is a bug in Corral, unless [`intended::INTENDED`] lists it.
//! The test has no model of the correct replies.

mod client_watches;
pub mod coverage;
mod encode;
pub mod exchange;
pub mod generate;
pub mod intended;
pub mod normalized;
mod reset;
pub mod restricted_paths;
pub mod runner;
pub mod schema;
mod server;
pub mod shrink;
pub mod step;
mod values;
