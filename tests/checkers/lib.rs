//! Runs random workloads against an ensemble, and checks what its clients have seen.
//!
//! Each checker has a different oracle:
//!
//! | checker | compares |
//! |---|---|
//! | [`history_checker`] | each reply with the log |
//! | [`watch_checker`] | the events of each session with those that its watches require |
//! | [`client_audit`] | the caches of real client libraries with the tree |
//! | [`mixed_workload`] | each client's behaviour with how an overloaded member treats it |
//! | [`differential`] | each reply with that of ZooKeeper |
//!
//! The suites run them briefly, and the programs in `tests/tools` for any length of time.

pub mod client_audit;
pub mod differential;
pub mod history_checker;
pub mod mixed_workload;
pub mod watch_checker;
