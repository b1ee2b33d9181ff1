//! Tests what operators do with real members on loopback: commands, backups, repairs and mistakes.
#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

mod advice;
mod backup;
mod copies;
mod digest;
mod disk;
mod explain;
mod graceful_shutdown;
mod operators;
mod starts;
mod znode_commands;

use harness::permissions::{ALL_PERMISSIONS, READ_PERMISSION, WRITE_PERMISSION};
