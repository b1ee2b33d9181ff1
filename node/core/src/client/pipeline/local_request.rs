//! Defines the requests that a member answers without the log.

use bytes::Bytes;
use proto::limits::READS_PER_LOCK_MAX;
use proto::request::{Auth, Read, SetWatches, WatcherType};
use proto::{Code, Reply, Text};

use crate::client::authenticate::SaslOutcome;

/// A request that is answered from this member's own state.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum LocalRequest {
    /// A read of znodes.
    Read(Read),
    /// A read of a fact about this server, with its answer.
    Fact(Bytes),
    /// A sync, which is answered once its read index is applied. Carries its path.
    Synced(Option<Text>),
    /// A ping.
    Ping,
    /// Credentials.
    Auth(Auth),
    /// A SASL token that was checked.
    Sasl(Box<SaslOutcome>),
    /// The watches of a reconnected client.
    SetWatches(SetWatches),
    /// Adds a persistent watch.
    AddWatch {
        /// The watched path.
        path: Text,
        /// Whether the watch covers the whole subtree.
        recursive: bool,
    },
    /// Checks for a watch, or removes it.
    FindWatches {
        /// The watched path.
        path: Text,
        /// The kind of watch.
        kind: WatcherType,
        /// Whether the watch is removed.
        remove: bool,
    },
    /// Returns the client's identities.
    WhoAmI,
    /// Closes a session that exists on this member only.
    Close,
    /// A request that is rejected with this code. It keeps its place in the order of replies.
    Rejected(Code),
    /// A write that is rejected for its size or for lack of disk space, with its reply.
    BeyondLimit(Result<Reply, Code>),
    /// An unknown operation, or one for servers only. The connection closes after the reply.
    Forbidden(Code),
}

impl LocalRequest {
    /// Returns as how many reads the request counts toward [`READS_PER_LOCK_MAX`].
    pub(crate) fn reads(&self) -> usize {
        match self {
            Self::Read(Read::MultiRead(reads)) => reads.len().max(1),
            // These may take long, even for a short reply.
            Self::SetWatches(_) | Self::Read(Read::KeeperMultiRead(_) | Read::List(_)) => READS_PER_LOCK_MAX,
            _ => 1,
        }
    }
}
