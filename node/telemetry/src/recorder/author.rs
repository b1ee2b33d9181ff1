//! Defines who has caused a transaction.

use proto::SessionId;
use serde::{Deserialize, Serialize};

/// Who or what made a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Author {
    /// A request of a client.
    Client {
        /// The session that wrote.
        session: SessionId,
        /// The client's address.
        address: String,
        /// The names under which the client has logged in.
        users: String,
    },
    /// The end of a session, which deletes its ephemeral znodes.
    SessionEnd {
        /// The session that has ended.
        session: SessionId,
        /// The client's address.
        address: String,
        /// Whether the session has expired. Otherwise its client has closed it.
        is_expiry: bool,
    },
    /// The leader, which deletes expired container and TTL znodes.
    Cleanup,
    /// The leader, which publishes the member list.
    Reconfiguration,
}
