//! Implements the server process: client connections, operator interfaces, configuration.

pub mod admin;
mod apply_listener;
mod audit;
mod auth;
mod budget;
mod client;
pub mod config;
mod context;
pub mod explain;
pub mod log_output;
pub mod maintenance;
mod metrics;
pub mod migration;
mod recorder;
pub mod remote;
pub mod server;
mod serving;
mod session;
mod stats;
mod stuck_work;
mod throttle;
pub mod tls;
mod watch;

pub use auth::digest_identity;
