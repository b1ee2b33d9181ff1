//! Lists the routes of the console, and leads each to the module that answers it.
use node_core::context::ServerContext;

use crate::answer::Answer;
use crate::inquiry::{Inquiry, Viewer};
use crate::parameters::{Parameters, Rejection, session_id};
use crate::responder::respond;
use crate::{access, ensemble, event, preview, search, session, top, tree};

/// The routes that show paths, sessions and client addresses only to administrators.
const OVERVIEWS: [&str; 4] = ["ensemble", "series", "explain/writes", "explain/elections"];

/// The routes that a client may use for a path that it may read.
const OF_ONE_PATH: [&str; 3] = ["explain/event", "explain/lock", "explain/znode"];

/// All other routes. `ID` stands for a session id.
const DETAILS: [&str; 14] = [
    "changes",
    "children",
    "explain/session/ID",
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
pub fn all() -> impl Iterator<Item = &'static str> {
    OVERVIEWS.into_iter().chain(OF_ONE_PATH).chain(DETAILS)
}

/// Whether a route may be answered for callers who are not administrators.
pub fn is_overview(route: &str) -> bool {
    OVERVIEWS.contains(&route)
}

/// Whether a route may be answered on a client port.
pub fn is_of_one_path(route: &str) -> bool {
    OF_ONE_PATH.contains(&route)
}

/// Completes the answer to a write, which needed no question.
pub fn finish(context: &ServerContext, viewer: &Viewer, answer: Answer) -> Answer {
    Inquiry::new(context, viewer, respond).finish(answer)
}

/// Answers the question at a route. It blocks.
///
/// # Errors
/// An unknown route, an invalid parameter, or a path that the viewer may not read.
pub fn answer(
    context: &ServerContext,
    viewer: &Viewer,
    route: &str,
    parameters: &Parameters,
) -> Result<Answer, Rejection> {
    let mut inquiry = Inquiry::new(context, viewer, respond);
    inquiry.confirm_state();
    if !viewer.is_operator && !is_overview(route) {
        inquiry.hidden_until = access::require_own_path(&inquiry, &parameters.path()?)?;
    }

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
    Ok(match all().find(|known| *known == route).unwrap_or_default() {
        "ensemble" => ensemble::status(inquiry),
        "series" => ensemble::plots(inquiry, parameters)?,
        "explain/writes" => ensemble::writes(inquiry),
        "explain/elections" => ensemble::elections(inquiry, parameters)?,
        "znode" => tree::znode(inquiry, &parameters.path()?, parameters)?,
        "tree" => tree::outline(inquiry, parameters)?,
        "changes" if let Some(zxid) = parameters.zxid("zxid")? => tree::transaction(inquiry, zxid),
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
        "search" => search::search(inquiry, parameters.get("q").unwrap_or_default()),
        _ => match session_route {
            Some(id) => session::explain(inquiry, session_id(id)?),
            None => return Err(Rejection::not_found("There is no such route.")),
        },
    })
}
