//! Observes a member: its metrics, its traffic, its recent past and its log output.
//!
//! The request path only writes here. Four-letter words, the AdminServer and `node_explain` read.
//! Everything has a fixed limit of memory, and nothing makes a request wait for a disk.
//!
//! * [`metrics`] declares each counter and summary once, for `mntr` and Prometheus.
//! * [`stats`] counts the traffic of each connection, and sums it up for the member.
//! * [`recorder`] keeps recent events in rings, from which `corral explain` answers.
//! * [`log_output`] writes log lines on a thread of its own.

pub mod log_output;
pub mod metrics;
pub mod recorder;
pub mod stats;
