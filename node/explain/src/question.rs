//! Defines the questions that members ask each other for an explanation.
//!
//! Questions and answers are JSON, which `consensus` carries as opaque bytes. A member that cannot
//! decode one assumes that the peer runs another version. New fields must therefore have a default.
use bytes::Bytes;
use machine::Millis;
pub(crate) use node_telemetry::recorder::ended::EndFilter;
use node_telemetry::recorder::session_report::ReportRequest;
use proto::{SessionId, ZnodePath, Zxid};
use serde::{Deserialize, Serialize};

/// A request from one member to another. Each variant describes what the receiver returns.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Question {
    /// Its role, its health and its current metrics.
    State,
    /// Its metrics from `since` on, summarized in steps of `step` milliseconds. On request, it
    /// adds its elections, and its copies of the other voters' metrics.
    Series {
        since: Millis,
        step: Millis,
        #[serde(default)]
        wants_copies: bool,
    },
    /// The authors of these transactions, and the deletions and ACL changes at and around the path.
    Authors { zxids: Vec<Zxid>, path: Option<ZnodePath> },
    /// Its records of each of these sessions.
    Sessions(ReportRequest),
    /// The last transaction up to a time.
    ZxidAt(Millis),
    /// The sessions that have recently watched a path, or one that resembles it.
    Watchers(ZnodePath),
    /// The most recently ended sessions that it remembers.
    EndedSessions(EndFilter),
    /// The clients that lost their watches in an expiry, and still have not set them again.
    StaleClients,
    /// Its starts and its changes of leader before a time, newest first.
    Elections { before: Millis, count: usize },
    /// Its open connections of these sessions, or else those of a user.
    Connections { sessions: Vec<SessionId>, user: Option<String> },
    /// The load of its clients since a time.
    Load { since: Millis, by: String, depth: usize },
    /// The reason why it considers some voter out of sync, if it does.
    InSync,
}

impl Question {
    pub(super) fn encode(&self) -> Bytes {
        encode(self)
    }
}

/// The types here have no maps with complex keys, so this cannot fail.
pub(super) fn encode(value: &impl Serialize) -> Bytes {
    serde_json::to_vec(value).unwrap_or_default().into()
}
