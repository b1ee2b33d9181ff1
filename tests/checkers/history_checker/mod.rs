//! Checks that the replies to clients are consistent, whatever faults the members had.
//!
//! A [round](round::run) has two halves. First, clients send random requests from a seed while
//! faults are injected (`workload`, `sync_reader`), and record each request and reply with its time
//! and zxid (`client`). An observer that suffers no faults keeps the complete log, which is read at
//! the end (`reference_log`). Requests, replies and log are the [history](history::History).
//!
//! Then [`check`](fn@check), a pure function, looks for [violations] in the history:
//!
//! 1. `session_order` checks what zxids and times show: the replies of a session are in order, its
//!    zxid never decreases, and writes and syncs follow real time (`real_time`).
//! 2. `resolve_by_log` matches transactions with requests. Every acknowledged write must be in the
//!    log, and the log must contain nothing that no client requested. This also shows which
//!    unanswered writes were executed, when sessions ended, and when containers were deleted.
//! 3. `replay` executes all transactions on its own tree (`model`) in the order of their zxids.
//!    Each reply must be what that tree has at the zxid of the reply.
//! 4. `classify` names each wrong reply, by comparing it with the earlier and later states of its
//!    znode (`timeline`): a stale read, a lost write, a partial multi.
//! 5. [`linearizability`] trusts neither zxids nor the log. It searches for an order of the
//!    operations on each znode that explains all replies.
//!
//! For example, a client sends `setData /a`, and its member is killed before it answers. The client
//! records no reply and resumes its session elsewhere. Step 2 finds the write in the log at zxid 33
//! and checks that no later request of the session was executed before it. Step 3 executes it. If
//! another client has read the old data at zxid 35, step 4 reports a stale read.
//!
//! If the observer fell so far behind that it received a snapshot, its log is incomplete, and only
//! steps 1 and 5 run.
//!
//! The checker is tested with histories that are written by hand (`tests`), and with recorded
//! histories into which [bugs are injected](injected_bugs).

mod check;
mod classify;
pub mod client;
mod encoding;
pub mod history;
pub mod history_file;
pub mod injected_bugs;
pub mod linearizability;
pub mod log_transaction;
mod model;
mod real_time;
mod reference_log;
mod replay;
mod resolve_by_log;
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
