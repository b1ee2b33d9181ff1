//! Tests real members on loopback from outside, as clients see them.
#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

mod admin;
mod age;
mod auth;
mod broken_connections;
mod catch_up;
mod distance;
mod exactly_once;
mod failover;
mod fresh_reads;
mod gray_failures;
mod hostile;
mod keeper_port;
mod lagging_members;
mod limits;
mod memory_limit;
mod neighbours;
mod opcode;
mod protocol;
mod read_only;
mod reconfig;
mod reconnect_storm;
mod rust_client;
mod stale_view;
mod ttl_and_quotas;
mod watch_limit;

use harness::permissions::{ALL_PERMISSIONS, READ_PERMISSION, WRITE_PERMISSION};
