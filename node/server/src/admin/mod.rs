//! Serves the operator interfaces: four-letter words, AdminServer commands and metrics.
//!
//! Existing scripts and dashboards parse these answers, so their names and formats are ZooKeeper's.
//! Most answers are a pure function of a `Report`, which `report` collects from the replica, the
//! statistics, the metrics and the `host`. Tests therefore check the exact output without a server.
//!
//! | interface | transport | chooses the answer | writes it |
//! |---|---|---|---|
//! | four-letter words | the client port | `four_letter` | `four_letter/text.rs` |
//! | AdminServer | `http` | `commands` | `json` |
//! | Prometheus | `http` | | `prometheus` |
//!
//! All three take their metrics from the samples of the report, and from the values that `gauges`
//! computes from it. `monitor` flattens them into the names and numbers of `mntr`.
//!
//! # The path of a command
//!
//! 1. `http/server.rs` accepts `GET /commands/srst`, and `http/access.rs` checks that the caller
//!    may use the command. `endpoints` says what each needs, and `credentials` and `token` verify
//!    it.
//! 2. The handler collects a report, and `commands` chooses the answer without side effects. If the
//!    command changes something, the answer names an `action`: here, resetting the statistics.
//! 3. The handler performs the action and sends the JSON.
//!
//! The commands that move the leader, drain a member or end a session are in `maintenance`.
//! `client_questions` answers `corral explain` on the client ports.
//!
//! Lists of all watches (`watch_listing`) and all sessions (`dump`) are too large for a report.
//! `streamed_listing` collects them on a blocking thread, a limited number at a time.

mod action;
mod backup_age;
mod client_questions;
mod commands;
mod credentials;
mod dump;
mod endpoints;
mod four_letter;
mod gauges;
mod host;
mod http;
mod identity;
mod json;
mod maintenance;
mod monitor;
mod prometheus;
mod report;
mod state;
mod streamed_listing;
#[cfg(test)]
mod test_report;
mod token;
mod watch_listing;

pub(crate) use client_questions::ClientQuestions;
pub use endpoints::{Interface, Need, endpoints};
pub(crate) use four_letter::FourLetterWords;
pub use http::refusal::RefusalReason;
pub(crate) use http::{HttpServer, admin_routes, metrics_routes};
pub use identity::ServerIdentity;
pub(crate) use state::AdminState;
pub use token::AdminToken;
