//! Collects a member's telemetry: metrics, traffic statistics, recent events and log output.
//!
//! The request path only writes to this crate. Four-letter words, the AdminServer and
//! `node_explain` read from it. All memory use is bounded, and nothing here makes a request wait
//! for a disk.
//!
//! * [`metrics`] declares each counter and summary once, for `mntr` and Prometheus.
//! * [`stats`] counts the traffic of each connection, and totals it for the member.
//! * [`recorder`] keeps recent events in ring buffers, from which `corral explain` answers.
//! * [`log_output`] writes log lines on a dedicated thread.

pub mod log_output;
pub mod metrics;
pub mod recorder;
pub mod stats;
