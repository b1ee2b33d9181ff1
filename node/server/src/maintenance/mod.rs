//! Executes the admin commands that move the leadership, drain a member or end a session.
//!
//! The operator may send a command to any member. That member validates it, forwards it to the
//! member concerned (`calls`), and waits for the result. None of this is stored in the replicated
//! state.
//!
//! | command | file | the rest of the work |
//! |---|---|---|
//! | `corral leader` | `leader` | `consensus` checks the successor and transfers |
//! | `corral drain` | `drain` | `session/drain.rs` decides who may connect |
//! | `corral end-session` | `session` | the leader proposes an expiry |
//!
//! # The path of a drain
//!
//! 1. `corral drain 2` calls the AdminServer of member 1. `admin/maintenance.rs` checks that the
//!    caller is an administrator, and writes the audit log.
//! 2. Member 1 finds another member that accepts sessions, and tells member 2 to begin. From here
//!    on the drain needs neither member 1 nor the command.
//! 3. Member 2 refuses new sessions, and transfers the leadership whenever it has it.
//! 4. Member 2 closes its connections, a few at a time. As in a shutdown, each connection first
//!    answers the requests that it has read, and replicates its watches.
//! 5. The command polls the [`DrainProgress`] until every session is either on another member,
//!    according to the log, or has come back.

mod calls;
pub mod drain;
pub mod leader;
pub(crate) mod session;

pub(crate) use calls::CallHandler;
pub use drain::{DRAIN_RATE_DEFAULT, DRAIN_RATE_MAX, DrainProgress, DrainState};
