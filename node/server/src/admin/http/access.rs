//! Decides which callers of the AdminServer may use which commands.
//!
//! A request must pass these checks, in this order:
//!
//! 1. It comes from this host, unless the AdminServer is configured to serve other hosts.
//! 2. It was not sent by a foreign web page through an operator's browser ([`super::browsers`]).
//! 3. It has the TLS, the client certificate and the login that the configuration requires.
//! 4. It comes from an administrator, if the command [needs](Need) one.
//!
//! Probes and `/metrics` skip steps 2 and 3. `ruok` also skips step 1.
use std::sync::Arc;

use axum::extract::{Path, Request, State};
use axum::http::{HeaderMap, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use axum::{Extension, RequestExt as _};
use node_explain::Rejection;

use super::browsers::{is_from_another_origin, names_this_member};
use super::response::rejection_response;
use crate::admin::commands::Command;
use crate::admin::credentials::{Caller, authorize, claimed_user};
use crate::admin::maintenance::audit_refusal;
use crate::admin::{AdminState, Need};

/// Middleware that rejects the requests that the configuration does not allow.
pub(super) async fn restrict(
    State(context): State<Arc<AdminState>>,
    Extension(caller): Extension<Caller>,
    mut request: Request,
    next: Next,
) -> Response {
    let Some(admin) = &context.config.admin else { return StatusCode::NOT_FOUND.into_response() };

    // The name is decoded as for the handler, or `%73napshot` would pass as an unknown command.
    let name = request.extract_parts::<Path<String>>().await.map(|Path(name)| name).unwrap_or_default();
    let found = Command::named(&name);
    let command = found.map_or(name.as_str(), |(_, primary)| primary);

    let uri = request.uri().clone();
    let need = match found {
        Some((command, _)) => command.need(),
        None if uri.path() == "/metrics" => Need::Nothing,
        None => Need::ConfiguredLogin,
    };
    let is_open = need == Need::Nothing;

    // With TLS, the certificate proves the host name. Remote callers may use names that this member
    // cannot know.
    let knows_host_names = caller.is_local || !admin.serves_other_hosts || !admin.hosts.is_empty();
    let checks_host = !caller.uses_tls && knows_host_names;

    let failure = |rejection: Rejection| {
        if let Some((Command::Maintenance(task), _)) = found {
            audit_refusal(&context, task, uri.query().unwrap_or_default(), &caller);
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

    match check_authentication(&context, &caller, &request, need) {
        Ok(()) => next.run(request).await,
        Err(rejection) => {
            if matches!(rejection.status, 401 | 403) {
                log_rejected_login(&context, request.headers(), &caller);
            }
            failure(rejection)
        }
    }
}

/// Checks that the caller has the TLS, the certificate and the login that are required.
fn check_authentication(
    context: &AdminState,
    caller: &Caller,
    request: &Request,
    need: Need,
) -> Result<(), Rejection> {
    let security = &context.config.admin_security;
    if security.requires_tls && !caller.uses_tls {
        return Err(Rejection::invalid("HTTPS is required"));
    }
    if need == Need::Nothing {
        return Ok(());
    }
    if security.requires_certificate && caller.subject.is_none() {
        return Err(Rejection::new(401, "A client certificate is required"));
    }

    if need == Need::Administrator || security.requires_login {
        authorize(context, request.headers(), caller)?;
    }
    Ok(())
}

/// Logs that a request with credentials was rejected.
pub(super) fn log_rejected_login(context: &AdminState, headers: &HeaderMap, caller: &Caller) {
    let user = claimed_user(headers, caller);
    if user.is_some() && context.rejected_login_log.allows(&caller.address) {
        tracing::warn!(
            from = %caller.address, user,
            "AdminServer login rejected; further ones from this address are not logged for a minute"
        );
    }
}
