//! Gives each watch event its place in the order of all events.

use proto::{EventKind, Zxid};

/// Identifies an event, whichever watch receives it. A path would not do, because a multi may cause
/// equal events. Events are sent in the order of their ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EventId {
    /// The transaction.
    pub zxid: Zxid,
    /// The number of changes before this one in the transaction.
    pub ordinal: u32,
    /// Distinguishes the znode's own event from its parent's.
    pub kind: EventKind,
}

impl EventId {
    /// An id that lies between the events of `zxid` and all later ones.
    pub fn first_after(zxid: Zxid) -> Self {
        Self { zxid: zxid.next(), ordinal: 0, kind: EventKind::Created }
    }

    /// The lowest id that a later event can have.
    #[must_use]
    pub const fn successor(self) -> Self {
        // A change has at most two events: that of its znode, and then `ChildrenChanged` of the
        // parent.
        match self.kind {
            EventKind::ChildrenChanged => {
                Self { ordinal: self.ordinal + 1, kind: EventKind::Created, ..self }
            }
            _ => Self { kind: EventKind::ChildrenChanged, ..self },
        }
    }
}

/// Identifies a change of one znode. Its events have the same zxid and ordinal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ChangeId {
    /// The transaction.
    pub zxid: Zxid,
    /// The number of changes before this one in the transaction.
    pub ordinal: u32,
}

impl ChangeId {
    /// The first change whose znode has its own event at or after `place`.
    pub fn first_from(place: EventId) -> Self {
        let is_past_own_event = place.kind == EventKind::ChildrenChanged;
        Self { zxid: place.zxid, ordinal: place.ordinal + u32::from(is_past_own_event) }
    }
}
