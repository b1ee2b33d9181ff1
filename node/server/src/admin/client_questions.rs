//! Answers `corral explain` for a client that asks about a path that it may read.
//!
//! Such a question arrives on a client port, in a session. So it works from every host that an
//! application runs on, with every kind of login, and it passes the same checks as a read of that
//! znode. The AdminServer could offer none of this: it has no SASL, and knows nothing of the rules
//! that protect the client ports.
use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use machine::Identities;
use node_config::ConsoleAccess;
use node_core::context::{Explainer, ServerContext};
use node_explain::{Parameters, Rejection, Viewer, format, routes};
use proto::limits::{CLIENT_QUESTION_BYTES_MAX, CLIENT_QUESTIONS_MAX};
use proto::request::Explanation;
use tokio::sync::Semaphore;

/// Answers the questions of all client ports.
pub(crate) struct ClientQuestions {
    /// Weak, because the context owns this.
    context: Weak<ServerContext>,
    /// Not the console's permits, so that clients cannot lock operators out.
    permits: Arc<Semaphore>,
}

impl ClientQuestions {
    pub(crate) fn new(context: &Arc<ServerContext>) -> Self {
        Self { context: Arc::downgrade(context), permits: Arc::new(Semaphore::new(CLIENT_QUESTIONS_MAX)) }
    }
}

impl Explainer for ClientQuestions {
    fn explain(&self, question: String, client: Identities<'_>) -> BoxFuture<'static, Bytes> {
        let viewer = Viewer {
            address: client.address.clone(),
            identities: client.authenticated.to_vec(),
            is_operator: false,
            wants_details: false,
            is_writer: false,
        };
        let context = self.context.upgrade();
        let permit = self.permits.clone().try_acquire_owned();

        Box::pin(async move {
            let answered = match (context, permit) {
                (Some(context), Ok(permit)) => {
                    // The permit stays with the work, which continues if the client disconnects.
                    let work =
                        tokio::task::spawn_blocking(move || (answer(&context, &viewer, &question), permit).0);
                    work.await.unwrap_or_else(|_| Err(Rejection::new(503, "This member is stopping.")))
                }
                _ => Err(Rejection::new(429, "This member is busy with other queries. Try again.")),
            };

            let explanation = match answered {
                Ok(body) => Explanation { status: 200, body },
                Err(Rejection { status, text, .. }) => Explanation { status, body: text },
            };
            serde_json::to_vec(&explanation).unwrap_or_default().into()
        })
    }
}

/// Answers a route with its query. The parameter `json` selects the format. It blocks.
fn answer(context: &ServerContext, viewer: &Viewer, question: &str) -> Result<String, Rejection> {
    if context.config.admin.as_ref().is_none_or(|admin| admin.console == ConsoleAccess::Off) {
        let text = "Explanations are off. They need `admin.enableServer=true` and `corral.console=read`.";
        return Err(Rejection::new(403, text));
    }
    if question.len() > CLIENT_QUESTION_BYTES_MAX {
        return Err(Rejection::new(414, "The path is too long. Ask an administrator."));
    }
    let (route, query) = question.split_once('?').unwrap_or((question, ""));
    if !routes::is_of_one_path(route) {
        return Err(Rejection::new(403, "Only an administrator may ask this."));
    }

    let parameters = Parameters::parse(query);
    let answer = routes::answer(context, viewer, route, &parameters)?;
    Ok(match parameters.get("json") {
        Some(_) => format::visible_json(&format!("{:#}\n", answer.json())),
        None => answer.text(),
    })
}
