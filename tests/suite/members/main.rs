//! Tests real members on loopback from outside, as clients and operators see them.
#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

mod admin;
mod advice;
mod age;
mod auth;
mod backup;
mod broken_connections;
mod catch_up;
mod copies;
mod digest;
mod disk;
mod distance;
mod exactly_once;
mod explain;
mod failover;
mod fresh_reads;
mod graceful_shutdown;
mod gray_failures;
mod hostile;
mod keeper_port;
mod lagging_members;
mod limits;
mod memory_limit;
mod neighbours;
mod opcode;
mod operators;
mod protocol;
mod read_only;
mod reconfig;
mod reconnect_storm;
mod rust_client;
mod stale_view;
mod starts;
mod ttl_and_quotas;
mod watch_limit;
mod watched_load;
mod znode_commands;

/// The permissions of an ACL entry that allows everything: read, write, create, delete and admin.
const ALL_PERMISSIONS: i32 = 31;
/// The permission only to read.
const READ_PERMISSION: i32 = 1;
/// The permission only to write.
const WRITE_PERMISSION: i32 = 2;
