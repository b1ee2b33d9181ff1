//! Classifies the failures of commands, with stable names that scripts can rely on.
use std::fmt::Display;

use node_remote::explain_error;
use proto::Code;
use serde::Serialize;

/// The `reason` field of a JSON error. The names must never change; `docs/reference/dumps.md` lists
/// them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Reason {
    NoNode,
    NodeExists,
    NotEmpty,
    BadVersion,
    NoAuth,
    QuotaExceeded,
    /// No server responded.
    Unreachable,
    /// The connection broke, so a write may have been applied.
    ConnectionLoss,
    /// The command line is invalid.
    Usage,
    /// The command refused to proceed, and changed nothing.
    Refused,
    /// A dump or a backup is damaged.
    Damaged,
    /// Standard output cannot be written.
    Output,
    Other,
}

/// An error or error context that carries a [`Reason`].
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub(super) struct Failure {
    reason: Reason,
    text: String,
}

impl Reason {
    /// The error with this reason and this text.
    pub(super) fn with(self, text: impl Display) -> Failure {
        Failure { reason: self, text: text.to_string() }
    }

    /// The outermost reason of an error.
    pub(super) fn of(error: &anyhow::Error) -> Self {
        match (error.downcast_ref::<Failure>(), error.downcast_ref()) {
            (Some(failure), _) => failure.reason,
            (_, Some(runtime::Fault::Damaged(_))) => Self::Damaged,
            _ => Self::Other,
        }
    }

    /// The reason for an error code of the client protocol.
    pub(super) fn of_code(code: i32) -> Self {
        let reasons = [
            (Code::NoNode, Self::NoNode),
            (Code::NodeExists, Self::NodeExists),
            (Code::NotEmpty, Self::NotEmpty),
            (Code::BadVersion, Self::BadVersion),
            (Code::NoAuth, Self::NoAuth),
            (Code::AuthFailed, Self::NoAuth),
            (Code::SessionClosedRequireSaslAuth, Self::NoAuth),
            (Code::QuotaExceeded, Self::QuotaExceeded),
        ];
        reasons
            .into_iter()
            .find(|(known, _)| known.to_wire() == code)
            .map_or(Self::Other, |(_, reason)| reason)
    }

    /// The reason for an HTTP status of an AdminServer.
    pub(super) const fn of_status(status: u16) -> Self {
        match status {
            400 => Self::Usage,
            401 | 403 => Self::NoAuth,
            _ => Self::Other,
        }
    }
}

/// The error for a request about `subject` that the server rejected with `code`.
pub(super) fn rejection(subject: &str, code: i32) -> anyhow::Error {
    Reason::of_code(code).with(format_args!("{subject}: {}", explain_error(code))).into()
}

/// Like [`rejection`], for a request that may create a TTL znode.
pub(super) fn rejection_of_creation(path: &str, code: i32) -> anyhow::Error {
    let error = rejection(path, code);
    if code == Code::Unimplemented.to_wire() {
        error.context("TTL znodes need `extendedTypesEnabled=true`")
    } else {
        error
    }
}
