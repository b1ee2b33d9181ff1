//! Defines the reasons for which the server closes a mailbox, and with it the connection.

/// Why the server closes a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CloseReason {
    /// The client closed its session.
    #[error("client closed the session")]
    ClosedByClient,
    /// The leader received no touch for the session within its timeout.
    #[error("session expired")]
    SessionExpired,
    /// The session was attached to another connection.
    #[error("session moved to another connection")]
    SessionMoved,
    /// The client's credentials were rejected.
    #[error("authentication failed: credentials were rejected")]
    AuthFailed,
    /// The client sent an unknown operation, or one that ZooKeeper reserves for servers.
    #[error("client sent an operation that is unknown or reserved for servers")]
    Forbidden,
    /// The client expects to talk to another ensemble.
    #[error("client expects another ensemble")]
    WrongEnsemble,
    /// The client sent a request before it authenticated.
    #[error("client must authenticate before it sends requests")]
    AuthRequired,
    /// The client reads too slowly, and its unsent replies exceed the memory limit.
    #[error("client reads too slowly: its outgoing queue is full")]
    SlowReader,
    /// The client holds memory that others need, and makes no progress.
    #[error("client has stopped reading, or stopped within a request, and others need its memory")]
    Stalled,
    /// The client needs its missed events while a snapshot replaces the history.
    #[error("a snapshot is being installed, so missed events cannot be sent now")]
    NoHistory,
    /// The member has lagged so far that the history lacks events of a connected client.
    #[error("member has fallen too far behind: the history no longer has the client's next events")]
    BeyondHistory,
    /// The client's next events were dropped from the largest event queue.
    #[error("client reads too slowly: its unread watch events exceed the memory for them")]
    EventsDropped,
    /// The memory for watches has run out, and this client has the most.
    #[error(
        "no memory is left for watches, and this client has the most. It keeps its session. Raise `corral.memoryMaxMiB`"
    )]
    WatchLimit,
    /// The member has not read the client's socket for its session timeout, for lack of memory.
    #[error("client has waited for buffer memory for its whole session timeout")]
    MemoryWait,
    /// The reply to a multiRead would exceed its limit.
    #[error("the reply to a multiRead would exceed 32 MiB: the client must read fewer znodes at once")]
    ReplyTooLarge,
    /// The member was without a leader for too long.
    #[error("member has had no leader for too long")]
    NoLeader,
    /// The member enters read-only mode, and the client accepts a read-only session.
    #[error("member enters read-only mode")]
    EnteringReadOnlyMode,
    /// The member leaves read-only mode, which ends all read-only sessions.
    #[error("member leaves read-only mode")]
    LeavingReadOnlyMode,
    /// A snapshot hides the outcome of a write of this connection.
    #[error("a snapshot was installed, and the outcome of a write in flight is unknown")]
    SnapshotInstalled,
    /// The process shuts down.
    #[error("member is shutting down")]
    Shutdown,
    /// An operator drains the member.
    #[error("member is being drained")]
    Drained,
}

impl CloseReason {
    /// Whether the connection ends without sending its backlog. A library takes each old event for
    /// a sign that its session is alive here. If it is alive, the catch-up sends the events.
    pub(crate) const fn drops_backlog(self) -> bool {
        matches!(
            self,
            Self::SessionExpired | Self::SessionMoved | Self::NoLeader | Self::SlowReader | Self::WatchLimit
        )
    }
}
