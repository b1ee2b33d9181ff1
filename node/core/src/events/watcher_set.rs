//! Holds a set of connections. Most sets have a single one, which needs no allocation.

use foldhash::fast::FixedState;
use hashbrown::HashSet;

/// Connections, by their numbers. They are listed in the same order in each simulated run.
#[derive(Debug, Default)]
pub(crate) enum WatcherSet {
    #[default]
    None,
    One(u32),
    Many(Box<HashSet<u32, FixedState>>),
}

impl WatcherSet {
    /// Adds a connection. Returns whether it is new.
    pub(crate) fn insert(&mut self, id: u32) -> bool {
        match *self {
            Self::None => *self = Self::One(id),
            Self::One(other) if other == id => return false,
            Self::One(other) => *self = Self::Many(Box::new([other, id].into_iter().collect())),
            Self::Many(ref mut many) => return many.insert(id),
        }
        true
    }

    /// Removes a connection. Returns whether it was in the set.
    pub(crate) fn remove(&mut self, id: u32) -> bool {
        let (is_removed, is_empty) = match self {
            Self::None => (false, true),
            Self::One(one) => (*one == id, *one == id),
            Self::Many(many) => (many.remove(&id), many.is_empty()),
        };
        if is_empty {
            *self = Self::None;
        }
        is_removed
    }

    pub(crate) fn contains(&self, id: u32) -> bool {
        match self {
            Self::None => false,
            Self::One(one) => *one == id,
            Self::Many(many) => many.contains(&id),
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = u32> {
        let (one, many) = match self {
            Self::None => (None, None),
            Self::One(id) => (Some(*id), None),
            Self::Many(many) => (None, Some(&**many)),
        };
        one.into_iter().chain(many.into_iter().flatten().copied())
    }

    pub(crate) fn len(&self) -> usize {
        match self {
            Self::None => 0,
            Self::One(_) => 1,
            Self::Many(many) => many.len(),
        }
    }

    pub(crate) const fn is_empty(&self) -> bool {
        matches!(self, Self::None)
    }
}
