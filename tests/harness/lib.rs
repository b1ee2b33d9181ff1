//! Starts real ensembles for tests and observes them from outside, as clients and operators do.
//!
//! An [`Ensemble`] is a set of server processes on loopback. A [`Connection`] speaks the
//! client protocol frame by frame. A [`Session`] behaves like a client library and moves to
//! the next member when it loses one. A [`Load`] consists of many sessions that record every reply.
//! [`load_check::check_load`] compares these records with the final state of each member.
//!
//! With `CORRAL_TEST_SERVER=apache` in the environment, the ensembles run Apache ZooKeeper from
//! Debian's package, and with `apache-3.9` a later release. This shows the behaviour to expect.

pub mod certificates;
#[path = "../checker/mod.rs"]
pub mod checker;
mod clock;
mod concurrency;
pub mod connection;
pub mod containers;
#[path = "../differential/mod.rs"]
pub mod differential;
pub mod disk_faults;
pub mod ensemble;
#[path = "../faults/mod.rs"]
pub mod faults;
pub mod idle_sessions;
pub mod load;
pub mod load_check;
mod options;
pub mod ports;
mod preload;
mod probes;
pub mod python;
pub mod relay;
mod server;
pub mod session;
pub mod tree;
pub mod wait;
#[path = "../watch_checker/mod.rs"]
pub mod watch_checker;
pub mod watcher;

pub use connection::{ConnectResponse, Connection, Packet};
pub use ensemble::{Ensemble, accepts_sessions};
pub use idle_sessions::IdleSessions;
pub use load::Load;
pub use options::EnsembleOptions;
pub use proto::op;
pub use proto::op::Op;
pub use server::{
    ServerKind, corral_binary, first_release, java_class_path, missing_first_release, scratch_directory,
};
pub use session::{CallOutcome, Session};
pub use watcher::Watcher;
