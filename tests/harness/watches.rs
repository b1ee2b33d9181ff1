//! Models watches as a client library does.
//!
//! This covers the requests that set, remove and resend each kind of watch, and the events that
//! fire it.

use proto::EventKind;

use crate::Op;
use crate::codes::NO_NODE;

/// The `WatcherType` that stands for all kinds of watches.
pub const ANY_WATCHER_TYPE: i32 = 3;

/// Kinds of watches, in the order of the lists of `setWatches2`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Watch {
    /// Set by getData, or by exists on an existing znode.
    Data,
    /// Set by exists on a missing znode.
    Exists,
    /// Set by getChildren.
    Child,
    /// Set by addWatch, mode 0.
    Persistent,
    /// Set by addWatch, mode 1.
    Recursive,
}

impl Watch {
    /// All kinds.
    pub const ALL: [Self; 5] = [Self::Data, Self::Exists, Self::Child, Self::Persistent, Self::Recursive];

    /// Whether the watch is removed after its first event.
    pub fn is_one_shot(self) -> bool {
        matches!(self, Self::Data | Self::Exists | Self::Child)
    }

    /// A session has at most one watch for each path and mode. Data and exist watches share a mode.
    #[must_use]
    pub fn slot(self) -> Self {
        if self == Self::Exists { Self::Data } else { self }
    }

    /// Whether the watch delivers events of this kind.
    pub fn is_fired_by(self, event: EventKind) -> bool {
        match self {
            Self::Data | Self::Exists | Self::Recursive => event != EventKind::ChildrenChanged,
            Self::Child => matches!(event, EventKind::ChildrenChanged | EventKind::Deleted),
            Self::Persistent => true,
        }
    }

    /// The request that sets the watch.
    pub fn set_request(self, path: &str) -> Op {
        match self {
            Self::Data => Op::get_data(path, true),
            Self::Exists => Op::exists(path, true),
            Self::Child => Op::get_children(path, true),
            Self::Persistent => Op::add_watch(path, 0),
            Self::Recursive => Op::add_watch(path, 1),
        }
    }

    /// The watch that the session has after [`Self::set_request`] was answered with `err`.
    pub fn after_reply(self, err: i32) -> Option<Self> {
        match (self, err) {
            (Self::Exists, 0) => Some(Self::Data),
            (_, 0) | (Self::Exists, NO_NODE) => Some(self),
            _ => None,
        }
    }

    /// The request that removes the watch.
    pub fn remove_request(self, path: &str) -> Op {
        Op::remove_watches(path, self.watcher_type())
    }

    /// The `WatcherType` of the watch in checkWatches and removeWatches.
    pub fn watcher_type(self) -> i32 {
        match self {
            Self::Child => 1,
            Self::Data | Self::Exists => 2,
            Self::Persistent => 4,
            Self::Recursive => 5,
        }
    }
}

/// The watch lists that a client sends after a reconnect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ReconnectBehavior {
    /// Sends all five lists, like the Java and C clients.
    SetWatches2,
    /// Sends the three lists of one-shot watches, like older clients.
    SetWatches,
    /// Sends nothing, like kazoo.
    Nothing,
}

impl ReconnectBehavior {
    /// All behaviours.
    pub const ALL: [Self; 3] = [Self::SetWatches2, Self::SetWatches, Self::Nothing];

    /// The request that resends these watches. As in libraries, there is none if all its lists
    /// would be empty.
    pub fn request<'a>(
        self,
        last_zxid: i64,
        watches: impl IntoIterator<Item = (Watch, &'a str)>,
    ) -> Option<Op> {
        let mut lists: [Vec<&str>; 5] = Default::default();
        for (watch, path) in watches {
            lists[watch as usize].push(path);
        }

        let all = lists.each_ref().map(Vec::as_slice);
        let [one_shot @ .., _, _] = all;
        let has_paths = |lists: &[&[&str]]| lists.iter().any(|list| !list.is_empty());

        match self {
            Self::SetWatches2 => has_paths(&all).then(|| Op::set_watches2(last_zxid, all)),
            Self::SetWatches => has_paths(&one_shot).then(|| Op::set_watches(last_zxid, one_shot)),
            Self::Nothing => None,
        }
    }
}
