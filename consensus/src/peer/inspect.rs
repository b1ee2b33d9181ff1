//! Carries the questions that members ask each other on behalf of an operator.
//!
//! The payloads are opaque to this crate. The server interprets them in its [`Inspector`].

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use proto::MemberId;
use proto::limits::INSPECT_TIMEOUT;
use proto::peer::Inspection;
use tonic::{Code, Status};

use crate::peer::Peers;
use crate::peer::connection_failure::ConnectionFailure;

/// Answers the questions of other members.
pub trait Inspector: Send + Sync + 'static {
    /// Answers one question. The future runs on Raft's threads, so it must do its work elsewhere.
    fn inspect(&self, request: Bytes) -> BoxFuture<'_, Result<Bytes, InspectError>>;
}

/// Why a member has not answered a question. The text is for the operator.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InspectError {
    /// The member is running, but its build does not know the question.
    #[error("it runs a different version")]
    OtherVersion,
    /// The member is running, but rejects this member's requests, for this reason.
    #[error("{0}")]
    Rejected(String),
    /// The member cannot be reached.
    #[error("{0}")]
    Unreachable(ConnectionFailure),
    /// The member gave no answer, for this reason.
    #[error("{0}")]
    Failed(String),
}

/// The client and the server side of the call `Inspect`.
#[derive(Clone)]
pub(crate) struct Inspections {
    pub(crate) peers: Peers,
    /// Set when the server has started.
    pub(crate) inspector: Arc<OnceLock<Box<dyn Inspector>>>,
}

impl Inspections {
    /// Asks another member.
    pub(crate) async fn ask(&self, member: MemberId, payload: Bytes) -> Result<Bytes, InspectError> {
        let failed = |reason: &str| InspectError::Failed(reason.to_owned());
        let mut peer = self.peers.bulk_client(member).ok_or_else(|| failed("it has no usable address"))?;
        let call = async {
            match peer.inspect(Inspection { payload: payload.clone() }).await {
                // If a call is cancelled while connecting, tonic keeps that attempt and fails the
                // next call with its error, however much later. Nothing was sent, so it is safe to
                // retry.
                Err(status) if is_connect_error(&status) => peer.inspect(Inspection { payload }).await,
                result => result,
            }
        };

        match tokio::time::timeout(INSPECT_TIMEOUT, call).await {
            Ok(Ok(reply)) => Ok(reply.into_inner().payload),
            Ok(Err(status)) if status.code() == Code::Unimplemented => Err(InspectError::OtherVersion),
            Ok(Err(status)) if matches!(status.code(), Code::PermissionDenied | Code::NotFound) => {
                Err(InspectError::Rejected(status.message().to_owned()))
            }
            Ok(Err(status)) if std::error::Error::source(&status).is_some() => {
                Err(InspectError::Unreachable(ConnectionFailure::of(&status)))
            }
            Ok(Err(status)) => Err(failed(status.message())),
            Err(_) => Err(InspectError::Failed(format!("it did not respond within {INSPECT_TIMEOUT:?}"))),
        }
    }

    /// Answers another member.
    pub(crate) async fn answer(&self, request: Inspection) -> Result<Inspection, Status> {
        let inspector = self.inspector.get().ok_or_else(|| Status::unavailable("it is starting"))?;
        match inspector.inspect(request.payload).await {
            Ok(payload) => Ok(Inspection { payload }),
            Err(InspectError::OtherVersion) => Err(Status::unimplemented("unknown question")),
            Err(error) => Err(Status::unavailable(error.to_string())),
        }
    }
}

fn is_connect_error(status: &Status) -> bool {
    let mut causes = std::iter::successors(std::error::Error::source(status), |cause| cause.source());
    causes.any(<dyn std::error::Error>::is::<tonic::ConnectError>)
}
