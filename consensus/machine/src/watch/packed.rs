//! Packs a watch tightly, because there may be millions.

use proto::{EventKind, SessionId, Zxid};

use super::{ArmedWatch, FiredEvent};
use crate::command::WatchKind;

/// The kind of a watch, with data and exist watches as one. A session has at most one watch of each
/// mode at a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Mode {
    Data,
    Child,
    Persistent,
    Recursive,
}

impl Mode {
    pub(super) const fn of(kind: WatchKind) -> Self {
        match kind {
            WatchKind::Data | WatchKind::Exist => Self::Data,
            WatchKind::Child => Self::Child,
            WatchKind::Persistent => Self::Persistent,
            WatchKind::Recursive => Self::Recursive,
        }
    }

    pub(super) const fn kind(self) -> WatchKind {
        match self {
            Self::Data => WatchKind::Data,
            Self::Child => WatchKind::Child,
            Self::Persistent => WatchKind::Persistent,
            Self::Recursive => WatchKind::Recursive,
        }
    }
}

/// An [`ArmedWatch`] with its session. Packed, because padding would add a quarter to its size.
#[derive(Clone, Copy, Debug)]
#[repr(Rust, packed)]
pub(super) struct PackedWatch {
    session: SessionId,
    set_at: Zxid,
    /// The zxid of `event`. Without an event, the zxid of the missed deletion, or zero.
    fired_at: Zxid,
    event: Option<EventKind>,
    kind: WatchKind,
}

impl PackedWatch {
    pub(super) fn new(session: SessionId, watch: ArmedWatch) -> Self {
        let ArmedWatch { kind, set_at, fired, missed_deletion } = watch;
        let fired_at = fired.map(|fired| fired.zxid).or(missed_deletion).unwrap_or(Zxid::ZERO);
        Self { session, set_at, fired_at, event: fired.map(|fired| fired.kind), kind }
    }

    pub(super) fn watch(&self) -> ArmedWatch {
        let fired = self.event.map(|kind| FiredEvent { zxid: self.fired_at, kind });
        let missed_deletion = Some(self.fired_at).filter(|zxid| fired.is_none() && *zxid != Zxid::ZERO);
        ArmedWatch { kind: self.kind, set_at: self.set_at, fired, missed_deletion }
    }

    pub(super) fn session(&self) -> SessionId {
        self.session
    }

    /// The sort key of the watches at a path.
    pub(super) fn key(&self) -> (SessionId, Mode) {
        (self.session, self.mode())
    }

    /// The mode of the watch.
    pub(super) fn mode(&self) -> Mode {
        Mode::of(self.kind)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packed_watch_stays_small() {
        assert!(size_of::<PackedWatch>() <= 26, "{} bytes", size_of::<PackedWatch>());
    }

    #[test]
    fn packed_watch_unpacks_unchanged() {
        let fired = FiredEvent { zxid: Zxid::new(7), kind: EventKind::Deleted };
        for fired in [None, Some(fired)] {
            let watch =
                ArmedWatch { kind: WatchKind::Exist, set_at: Zxid::new(3), fired, missed_deletion: None };
            assert_eq!(PackedWatch::new(SessionId::from_wire(1), watch).watch(), watch);
        }
    }
}
