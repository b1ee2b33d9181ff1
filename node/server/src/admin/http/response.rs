//! Builds the JSON responses of the AdminServer's commands.

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use node_explain::Rejection;

use super::refusal::RefusalReason;
use crate::admin::commands;

pub(super) fn rejection_response(command: &str, rejection: &Rejection) -> Response {
    let text = commands::failure(command, &rejection.text);
    refusal_response(rejection.status, text, RefusalReason::of_rejection(rejection))
}

pub(super) fn refusal_response(status: u16, text: String, reason: RefusalReason) -> Response {
    (reason.header(), json_response(status, text)).into_response()
}

pub(super) fn json_response(status: u16, body: impl IntoResponse) -> Response {
    let status = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    (status, [(header::CONTENT_TYPE, "application/json")], body).into_response()
}
