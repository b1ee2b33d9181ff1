//! Answers an operator's questions: who leads, why a client got no event, who holds a lock.
//!
//! Every member has all sessions, all watches and the recent changes. Its `recorder` adds times,
//! authors and the events that its own connections have sent. This crate combines these facts from
//! all members. It is read-only, and works without a leader.
//!
//! | question | file |
//! |---|---|
//! | Who leads and led, what is wrong, and why are writes slow? | `ensemble` |
//! | Who missed this change, and why? | `event` |
//! | Why did this session expire? | `session` |
//! | What is in this znode, who changed it, who holds this lock? | `tree` |
//! | Which client or path causes the load? | `top` |
//! | Which znode, session or client matches this text? | `search` |
//!
//! # A missing record proves nothing
//!
//! Ring buffers wrap around, members restart or are partitioned, and the queried member may be
//! behind. Each question is therefore answered in three stages:
//!
//! * The *facts* state the range that they cover, such as "all watch requests after this zxid".
//! * A pure function judges the facts and returns a *verdict*, which is an enum. It draws a
//!   conclusion from a missing record only within a covered range. Otherwise the verdict is
//!   unknown.
//! * The *wording* turns the verdict into a sentence, evidence and advice. It makes no decisions.
//!
//! So losing facts can turn a verdict into "unknown", but never into a different verdict. `tests`
//! checks this with random scenarios.
//!
//! # The path of a question
//!
//! 1. `corral explain session 0x1…` sends a request to the AdminServer of one member.
//!    `admin/console` checks the caller, and passes the route and the `Parameters` to
//!    `routes::answer` on a blocking thread. A caller who is no administrator asks on a client port
//!    instead, and `access` limits the answer to what the ACLs let it read.
//! 2. `Inquiry::confirm_state` waits for a read index. Without one, this member's state may be
//!    stale. The answer then starts with the age of that state, and has no verdict about the
//!    present.
//! 3. `Inquiry::gather` sends a `question` to all members, where the `responder` answers it. A
//!    member that does not reply within a second is named in the answer, and is not asked again.
//! 4. The `Answer` holds the conclusion and the tables. The JSON, the terminal text and the console
//!    page are all rendered from this one value.
//!
//! A long search works in bounded batches and releases the replica's lock between them, so that
//! writes continue. Its answer may therefore mix two states.

mod access;
pub mod answer;
pub mod background;
mod ensemble;
mod event;
mod history;
pub mod in_sync;
mod inquiry;
mod parameters;
mod preview;
mod question;
pub mod responder;
pub mod routes;
mod search;
mod session;
#[cfg(test)]
mod tests;
mod top;
mod tree;

pub use answer::format;
pub use inquiry::Viewer;
pub use parameters::{Parameters, Rejection, session_id};
