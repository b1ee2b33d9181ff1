//! Decides which callers of the AdminServer may use which commands.
//!
//! A request must pass these checks, in this order:
//!
//! 1. It comes from this host, unless the AdminServer is configured to serve other hosts.
//! 2. It was not sent by a foreign web page through an operator's browser ([`super::browsers`]).
//! 3. It has the TLS, the client certificate and the login that the configuration requires.
//!
//! The [`OPEN_COMMANDS`] and `/metrics` skip step 2, and need no certificate or login. `ruok` also
//! skips step 1.
use std::sync::Arc;

use axum::Extension;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use node_explain::Rejection;

use super::browsers::{is_from_another_origin, names_this_member};
use super::rejection_response;
use crate::admin::AdminState;
use crate::admin::commands;
use crate::admin::credentials::{Caller, CredentialCheck, check_credentials, claimed_user};
use crate::admin::maintenance::audit_refused_task;

/// Commands for probes and scrapers, which never need a certificate or a login. Every other command
/// may need both, so a new command is protected by default.
const OPEN_COMMANDS: [&str; 5] = ["ruok", "is_read_only", "isro", "monitor", "mntr"];

/// Middleware that rejects the requests that the configuration does not allow.
pub(super) async fn restrict(
    State(context): State<Arc<AdminState>>,
    Extension(caller): Extension<Caller>,
    request: Request,
    next: Next,
) -> Response {
    let Some(admin) = &context.config.admin else { return StatusCode::NOT_FOUND.into_response() };

    let uri = request.uri().clone();
    let command = uri.path().strip_prefix(&admin.commands_url).and_then(|rest| rest.strip_prefix('/'));
    let command = command.unwrap_or_default();
    let is_open = OPEN_COMMANDS.contains(&command) || uri.path() == "/metrics";

    // With TLS, the certificate proves the host name. Remote callers may use names that this member
    // cannot know.
    let knows_host_names = caller.is_local || !admin.serves_other_hosts || !admin.hosts.is_empty();
    let checks_host = !caller.uses_tls && knows_host_names;

    let failure = |rejection: Rejection| {
        if let Some(task) = commands::maintenance_task(command) {
            audit_refused_task(&context, task, uri.query().unwrap_or_default(), &caller);
        }
        rejection_response(command, &rejection)
    };

    // All commands but `ruok` reveal data, and by default they need no login.
    let is_reachable = caller.is_on_own_host || admin.serves_other_hosts;
    if !is_reachable && command != "ruok" {
        let reason = "other hosts may use only `ruok`, unless `admin.serverAddress` is set";
        return failure(Rejection::new(403, reason));
    }
    if !is_open && checks_host && !names_this_member(request.headers(), &context.config) {
        let reason =
            "the request names another host; if this is a name of the member, add it to `corral.adminHosts`";
        return failure(Rejection::new(421, reason));
    }
    // Other sites may link to the command index, but not to a command.
    if !is_open && !command.is_empty() && is_from_another_origin(request.headers()) {
        let reason = "a page of another site has sent this request; enter the address yourself";
        return failure(Rejection::new(403, reason));
    }

    let user = claimed_user(request.headers(), &caller);
    let response = match check_authentication(&context, &caller, &request, is_open) {
        Ok(()) => next.run(request).await,
        Err(rejection) => failure(rejection),
    };

    // Look at the response, because some commands check the login themselves.
    let is_rejected = matches!(response.status(), StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN);
    if is_rejected && user.is_some() && context.rejected_login_log.allows(&caller.address) {
        tracing::warn!(
            from = %caller.address, user,
            "AdminServer login rejected; further ones from this address are not logged for a minute"
        );
    }
    response
}

/// Checks that the caller has the TLS, the certificate and the login that are required.
fn check_authentication(
    context: &AdminState,
    caller: &Caller,
    request: &Request,
    is_open: bool,
) -> Result<(), Rejection> {
    let security = &context.config.admin_security;
    if security.requires_tls && !caller.uses_tls {
        return Err(Rejection::invalid("HTTPS is required"));
    }
    if is_open {
        return Ok(());
    }
    if security.requires_certificate && caller.subject.is_none() {
        return Err(Rejection::new(401, "A client certificate is required"));
    }
    if !security.requires_login {
        return Ok(());
    }

    match check_credentials(context, request.headers(), caller) {
        CredentialCheck::Authorized => Ok(()),
        CredentialCheck::Missing | CredentialCheck::Invalid => {
            Err(Rejection::login_needed(401, "Not authenticated"))
        }
        CredentialCheck::Unauthorized => Err(Rejection::login_needed(403, "Not authorized")),
    }
}
