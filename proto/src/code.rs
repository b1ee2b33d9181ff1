//! Defines the error codes that a client can receive.

/// Why a request failed: the numbers of `proto/protocol.md`, "Error codes". Some clients throw an
/// exception on an unknown number, so there are no others.
#[repr(i32)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
pub enum Code {
    /// A limit of Corral's own is reached. The state machine reports [`Self::ThrottledOp`] for
    /// that.
    #[error("the server lacks memory or disk space; its log tells which")]
    SystemError = -1,
    /// An earlier operation of the same multi failed.
    #[error("operation was not executed: an earlier one failed")]
    RuntimeInconsistency = -2,
    /// The request body cannot be parsed.
    #[error("request body cannot be parsed")]
    MarshallingError = -5,
    /// The operation is not supported.
    #[error("operation is not supported")]
    Unimplemented = -6,
    /// As [`Self::SystemError`], if the operator has chosen this code.
    #[error("the server lacks memory or disk space: try again later")]
    OperationTimeout = -7,
    /// A path, a flag or a number is not valid for this request.
    #[error("invalid argument")]
    BadArguments = -8,
    /// No majority of the new voters is in sync.
    #[error("a majority of the new voters is not in sync")]
    NewConfigNoQuorum = -13,
    /// Another reconfiguration is in progress.
    #[error("another reconfiguration is in progress")]
    ReconfigInProgress = -14,
    /// The znode or its parent does not exist.
    #[error("znode does not exist")]
    NoNode = -101,
    /// The ACL does not permit the operation.
    #[error("ACL does not permit the operation")]
    NoAuth = -102,
    /// The version is not the expected one.
    #[error("znode has another version")]
    BadVersion = -103,
    /// An ephemeral znode cannot have children.
    #[error("ephemeral znodes cannot have children")]
    NoChildrenForEphemerals = -108,
    /// The znode exists.
    #[error("znode already exists")]
    NodeExists = -110,
    /// The znode has children.
    #[error("znode has children")]
    NotEmpty = -111,
    /// The session has expired.
    #[error("session has expired")]
    SessionExpired = -112,
    /// The ACL is empty, or has an identity that is not valid in its scheme.
    #[error("invalid ACL")]
    InvalidAcl = -114,
    /// The credentials were rejected.
    #[error("authentication failed")]
    AuthFailed = -115,
    /// The session has moved to another connection.
    #[error("session has moved to another connection")]
    SessionMoved = -118,
    /// The server is in read-only mode.
    #[error("server is in read-only mode")]
    NotReadOnly = -119,
    /// A local session cannot own ephemeral znodes.
    #[error("a local session cannot own ephemeral znodes")]
    EphemeralOnLocalSession = -120,
    /// No such watch is registered.
    #[error("no such watch is registered")]
    NoWatcher = -121,
    /// Reconfiguration is disabled.
    #[error("reconfiguration is disabled")]
    ReconfigDisabled = -123,
    /// The client must authenticate before it sends other requests.
    #[error("authentication required")]
    SessionClosedRequireSaslAuth = -124,
    /// The quota of the subtree would be exceeded.
    #[error("quota exceeded")]
    QuotaExceeded = -125,
    /// The request waited too long, or adds data while memory or disk space is short.
    #[error(
        "request throttled: try again later. The leader's log tells whether memory or disk space is short"
    )]
    ThrottledOp = -127,
}

impl Code {
    /// Returns the number in the header of a reply.
    pub const fn to_wire(self) -> i32 {
        self as i32
    }
}
