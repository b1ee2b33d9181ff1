//! Checks that the replies to clients are consistent, whatever faults the members had.
//!
//! The clients of one [round](round::run) send random requests from a seed and record each request
//! and reply with its zxid. The [check](fn@check) is a pure function of this
//! [history](history::History). It replays the writes in the order of their zxids and compares each
//! reply with the expected one. A [linearizability search](linearizability) covers what zxids
//! cannot decide. The complete [log](log_transaction) of a reference observer shows the outcome of
//! unanswered writes and the end of each session. Without the log, both are derived from other
//! replies.

mod check;
mod classify;
pub mod client;
mod conflicts;
mod encoding;
mod explain_reply;
pub mod history;
pub mod history_file;
pub mod injected_bugs;
mod last_seen;
pub mod linearizability;
pub mod log_transaction;
mod model;
mod pending;
mod real_time;
mod reference_log;
mod replay;
mod resolve_by_log;
mod resolve_by_reads;
pub mod round;
mod session_order;
mod stat_serde;
mod sync_reader;
mod timeline;
pub mod violations;
pub mod workload;

#[cfg(test)]
mod tests;

pub use check::check;
