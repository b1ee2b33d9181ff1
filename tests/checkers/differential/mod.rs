//! Compares Corral's replies and notifications with those of Apache ZooKeeper, field by field.
//!
//! Both servers receive the same seeded sequences of requests. Zxids are compared relative to the
//! start of the sequence, sessions by the order in which they were opened, and times only where two
//! of them must be equal. A difference is a bug in Corral, unless [`intended::INTENDED`] lists it.
//! The test has no model of the correct replies.
//!
//! One sequence goes through these modules:
//!
//! 1. [`generate`] turns a seed into [steps](step). Most steps are *bursts*: requests that one
//!    client sends all at once.
//! 2. [`runner`] resets both servers and runs each step on both. After a step, the clients send a
//!    *barrier* request, whose reply shows that all events have arrived.
//! 3. `server` converts what arrives into [normalized] messages. What one client received from both
//!    servers is an [exchange].
//! 4. [`intended`] removes the known differences from the exchange. The rest must be equal.
//! 5. If it is not, [`shrink`] looks for a shorter sequence with the same difference.

mod client_watches;
pub mod coverage;
mod encode;
pub mod exchange;
pub mod generate;
pub mod intended;
pub mod normalized;
mod opcode;
mod reset;
pub mod restricted_paths;
pub mod runner;
pub mod schema;
mod server;
pub mod shrink;
pub mod step;
mod values;
