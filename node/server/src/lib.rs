//! Runs one member: its startup, its shutdown and its operator interfaces.
//!
//! [`server`] wires `node_core` to `consensus` and opens the ports. [`admin`] answers four-letter
//! words and serves the AdminServer with its console. [`maintenance`] executes the admin commands
//! that move the leader, drain a member or end a session. `recording` feeds the recorder, on which
//! explanations rest.

pub mod admin;
pub mod maintenance;
mod recording;
pub mod server;
