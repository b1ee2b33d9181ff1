//! Runs one member: its start and stop, and its interfaces for operators.
//!
//! [`server`] joins `node_core` with `consensus` and opens the ports. [`admin`] answers four-letter
//! words and serves the AdminServer with its console. [`maintenance`] carries out the orders that
//! change something.

pub mod admin;
pub mod maintenance;
pub mod server;
