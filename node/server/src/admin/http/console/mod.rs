//! Serves the web console: its static files under `/console/`, and its API under `/api/v1/`.
//!
//! The page is one static file, whose script loads each view as an HTML fragment. The same routes
//! also return JSON or plain text, depending on the `Accept` header.
//!
//! There are no cookies. Instead, every route that returns data requires an `Authorization` header,
//! which the script sends and pages of other sites cannot add. A client certificate is no
//! substitute, because a browser presents it no matter which site made the request.
//!
//! An API request passes [`Console::check_reachable`] and gets a [`Viewer`], which says what its
//! caller may see and do. `node_explain` then answers a `GET`, and [`mod@write`] performs any other
//! method. An *overview* is a route such as `ensemble`, which anonymous callers may read too: it
//! shows paths, sessions and client addresses only to administrators.

mod axis;
mod html;
mod plot;
mod table;
mod text;
mod tree;
mod write;

use std::sync::Arc;

use axum::extract::Request;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Redirect, Response};
use node_config::ConsoleAccess;
use node_explain::answer::Answer;
use node_explain::{Parameters, Rejection, Viewer, format, routes};
use node_security::auth;
use proto::limits::CONSOLE_REQUESTS_MAX;
use tokio::sync::Semaphore;

use super::access::log_rejected_login;
use super::browsers::{is_from_another_origin, names_this_member};
use super::refusal::RefusalReason;
use crate::admin::credentials::{Administrator, Caller, Denial, PROOF_ADVICE, authorize, claimed_user};
use crate::admin::endpoints::need_of_route;
use crate::admin::maintenance::{Task, audit_refusal};
use crate::admin::{AdminState, AdminToken, Need};

/// Marks a response as coming from the console's routes. The value is the keyword of the answer's
/// conclusion, such as `degraded`, or `none`.
const VERDICT: HeaderName = HeaderName::from_static("corral-verdict");

/// Marks an answer that is based on possibly stale state. The value is that state's last zxid.
const OLD_STATE: HeaderName = HeaderName::from_static("corral-old-state");

/// All style sheets in one file, because each request needs its own connection.
const STYLE: &str = concat!(
    include_str!("console.css"),
    include_str!("overview.css"),
    include_str!("plot.css"),
    include_str!("table.css"),
    include_str!("tree.css")
);

/// Path, type and content of each static file.
const FILES: [(&str, &str, &str); 10] = [
    ("/console/", "text/html; charset=utf-8", include_str!("index.html")),
    ("/console/console.css", "text/css; charset=utf-8", STYLE),
    ("/console/console.js", "text/javascript; charset=utf-8", include_str!("console.js")),
    ("/console/cursor.js", "text/javascript; charset=utf-8", include_str!("cursor.js")),
    ("/console/drafts.js", "text/javascript; charset=utf-8", include_str!("drafts.js")),
    ("/console/header.js", "text/javascript; charset=utf-8", include_str!("header.js")),
    ("/console/table.js", "text/javascript; charset=utf-8", include_str!("table.js")),
    ("/console/tree.js", "text/javascript; charset=utf-8", include_str!("tree.js")),
    ("/console/view.js", "text/javascript; charset=utf-8", include_str!("view.js")),
    ("/console/icon.svg", "image/svg+xml", include_str!("icon.svg")),
];

/// The console of one member. Clones share it.
#[derive(Clone)]
pub(super) struct Console {
    context: Arc<AdminState>,
    /// Limits the number of requests that are answered at once.
    permits: Arc<Semaphore>,
}

/// The format of a response.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Format {
    Json,
    Text,
    Html,
}

impl Console {
    pub(super) fn new(context: Arc<AdminState>) -> Self {
        Self { context, permits: Arc::new(Semaphore::new(CONSOLE_REQUESTS_MAX)) }
    }

    /// Serves every request that is not for a command or the metrics.
    pub(super) async fn serve(self, request: Request) -> Response {
        let Some(caller) = request.extensions().get::<Caller>().cloned() else {
            return StatusCode::INTERNAL_SERVER_ERROR.into_response();
        };

        let path = request.uri().path().to_owned();
        let reachable = self.check_reachable(request.headers(), &caller);
        let Some(route) = path.strip_prefix("/api/v1/") else { return self.file(&path, reachable) };

        let format = match request.headers().get(header::ACCEPT).map(HeaderValue::as_bytes) {
            Some(accepted) if accepted.starts_with(b"text/html") => Format::Html,
            Some(accepted) if accepted.starts_with(b"text/plain") => Format::Text,
            _ => Format::Json,
        };

        // The page shows no other name than this one.
        let administrator = authorize(&self.context, request.headers(), &caller).ok();
        let user = administrator.map(|known| known.user.unwrap_or_else(|| "Token".to_owned()));
        let user = user.as_deref().map(|user| user.split_once(':').map_or(user, |(_, name)| name));

        let answer = match reachable {
            Ok(()) => self.answer(route, request, &caller, format).await,
            Err(rejection) => Err(rejection),
        };
        respond(answer, format, user)
    }

    fn file(&self, path: &str, reachable: Result<(), Rejection>) -> Response {
        let file = FILES.iter().find(|(known, ..)| *known == path);
        if file.is_none() && !matches!(path, "/" | "/console") {
            return StatusCode::NOT_FOUND.into_response();
        }

        match (reachable.and_then(|()| self.check_enabled()), file) {
            (Err(rejection), _) => respond(Err(rejection), Format::Text, None),
            (Ok(()), Some((_, kind, content))) => ([(header::CONTENT_TYPE, *kind)], *content).into_response(),
            (Ok(()), None) => Redirect::temporary("console/").into_response(),
        }
    }

    async fn answer(
        &self,
        route: &str,
        request: Request,
        caller: &Caller,
        format: Format,
    ) -> Result<Answer, Rejection> {
        let is_read = request.method() == Method::GET;
        let need = if is_read { need_of_route(route) } else { Need::Administrator };
        let viewer = self.viewer(request.headers(), caller, need, format).inspect_err(|_| {
            if let Some(id) = route.strip_prefix("sessions/").filter(|_| !is_read) {
                audit_refusal(&self.context, Task::EndSession, &format!("session={id}"), caller);
            }
        })?;
        let viewer = Viewer { wants_details: format != Format::Text, ..viewer };

        let busy = |_| Rejection::new(429, "This member is busy with other queries. Try again.");
        let permit = self.permits.clone().try_acquire_owned().map_err(busy)?;

        let parameters = Parameters::parse(request.uri().query().unwrap_or_default());
        if !is_read {
            return write::perform(self, route, &parameters, request, caller, &viewer).await;
        }

        let context = self.context.clone();
        let route = route.to_owned();
        let answer = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            let mut answer = routes::answer(&context, &viewer, &route, &parameters)?;
            let is_cut = answer.source.is_partial || !answer.source.omissions.is_empty();
            if answer.next.is_some() || parameters.get("after").is_some() || is_cut {
                answer.mark_excerpts();
            }
            Ok(answer)
        });
        answer.await.map_err(|_| Rejection::new(503, "This member is stopping."))?
    }

    /// Applies the same rules as for the AdminServer's commands, except that `Host` is checked for
    /// all callers.
    fn check_reachable(&self, headers: &HeaderMap, caller: &Caller) -> Result<(), Rejection> {
        let config = &self.context.config;
        let security = &config.admin_security;
        let serves_other_hosts = config.admin.as_ref().is_some_and(|admin| admin.serves_other_hosts);

        if !caller.is_on_own_host && !serves_other_hosts {
            return Err(Rejection::new(
                403,
                "The AdminServer accepts only local requests. Run the command on the member's host, or \
                 open the AdminServer with `admin.serverAddress`.",
            ));
        }
        if !caller.uses_tls && !names_this_member(headers, config) {
            return Err(Rejection::new(
                421,
                "The request names another host. If this is a name of the member, add it to \
                 `corral.adminHosts`.",
            ));
        }
        if security.requires_tls && !caller.uses_tls {
            return Err(Rejection::invalid("HTTPS is required."));
        }
        if security.requires_certificate && caller.subject.is_none() {
            return Err(Rejection::new(403, "A client certificate is required."));
        }
        Ok(())
    }

    fn access(&self) -> ConsoleAccess {
        self.context.config.admin.as_ref().map_or(ConsoleAccess::Off, |admin| admin.console)
    }

    fn check_enabled(&self) -> Result<(), Rejection> {
        let text = "The console is off. `corral.console=read` turns it on, also where backups are disabled.";
        if self.access() == ConsoleAccess::Off { Err(Rejection::new(403, text)) } else { Ok(()) }
    }

    /// Decides what a caller may do.
    fn viewer(
        &self,
        headers: &HeaderMap,
        caller: &Caller,
        need: Need,
        format: Format,
    ) -> Result<Viewer, Rejection> {
        let context = &self.context;
        if is_from_another_origin(headers) {
            return Err(Rejection::new(403, "A page of another site has sent this request."));
        }

        let anonymous = Viewer {
            address: Default::default(),
            identities: Vec::new(),
            is_operator: false,
            wants_details: false,
            is_writer: false,
        };
        let is_overview = need != Need::Administrator;
        let is_open = is_overview && !context.config.admin_security.requires_login;

        match authorize(context, headers, caller) {
            Err(Denial::Missing) => Err(Rejection::new(
                401,
                "Send the header `Authorization: ip`, or `Authorization: digest USER:PASSWORD`.",
            )),
            Ok(_) if is_overview && self.access() == ConsoleAccess::Off => Ok(anonymous),
            Ok(Administrator { address, mut identities, .. }) => {
                self.check_enabled()?;
                identities.extend(auth::initial_identities(&context.config.auth));
                Ok(Viewer {
                    address,
                    identities,
                    is_operator: true,
                    is_writer: self.access() == ConsoleAccess::Write,
                    ..anonymous
                })
            }
            Err(_) if is_open => Ok(anonymous),
            Err(denial) => {
                // A browser that has not tried to log in must not silence the log for one that has.
                if denial != Denial::Anonymous || format != Format::Html || has_token(headers) {
                    log_rejected_login(context, headers, caller);
                }
                Err(ask_for_login(denial, headers, caller, format))
            }
        }
    }
}

fn has_token(headers: &HeaderMap) -> bool {
    headers.get(AdminToken::HEADER).is_some_and(|token| !token.is_empty())
}

/// Tells a caller how to log in.
fn ask_for_login(denial: Denial, headers: &HeaderMap, caller: &Caller, format: Format) -> Rejection {
    // A browser may have chosen the certificate without asking.
    let is_certificate = |user: &String| caller.subject.is_some() && user.starts_with("x509:");
    let who = claimed_user(headers, caller).filter(is_certificate);
    let who = who.map(|user| format!(" `{user}` is not one.")).unwrap_or_default();

    let file = AdminToken::FILE_NAME;
    let has_password = claimed_user(headers, caller).is_some_and(|user| user.starts_with("digest:"));
    let text = match format {
        Format::Html if has_password => {
            "This login gives no rights here: the password is wrong, or the user is no administrator."
                .to_owned()
        }
        Format::Html if has_token(headers) => {
            "This is not the member's token, which changes at each start.".to_owned()
        }
        Format::Html => format!(
            "Log in as an administrator.{who} You can also leave the user empty, and enter this member's \
             token as the password. It is in `dataDir/state/{file}`, and changes at each start. With \
             compose, run `docker compose exec SERVICE cat /data/state/{file}`."
        ),
        Format::Json | Format::Text => {
            format!("Not authorized: this needs an administrator.{who} {PROOF_ADVICE}.")
        }
    };
    Rejection::login_needed(if denial == Denial::Invalid { 401 } else { 403 }, text)
}

fn respond(answer: Result<Answer, Rejection>, format: Format, user: Option<&str>) -> Response {
    let (status, verdict) = match &answer {
        Ok(answer) => {
            (StatusCode::OK, answer.conclusion.as_ref().map_or("none", |conclusion| conclusion.verdict))
        }
        Err(rejection) => (StatusCode::from_u16(rejection.status).unwrap_or(StatusCode::BAD_REQUEST), "none"),
    };
    let source =
        answer.as_ref().ok().map(|answer| &answer.source).filter(|source| source.old_state.is_some());
    let old_state = source.map(|source| [(OLD_STATE, source.zxid.get().to_string())]);
    let refusal = answer.as_ref().err().map(|rejection| RefusalReason::of_rejection(rejection).header());

    let json = |value: serde_json::Value| format::visible_json(&format!("{value:#}\n"));
    let (content_type, body) = match (format, answer) {
        (Format::Json, Ok(answer)) => ("application/json", json(answer.json())),
        (Format::Json, Err(rejection)) => {
            ("application/json", json(serde_json::json!({"error": rejection.text})))
        }
        (Format::Text, Ok(answer)) => ("text/plain; charset=utf-8", answer.text()),
        (Format::Text, Err(rejection)) => {
            ("text/plain; charset=utf-8", format::visible(&rejection.text) + "\n")
        }
        (Format::Html, Ok(answer)) => ("text/html; charset=utf-8", html::answer(&answer, user).into_string()),
        (Format::Html, Err(rejection)) => {
            ("text/html; charset=utf-8", html::rejection(&rejection).into_string())
        }
    };

    // A `Basic` challenge would make the browser prompt for a password on top of the page's own
    // form.
    let challenge = (status == StatusCode::UNAUTHORIZED).then_some([(header::WWW_AUTHENTICATE, "Corral")]);
    (status, [(header::CONTENT_TYPE, content_type), (VERDICT, verdict)], challenge, old_state, refusal, body)
        .into_response()
}
