//! Carries out what an operator orders: moves the leadership, drains a member, ends a session.
//!
//! The operator may ask any member. That member checks the order, calls the member that it
//! concerns (`calls`), and watches the result. Nothing here enters the replicated state, so members
//! of older releases work beside these.
//!
//! | command | file | the rest of the work |
//! |---|---|---|
//! | `corral leader` | `leader` | `consensus` tests the successor and transfers |
//! | `corral drain` | `drain` | `session/drain.rs` decides who may connect |
//! | `corral end-session` | `session` | the leader proposes an expiry |
//!
//! # One drain
//!
//! 1. `corral drain 2` calls the AdminServer of member 1. `admin/maintenance.rs` checks that the
//!    caller is an administrator, and writes the audit log.
//! 2. Member 1 finds another member that accepts sessions, and tells member 2 to begin. From here
//!    on the drain needs neither member 1 nor the command.
//! 3. Member 2 refuses new sessions, and passes the leadership on whenever it has it.
//! 4. It asks a few connections at a time to leave. Each ends as at a shutdown: it answers the
//!    requests that it has read, and replicates its watches.
//! 5. The command asks for the [`DrainProgress`], until the log shows each session on another
//!    member, or its client has come back.

mod calls;
pub mod drain;
pub mod leader;
pub(crate) mod session;

pub(crate) use calls::CallHandler;
pub use drain::{DRAIN_RATE_DEFAULT, DRAIN_RATE_MAX, DrainProgress, DrainState};
