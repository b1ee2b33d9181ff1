//! Defines the errors of requests that need the leader.

/// No leader answered in time. A request may still succeed later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no leader available")]
pub struct Unavailable;

/// Why the leader has not carried out an operator's request. The text is for the operator.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LeaderRequestError {
    /// This member knows no leader.
    #[error("no leader is known")]
    NoLeader,
    /// This member cannot connect to the address that it has for the leader.
    #[error("the leader has no usable address")]
    NoAddress,
    /// The request may still be carried out.
    #[error("the leader did not answer in time")]
    Timeout,
    /// The call to the leader failed, for this reason.
    #[error("the leader refused the request: {0}")]
    Refused(String),
    /// This member was the leader, and Raft rejected its entry for this reason.
    #[error("{0}")]
    NotAppended(String),
}
