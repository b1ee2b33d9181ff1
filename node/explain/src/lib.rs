//! Answers an operator's questions: who leads, why a client got no event, who holds a lock.
//!
//! Every member has all sessions, all watches and the recent changes, and its `recorder`
//! adds times, authors and what its own connections have sent. This module joins these facts from
//! all members. It changes nothing, and it needs no leader.
//!
//! | question | file |
//! |---|---|
//! | Who leads and led, what is wrong, and why are writes slow? | `ensemble` |
//! | Why did this client not get that event? | `event` |
//! | Why did this session expire? | `session` |
//! | What is in this znode, who changed it, who holds this lock? | `tree` |
//! | Which client or path makes the load? | `top` |
//! | What has this name? | `search` |
//!
//! # A missing record proves nothing
//!
//! Rings wrap, members restart or are cut off, and the member that was asked may be behind. So each
//! question has three parts:
//!
//! * *Facts* say what range they cover: "all watch requests after this zxid".
//! * A pure function judges them, and returns a *verdict*, which is an enum. It concludes from the
//!   absence of a record only within a range that is covered. Otherwise the verdict is unknown.
//! * The *wording* makes a sentence, evidence and advice of the verdict, and decides nothing.
//!
//! So fewer facts give the same verdict or none, never another one. `tests` checks that with
//! random histories.
//!
//! # One question
//!
//! 1. `corral explain session 0x1…` calls the AdminServer of one member. `admin/console` checks the
//!    caller, and passes route and `Parameters` to `answer` on a blocking thread.
//! 2. `Inquiry::confirm_state` waits for a read index. Without one, the state of this member may
//!    be old. The answer then begins with its age, and has no verdict about the present.
//! 3. `Inquiry::gather` sends a question to all members, which `inspect` answers there. A
//!    member that does not answer within a second is named in the answer, and is not asked again.
//! 4. The `Answer` holds the worded verdict and tables. The JSON, the text for a terminal and the
//!    page of the console are all made from this one value.
//!
//! Long searches take the replica's lock many times, for a bounded portion each, so writes
//! continue. Their answers may mix two states.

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

/// Whether the answers of a route have no paths, sessions or client addresses, unless the viewer is
/// an operator.
pub fn is_overview(route: &str) -> bool {
    matches!(route, "ensemble" | "series" | "explain/writes" | "explain/elections")
}

/// Answers the question at a route. It blocks.
///
/// # Errors
/// An unknown route or an invalid parameter.
pub fn answer(mut inquiry: Inquiry<'_>, route: &str, given: &Parameters) -> Result<Answer, Rejection> {
    inquiry.confirm_state();
    match (route_to(&mut inquiry, route, given), inquiry.old_state()) {
        (Ok(answer), _) => Ok(inquiry.finish(answer)),
        // What an old state lacks may exist.
        (Err(Rejection { status: 404, text, .. }), Some(old)) => {
            Err(Rejection::new(503, format!("{old} {text}")))
        }
        (Err(rejection), _) => Err(rejection),
    }
}

fn route_to(ask: &mut Inquiry<'_>, route: &str, given: &Parameters) -> Result<Answer, Rejection> {
    let session_route = route.strip_prefix("sessions/").or(route.strip_prefix("explain/session/"));
    Ok(match route {
        "ensemble" => ensemble::status(ask),
        "series" => ensemble::plots(ask, given)?,
        "explain/writes" => ensemble::writes(ask),
        "explain/elections" => ensemble::elections(ask, given)?,
        "znode" => tree::znode(ask, &given.path()?, given)?,
        "tree" => tree::outline(ask, given)?,
        "children" | "usage" | "watchers" | "changes" => tree::part(ask, route, &given.path()?, given)?,
        "explain/znode" => tree::explain_znode(ask, &given.path()?, given)?,
        "locks" => tree::locks(ask, given)?,
        "explain/lock" => tree::explain_lock(ask, &given.path()?, given)?,
        "sessions" => session::list(ask, given)?,
        "explain/event" => event::explain(ask, given)?,
        "top" => top::top(ask, given)?,
        "preview/deletion" => preview::deletion(ask, &given.path()?)?,
        "preview/end" => preview::session_end(ask, session_id(given.required("session")?)?)?,
        "search" => search::search(ask, given.get("q").unwrap_or_default().trim())?,
        _ => match session_route {
            Some(id) => session::explain(ask, session_id(id)?),
            None => return Err(Rejection::not_found("There is no such route.")),
        },
    })
}
