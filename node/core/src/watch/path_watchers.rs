//! Holds the connections that watch one path, and the modes in which they do.
use foldhash::fast::FixedState;
use hashbrown::HashMap;

use crate::session::mailbox::WatcherId;

/// The set of modes in which one connection watches one path, in one table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Modes(u8);

impl Modes {
    pub(super) const ONCE: Self = Self(1);
    pub(super) const PERSISTENT: Self = Self(2);
    pub(super) const RECURSIVE: Self = Self(4);

    pub(super) const fn has(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    pub(super) const fn with(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub(super) const fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    pub(super) const fn is_empty(self) -> bool {
        self.0 == 0
    }
}

/// The connections that watch one path, in one table. Most paths have a single one, which needs no
/// allocation.
#[derive(Debug, Default)]
pub(super) enum PathWatchers {
    #[default]
    None,
    One(WatcherId, Modes),
    Many(Box<ManyWatchers>),
}

#[derive(Debug, Default)]
pub(super) struct ManyWatchers {
    modes: HashMap<WatcherId, Modes, FixedState>,
    /// The number of recursive watches. Without one, a change below the path visits no watcher.
    recursive: usize,
}

impl ManyWatchers {
    /// Sets the modes of a connection, and returns those that it had.
    fn set(&mut self, id: WatcherId, modes: Modes) -> Modes {
        let old = if modes.is_empty() { self.modes.remove(&id) } else { self.modes.insert(id, modes) };
        let old = old.unwrap_or_default();
        self.recursive += usize::from(modes.has(Modes::RECURSIVE));
        self.recursive -= usize::from(old.has(Modes::RECURSIVE));
        old
    }
}

impl PathWatchers {
    pub(super) fn get(&self, id: WatcherId) -> Modes {
        match self {
            Self::One(one, modes) if *one == id => *modes,
            Self::Many(many) => many.modes.get(&id).copied().unwrap_or_default(),
            Self::None | Self::One(..) => Modes::default(),
        }
    }

    /// Sets the modes of a connection, and returns those that it had.
    pub(super) fn set(&mut self, id: WatcherId, modes: Modes) -> Modes {
        match *self {
            Self::Many(ref mut many) => {
                let old = many.set(id, modes);
                if many.modes.is_empty() {
                    *self = Self::None;
                }
                old
            }
            // The connection has no watch to remove.
            Self::One(other, _) if other != id && modes.is_empty() => Modes::default(),
            // A second connection begins to watch the path.
            Self::One(other, other_modes) if other != id => {
                *self = Self::Many(Box::default());
                self.set(other, other_modes);
                self.set(id, modes)
            }
            // No other connection watches the path.
            Self::None | Self::One(..) => {
                let old = self.get(id);
                *self = if modes.is_empty() { Self::None } else { Self::One(id, modes) };
                old
            }
        }
    }

    /// Calls `fired` for every connection, with whether it has no watch left. Removes one-shot
    /// watches.
    pub(super) fn fire(&mut self, mut fired: impl FnMut(WatcherId, bool)) {
        let mut stays = |id: WatcherId, modes: &mut Modes| {
            *modes = modes.without(Modes::ONCE);
            fired(id, modes.is_empty());
            !modes.is_empty()
        };

        let has_watchers = match self {
            Self::None => false,
            Self::One(id, modes) => stays(*id, modes),
            Self::Many(many) => {
                // A visit takes time for the whole capacity, which a crowd may have left.
                many.modes.shrink_to(4 * many.modes.len());
                many.modes.retain(|id, modes| stays(*id, modes));
                !many.modes.is_empty()
            }
        };
        if !has_watchers {
            *self = Self::None;
        }
    }

    /// Calls `fired` for every connection with a recursive watch.
    pub(super) fn fire_recursive(&self, mut fired: impl FnMut(WatcherId)) {
        if let Self::Many(many) = self
            && many.recursive == 0
        {
            return;
        }
        for (id, modes) in self.iter() {
            if modes.has(Modes::RECURSIVE) {
                fired(id);
            }
        }
    }

    /// Returns all connections with their modes.
    pub(super) fn iter(&self) -> impl Iterator<Item = (WatcherId, Modes)> {
        let (one, many) = match self {
            Self::None => (None, None),
            Self::One(id, modes) => (Some((*id, *modes)), None),
            Self::Many(many) => (None, Some(&many.modes)),
        };
        one.into_iter().chain(many.into_iter().flatten().map(|(id, modes)| (*id, *modes)))
    }

    pub(super) const fn is_empty(&self) -> bool {
        matches!(self, Self::None)
    }
}
