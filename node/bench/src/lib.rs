//! Generates load on a ZooKeeper-compatible ensemble and measures it.
//!
//! The generator implements the client protocol itself, so that the results do not depend on a
//! client library. A few threads drive many connections, each with many requests in flight. The
//! threads share only a progress counter.
//!
//! [`run()`] is the command `corral bench`. The comparison with other servers uses the steps of a
//! [`Benchmark`] instead, so that it can observe the members between them.

mod benchmark;
mod client;
mod connection;
mod fanout;
mod group;
mod load;
mod measurements;
mod mix;
mod open;
mod options;
mod plot;
mod progress;
mod run;
mod servers;
mod sessions;
mod stream;
mod table;
mod znodes;

pub use benchmark::{Benchmark, Outcome};
pub use group::ClientGroup;
pub use mix::Mix;
pub use options::{BenchOptions, Workload};
pub use run::run;
pub use servers::{Call, Servers};
pub use table::Row;
