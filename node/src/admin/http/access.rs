//! Decides which callers of the AdminServer may use which commands.
use std::sync::Arc;

use axum::Extension;
use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};

use crate::admin::commands;
use crate::admin::credentials::{Caller, CredentialCheck, check_credentials};
use crate::context::ServerContext;

/// Commands for probes and scrapers. They need neither a certificate nor a login, and all others
/// may: a new command is protected by default.
const OPEN_COMMANDS: [&str; 5] = ["ruok", "is_read_only", "isro", "monitor", "mntr"];

/// Passes on the requests that the configuration allows.
pub(super) async fn restrict(
    State(context): State<Arc<ServerContext>>,
    Extension(caller): Extension<Caller>,
    request: Request,
    next: Next,
) -> Response {
    let Some(admin) = &context.config.admin else { return StatusCode::NOT_FOUND.into_response() };
    let command =
        request.uri().path().strip_prefix(&admin.commands_url).and_then(|rest| rest.strip_prefix('/'));
    let command = command.unwrap_or_default();
    // The other commands reveal data, and by default need no login.
    let checked = if caller.is_local || admin.serves_other_hosts || command == "ruok" {
        check(&context, &caller, &request, command)
    } else {
        Err((
            StatusCode::FORBIDDEN,
            "only `ruok` is answered beyond localhost, unless `admin.serverAddress` is set",
        ))
    };
    if let Err((status, reason)) = checked {
        return (status, [(header::CONTENT_TYPE, "application/json")], commands::failure(command, reason))
            .into_response();
    }
    next.run(request).await
}

fn check(
    context: &ServerContext,
    caller: &Caller,
    request: &Request,
    command: &str,
) -> Result<(), (StatusCode, &'static str)> {
    let security = &context.config.admin_security;
    if security.requires_tls && !caller.uses_tls {
        return Err((StatusCode::BAD_REQUEST, "HTTPS is required"));
    }
    if OPEN_COMMANDS.contains(&command) || request.uri().path() == "/metrics" {
        return Ok(());
    }
    if security.requires_certificate && caller.subject.is_none() {
        return Err((StatusCode::UNAUTHORIZED, "A client certificate is required"));
    }
    match security.requires_login.then(|| check_credentials(context, request.headers(), caller)) {
        None | Some(CredentialCheck::Authorized) => Ok(()),
        Some(CredentialCheck::Missing | CredentialCheck::Invalid) => {
            Err((StatusCode::UNAUTHORIZED, "Not authenticated"))
        }
        Some(CredentialCheck::Unauthorized) => Err((StatusCode::FORBIDDEN, "Not authorized")),
    }
}
