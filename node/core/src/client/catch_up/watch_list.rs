//! Compares the watches that a reconnected client lists with the replicated ones.
//!
//! A client can give up a watch without telling the server: Java's `removeWatches` for one watcher
//! does. ZooKeeper forgets such a watch at the next reconnect. So does Corral, once it has the
//! client's complete list. The protocol does not mark the end of a list, so Corral infers it from
//! the sizes of the requests.
//!
//! Libraries split a long list into requests of about 128 KiB. A request is *full* if its paths
//! take at least 120 KiB ([`FULL_WATCH_LIST_BYTES`]), and *short* otherwise. A list of 300 KiB
//! arrives like this:
//!
//! * Java sends the short request first: 44 KiB, 128 KiB, 128 KiB.
//! * Go sends it last: 128 KiB, 128 KiB, 44 KiB.
//!
//! So a list is complete when it has a short request, and a request of another kind follows.
//!
//! Until then an unlisted watch is *held back*: it stays replicated, and sends no events. But no
//! watch is held back if the first request shows that more will follow, so that the missed events
//! of the whole list arrive in one order. That is the case if the request is full (Go), or if the
//! replicated watches that it leaves out would fill another request (Java).

use hashbrown::HashSet;
use machine::WatchKind;
use proto::limits::FULL_WATCH_LIST_BYTES;
use proto::request::SetWatches;
use proto::{OpCode, ZnodePath};
use runtime::random::Hashing;

/// The kinds of watches that a client's lists cover.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ListedKinds {
    /// None. Some clients never send a list.
    None,
    /// One-shot watches. `setWatches` has no place for others, so it says nothing about them.
    OneShot,
    /// All kinds, by `setWatches2`.
    All,
}

impl ListedKinds {
    /// Returns the kinds that a request with this operation code can carry.
    pub(super) fn of(op: i32) -> Self {
        if op == OpCode::SetWatches2.to_wire() { Self::All } else { Self::OneShot }
    }

    fn contains(self, kind: WatchKind) -> bool {
        match self {
            Self::None => false,
            Self::OneShot => kind.is_one_shot(),
            Self::All => true,
        }
    }
}

/// The list that a client sends before all other requests, as far as it has arrived.
#[derive(Debug)]
pub(super) struct WatchList {
    /// The replicated watches that no request has named, by [`normalized_kind`].
    unlisted: HashSet<(ZnodePath, WatchKind), Hashing>,
    /// The kinds of watches that the requests so far can carry. The list says nothing about others.
    kinds: ListedKinds,
    /// The kinds of unlisted watches that are held back. The first request decides this.
    held_back_kinds: ListedKinds,
    /// The number of watches that are still held back.
    held_back_count: usize,
    /// Whether a short request has arrived. Without one, the list is incomplete.
    has_short_request: bool,
    /// Whether the size of the latest request, or of the unlisted watches, suggests that another
    /// one follows.
    expects_more: bool,
}

impl WatchList {
    /// Begins a list with its first request. `known` are the replicated watches of the session.
    pub(super) fn begin<'a>(
        known: impl Iterator<Item = (&'a ZnodePath, WatchKind)>,
        kinds: ListedKinds,
        request: &SetWatches,
    ) -> Self {
        let mut list = Self {
            unlisted: known.map(|(path, kind)| (path.clone(), normalized_kind(kind))).collect(),
            kinds,
            held_back_kinds: ListedKinds::None,
            held_back_count: 0,
            has_short_request: false,
            expects_more: false,
        };
        list.extend(kinds, request);

        // If the unlisted watches would fill a request, that request is probably still to come.
        let covered = || list.unlisted.iter().filter(|(_, kind)| kinds.contains(*kind));
        let count = covered().count();
        let fill_a_request = is_full(covered().map(|(path, _)| path.as_str()));
        list.expects_more |= fill_a_request;

        if !list.expects_more {
            list.held_back_kinds = kinds;
            list.held_back_count = count;
        }
        list
    }

    /// Adds a request.
    pub(super) fn extend(&mut self, kinds: ListedKinds, request: &SetWatches) {
        let lists = WatchKind::lists(request);
        for (kind, paths) in lists {
            for path in paths.iter().filter_map(|path| ZnodePath::parse(path).ok()) {
                let was_unlisted = self.unlisted.remove(&(path, normalized_kind(kind)));
                if was_unlisted && self.held_back_kinds.contains(kind) {
                    self.held_back_count -= 1;
                }
            }
        }

        self.kinds = self.kinds.max(kinds);
        self.expects_more = is_full(lists.into_iter().flat_map(|(_, paths)| paths).map(|path| &**path));
        self.has_short_request |= !self.expects_more;
    }

    /// Returns whether another request may name a watch that has not received its missed events.
    pub(super) const fn may_have_more_requests(&self) -> bool {
        self.expects_more || self.held_back_count > 0
    }

    /// Returns whether a replicated watch must send no events unless a request names it.
    pub(super) fn holds_back(&self, path: &ZnodePath, kind: WatchKind) -> bool {
        self.held_back_kinds.contains(kind) && self.is_unlisted(path, kind)
    }

    /// Returns whether the list proves that the event of a replicated watch has not arrived. A
    /// client forgets a one-shot watch when it receives the event.
    pub(super) fn proves_waiting(&self, path: &ZnodePath, kind: WatchKind) -> bool {
        kind.is_one_shot() && !self.is_unlisted(path, kind)
    }

    /// Returns the replicated watches that the client does not have, if the list ends here.
    pub(super) fn given_up(&self) -> Vec<(&ZnodePath, WatchKind)> {
        let is_given_up = |kind| self.has_short_request && self.kinds.contains(kind);
        let unlisted = self.unlisted.iter().map(|(path, kind)| (path, *kind));
        let mut given_up: Vec<_> = unlisted.filter(|(_, kind)| is_given_up(*kind)).collect();
        // They enter the log in this order, and a simulation must be repeatable.
        given_up.sort_unstable();
        given_up
    }

    fn is_unlisted(&self, path: &ZnodePath, kind: WatchKind) -> bool {
        self.unlisted.contains(&(path.clone(), normalized_kind(kind)))
    }
}

/// Returns whether these paths fill a request. Each path follows four bytes with its length.
fn is_full<'a>(paths: impl Iterator<Item = &'a str>) -> bool {
    paths.map(|path| 4 + path.len()).sum::<usize>() >= FULL_WATCH_LIST_BYTES
}

/// Maps exist watches to data watches. A session has one of them at a path, and its client may list
/// the other kind.
pub(super) const fn normalized_kind(kind: WatchKind) -> WatchKind {
    if matches!(kind, WatchKind::Exist) { WatchKind::Data } else { kind }
}
