//! Defines one watch of a session, and the event that has fired it.

use proto::{EventKind, Zxid};

use crate::command::WatchKind;

/// One watch that a session has set ("armed"). A one-shot watch stays here after it has fired,
/// until the client is known to have received the event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ArmedWatch {
    /// Its kind. At one path, a session has a [`WatchKind::Data`] or a [`WatchKind::Exist`] watch,
    /// never both.
    pub kind: WatchKind,
    /// The last zxid that the client had seen when the watch was set.
    pub set_at: Zxid,
    /// For a one-shot watch: the first event after `set_at`.
    pub fired: Option<FiredEvent>,
    /// Only at feature level 3, for a persistent or recursive watch: the last deletion of its own
    /// znode that left the history before the client had received the event.
    pub missed_deletion: Option<Zxid>,
}

/// The first event of a one-shot watch, which has fired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FiredEvent {
    /// The transaction that caused the event. If that transaction had already left the history
    /// when the watch was reported, this is a later zxid.
    pub zxid: Zxid,
    /// The kind of event.
    pub kind: EventKind,
}
