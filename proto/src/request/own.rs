//! Defines what Corral's own commands ask of a server (`proto/protocol.md`, "Corral's extensions").
use serde::{Deserialize, Serialize};

use crate::Text;

/// The path at which `getData` returns [`ServerFacts`]. Other servers have no such znode.
pub const SERVER_FACTS: &str = "/zookeeper/corral-facts";

/// A `getData` of this prefix, followed by a route of the console and its query, returns an
/// [`Explanation`]. Other servers have no such znodes.
pub const EXPLANATIONS: &str = "/zookeeper/corral-explain/";

/// The answer to a question on a client port.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Explanation {
    /// The HTTP status code that the console's route would return.
    pub status: u16,
    /// The answer as text or JSON, or the reason for a refusal.
    pub body: String,
}

/// What a command must know about a server before it changes many znodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServerFacts {
    /// Whether it performs [`OpCode::RaiseCounters`](super::OpCode::RaiseCounters).
    pub raises_counters: bool,
    /// Whether hard quotas reject writes; `None` if the server does not say.
    pub enforces_quotas: Option<bool>,
    /// The bytes that the state may still grow; `None` without a limit.
    pub memory_left: Option<u64>,
}

/// Minimum values for the counters of a znode, which only ever grow.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ZnodeCounters {
    /// The znode.
    pub path: Text,
    /// The version of its data.
    pub version: i32,
    /// The version of its ACL.
    pub aversion: i32,
    /// The number of its next sequential child.
    pub sequence: i32,
}
