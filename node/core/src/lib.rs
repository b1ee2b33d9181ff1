//! Serves the clients of one member: connections, sessions and watches.
//!
//! This crate is the path of every request, and depends on no tool for operators. It reports what
//! it does to [`node_telemetry`], where those tools read it.
//!
//! # One write
//!
//! 1. [`client`] accepts the connection, with the TLS and logins of [`node_security`].
//!    [`serving`] says whether this member may open its [`session`].
//! 2. The connection reads a request when `overload` control has room for it. It answers a
//!    read from the local replica, and proposes a write to `consensus`.
//! 3. `consensus` applies the write on each member, and calls `apply_listener`. That lets `watch`
//!    fire the watches, and then puts the reply into the mailbox of the session.
//! 4. Each connection sends what its mailbox holds, and the `events` of its persistent watches.
//!
//! [`builder`] joins these parts into the [`context`] that all connections share. It opens no
//! socket, so [`simulated`] builds the same member for simulations.

mod apply_listener;
pub mod builder;
pub mod client;
pub mod context;
mod events;
mod overload;
pub mod serving;
pub mod session;
pub mod simulated;
pub mod stuck_work;
mod watch;
