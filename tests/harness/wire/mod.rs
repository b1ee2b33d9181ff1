//! Checks that a server keeps the rules of `docs/protocol.md`, "Rules of the wire".
//!
//! Client libraries rely on habits of ZooKeeper that no specification states, and each relies on
//! different ones. A test client that tolerates a deviation would hide it. So every connection of
//! a test passes its bytes to a [`WireChecker`], whatever else the test is about.

mod checker;
#[cfg(test)]
mod checker_tests;

pub use checker::{WireChecker, WireViolation};
