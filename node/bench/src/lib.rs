//! Generates load on a ZooKeeper-compatible ensemble and measures it.
//!
//! The generator implements the client protocol itself, so that the results do not depend on a
//! client library. A few threads drive many connections, each with many requests in flight. The
//! threads share only a progress counter.

mod client;
mod connection;
mod fanout;
mod load;
mod measurements;
mod mix;
mod open;
mod options;
mod plot;
mod run;
mod sessions;
mod table;
mod znodes;

pub use connection::{Call, log_in_with};
pub use mix::Mix;
pub use options::{BenchOptions, Workload};
pub use run::run;
