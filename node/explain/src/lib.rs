//! Answers an operator's questions: who leads, why a client got no event, who holds a lock.
//!
//! Every member has all sessions, all watches and the recent changes. Its `recorder` adds times,
//! authors and the events that its own connections have sent. This crate combines these facts from
//! all members. It is read-only, and works without a leader.
//!
//! | question | file |
//! |---|---|
//! | Who leads and led, what is wrong, and why are writes slow? | `ensemble` |
//! | Why did this client not get that event? | `event` |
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
//!    `admin/console` checks the caller, and passes the route and the `Parameters` to `answer` on a
//!    blocking thread.
//! 2. `Inquiry::confirm_state` waits for a read index. Without one, this member's state may be
//!    stale. The answer then starts with the age of that state, and has no verdict about the
//!    present.
//! 3. `Inquiry::gather` sends a question to all members, where `inspect` answers it. A member that
//!    does not reply within a second is named in the answer, and is not asked again.
//! 4. The `Answer` holds the conclusion and the tables. The JSON, the terminal text and the console
//!    page are all rendered from this one value.
//!
//! A long search works in bounded batches and releases the replica's lock between them, so that
//! writes continue. Its answer may therefore mix two states.

pub mod answer;
pub mod archiver;
mod ensemble;
mod event;
mod inquiry;
pub mod inspect;
mod parameters;
mod preview;
pub mod sampler;
mod search;
mod session;
#[cfg(test)]
mod tests;
mod top;
mod tree;

use answer::Answer;
pub use answer::format;
pub use inquiry::{Inquiry, Viewer};
pub use parameters::{Parameters, Rejection, session_id};

/// The routes that show paths, sessions and client addresses only to administrators.
const OVERVIEWS: [&str; 4] = ["ensemble", "series", "explain/writes", "explain/elections"];

/// All other routes. `ID` stands for a session id.
const DETAILS: [&str; 17] = [
    "changes",
    "children",
    "explain/event",
    "explain/lock",
    "explain/session/ID",
    "explain/znode",
    "locks",
    "preview/deletion",
    "preview/end",
    "search",
    "sessions",
    "sessions/ID",
    "top",
    "tree",
    "usage",
    "watchers",
    "znode",
];

/// All routes. One that is not listed is not answered.
pub fn routes() -> impl Iterator<Item = &'static str> {
    OVERVIEWS.into_iter().chain(DETAILS)
}

/// Whether a route may be answered for callers who are not administrators.
pub fn is_overview(route: &str) -> bool {
    OVERVIEWS.contains(&route)
}

/// Answers the question at a route. It blocks.
///
/// # Errors
/// An unknown route or an invalid parameter.
pub fn answer(mut inquiry: Inquiry<'_>, route: &str, parameters: &Parameters) -> Result<Answer, Rejection> {
    inquiry.confirm_state();
    match (route_to(&mut inquiry, route, parameters), inquiry.old_state()) {
        (Ok(answer), _) => Ok(inquiry.finish(answer)),
        // Something that is missing from a stale state may still exist, so do not answer 404.
        (Err(Rejection { status: 404, text, .. }), Some(old)) => {
            Err(Rejection::new(503, format!("{old} {text}")))
        }
        (Err(rejection), _) => Err(rejection),
    }
}

fn route_to(inquiry: &mut Inquiry<'_>, route: &str, parameters: &Parameters) -> Result<Answer, Rejection> {
    let session_route = route.strip_prefix("sessions/").or(route.strip_prefix("explain/session/"));
    Ok(match routes().find(|known| *known == route).unwrap_or_default() {
        "ensemble" => ensemble::status(inquiry),
        "series" => ensemble::plots(inquiry, parameters)?,
        "explain/writes" => ensemble::writes(inquiry),
        "explain/elections" => ensemble::elections(inquiry, parameters)?,
        "znode" => tree::znode(inquiry, &parameters.path()?, parameters)?,
        "tree" => tree::outline(inquiry, parameters)?,
        "children" | "usage" | "watchers" | "changes" => {
            tree::part(inquiry, route, &parameters.path()?, parameters)?
        }
        "explain/znode" => tree::explain_znode(inquiry, &parameters.path()?, parameters)?,
        "locks" => tree::locks(inquiry, parameters)?,
        "explain/lock" => tree::explain_lock(inquiry, &parameters.path()?, parameters)?,
        "sessions" => session::list(inquiry, parameters)?,
        "explain/event" => event::explain(inquiry, parameters)?,
        "top" => top::top(inquiry, parameters)?,
        "preview/deletion" => preview::deletion(inquiry, &parameters.path()?)?,
        "preview/end" => preview::session_end(inquiry, session_id(parameters.required("session")?)?)?,
        "search" => search::search(inquiry, parameters.get("q").unwrap_or_default().trim())?,
        _ => match session_route {
            Some(id) => session::explain(inquiry, session_id(id)?),
            None => return Err(Rejection::not_found("There is no such route.")),
        },
    })
}
