//! Collects the watches that a client sets and removes, and replicates them to all members.
//!
//! No read waits for this, but each update costs an fsync on all members. So changes are collected
//! while an update is in flight, and while its [`pace`](super::pace) holds the next one back.
//! Before a write, and for the reply to an `addWatch` or a removal, everything is proposed at once.
//!
//! A watch on a short path takes about 40 bytes in each member's log. It takes far less in the
//! state store, which keeps only the latest version.
use std::collections::VecDeque;

use machine::{WatchChange, WatchKind};
use proto::limits::{
    PENDING_WATCH_CHANGES_BYTES_MAX, PENDING_WATCH_CHANGES_MAX, WATCH_CHANGES_PER_UPDATE_MAX,
    WATCH_UPDATE_BYTES_MAX,
};
use proto::{ZnodePath, Zxid};

/// The warning about one-shot watches that do not fit into the replicated table.
pub(crate) const WATCHES_LEFT_OUT: &str = "limit of replicated watches reached: as in ZooKeeper, further \
    one-shot watches are lost if their client reconnects without listing them";

/// A watch update to propose.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct WatchUpdate {
    /// The number of the update in its connection.
    pub(crate) number: u64,
    /// The watches that were set and removed, in order.
    pub(crate) changes: Vec<WatchChange>,
    /// The zxid up to which the client has certainly received all events.
    pub(crate) received_zxid: Zxid,
}

/// The watch updates of one connection.
///
/// A change has three phases: it is *queued* by [`Self::record`], *in flight* from
/// [`Self::next_update`] on, and *replicated* after [`Self::applied`].
#[derive(Debug, Default)]
pub(crate) struct WatchReplicator {
    /// Changes that are not proposed yet, oldest first.
    queued: VecDeque<WatchChange>,
    /// The client's progress for the next update to report; `None` if there is nothing new.
    received_zxid: Option<Zxid>,
    /// The number of the latest update. The first has the number 1.
    last_number: u64,
    /// Updates that are proposed and not applied.
    in_flight: VecDeque<UpdateInFlight>,
    /// Size of all paths that are not replicated yet.
    bytes: usize,
    /// Whether nothing is replicated, because the session exists on this member only.
    is_disabled: bool,
}

/// An update that is proposed and not applied.
#[derive(Debug)]
struct UpdateInFlight {
    /// Its [`WatchUpdate::number`].
    number: u64,
    /// How many changes it has.
    changes: usize,
    /// Size of its paths.
    bytes: usize,
    /// The zxid of its first change, which is the oldest.
    first_zxid: Option<Zxid>,
}

impl WatchReplicator {
    /// Creates the state of a read-only session, which replicates nothing.
    pub(crate) fn disabled() -> Self {
        Self { is_disabled: true, ..Self::default() }
    }

    /// Records that a watch was set or removed by a request whose reply shows the state at `zxid`.
    pub(crate) fn record(&mut self, path: &str, kind: WatchKind, zxid: Zxid, is_set: bool) {
        // An invalid path can never have a znode, so its watch can never fire.
        if !self.is_disabled
            && let Ok(path) = ZnodePath::parse(path)
        {
            self.bytes += path.len();
            self.queued.push_back(WatchChange { path, kind, zxid, is_set });
        }
    }

    /// Records up to which zxid the client has received all events. One-shot watches that were
    /// triggered until then can be forgotten.
    pub(crate) fn events_received(&mut self, zxid: Zxid) {
        if !self.is_disabled {
            self.received_zxid = self.received_zxid.max(Some(zxid));
        }
    }

    /// Causes an update, even if it has nothing to report.
    pub(crate) fn request_update(&mut self) {
        self.events_received(Zxid::ZERO);
    }

    /// Returns whether there is a next update, and none is in flight.
    pub(crate) fn is_ready(&self) -> bool {
        self.in_flight.is_empty() && (!self.queued.is_empty() || self.received_zxid.is_some())
    }

    /// Returns whether the next update can take no more changes.
    pub(crate) fn fills_update(&self) -> bool {
        self.queued.len() >= WATCH_CHANGES_PER_UPDATE_MAX || self.bytes >= WATCH_UPDATE_BYTES_MAX
    }

    /// Returns whether a watch that was set before the transaction `zxid` is not replicated yet.
    pub(crate) fn lacks_watch_before(&self, zxid: Zxid) -> bool {
        let oldest_in_flight = self.in_flight.iter().find_map(|update| update.first_zxid);
        let oldest_queued = self.queued.front().map(|change| change.zxid);
        oldest_in_flight.or(oldest_queued).is_some_and(|oldest| oldest < zxid)
    }

    /// Returns the next update, if there is one.
    pub(crate) fn next_update(&mut self) -> Option<WatchUpdate> {
        if self.queued.is_empty() && self.received_zxid.is_none() {
            return None;
        }

        let count = self.changes_that_fit();
        let changes: Vec<_> = self.queued.drain(..count).collect();
        if self.queued.is_empty() {
            // Frees the memory: most connections set a few watches, and then none for a long time.
            self.queued = VecDeque::new();
        }

        self.last_number += 1;
        let bytes = changes.iter().map(|change| change.path.len()).sum();
        let first_zxid = changes.first().map(|change| change.zxid);
        self.in_flight.push_back(UpdateInFlight {
            number: self.last_number,
            changes: changes.len(),
            bytes,
            first_zxid,
        });

        Some(WatchUpdate {
            number: self.last_number,
            changes,
            received_zxid: self.received_zxid.take().unwrap_or(Zxid::ZERO),
        })
    }

    /// Returns how many of the queued changes fit into one update. The first change always fits.
    fn changes_that_fit(&self) -> usize {
        let mut count = 0;
        let mut bytes = 0;
        for change in self.queued.iter().take(WATCH_CHANGES_PER_UPDATE_MAX) {
            bytes += change.path.len();
            if count > 0 && bytes > WATCH_UPDATE_BYTES_MAX {
                break;
            }
            count += 1;
        }
        count
    }

    /// Records that an update was applied.
    pub(crate) fn applied(&mut self, number: u64) {
        let Some(position) = self.in_flight.iter().position(|update| update.number == number) else { return };
        let applied = self.in_flight.remove(position);
        self.bytes -= applied.map_or(0, |update| update.bytes);
    }

    /// Returns whether everything is replicated.
    pub(crate) fn is_all_replicated(&self) -> bool {
        self.queued.is_empty() && self.in_flight.is_empty()
    }

    /// Returns the number of changes that are not replicated yet.
    pub(crate) fn pending_changes(&self) -> usize {
        self.queued.len() + self.in_flight.iter().map(|update| update.changes).sum::<usize>()
    }

    /// Returns the estimated memory of those changes.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.bytes + self.pending_changes() * size_of::<WatchChange>()
    }

    /// Returns whether the client must wait until some changes are replicated.
    pub(crate) fn is_full(&self) -> bool {
        self.pending_changes() >= PENDING_WATCH_CHANGES_MAX || self.bytes >= PENDING_WATCH_CHANGES_BYTES_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl WatchReplicator {
        fn next_if_idle(&mut self) -> Option<WatchUpdate> {
            if self.is_ready() { self.next_update() } else { None }
        }
    }

    fn record_watch(replicator: &mut WatchReplicator, path: &str) {
        replicator.record(path, WatchKind::Data, Zxid::new(7), true);
    }

    fn paths(update: Option<WatchUpdate>) -> (u64, Vec<String>) {
        let update = update.expect("a report");
        (update.number, update.changes.iter().map(|change| change.path.to_string()).collect())
    }

    #[test]
    fn changes_are_collected_while_an_update_is_in_flight() {
        let mut replicator = WatchReplicator::default();
        assert_eq!(replicator.next_if_idle(), None);
        record_watch(&mut replicator, "/a");
        assert_eq!(paths(replicator.next_if_idle()), (1, vec!["/a".into()]));

        record_watch(&mut replicator, "/b");
        record_watch(&mut replicator, "no path");
        record_watch(&mut replicator, "/c");
        assert_eq!((replicator.next_if_idle(), replicator.pending_changes()), (None, 3));

        replicator.applied(1);
        assert_eq!(paths(replicator.next_if_idle()), (2, vec!["/b".into(), "/c".into()]));
        replicator.applied(2);
        assert_eq!((replicator.next_if_idle(), replicator.pending_changes()), (None, 0));
    }

    #[test]
    fn watch_is_lacking_for_later_writes_until_its_update_is_applied() {
        let mut replicator = WatchReplicator::default();
        let lacks =
            |replicator: &WatchReplicator| [7, 8].map(|zxid| replicator.lacks_watch_before(Zxid::new(zxid)));
        record_watch(&mut replicator, "/a");
        assert_eq!(lacks(&replicator), [false, true]);
        replicator.next_update();
        assert_eq!(lacks(&replicator), [false, true]);
        replicator.applied(1);
        assert_eq!(lacks(&replicator), [false, false]);
    }

    #[test]
    fn pending_changes_can_be_taken_at_once() {
        let mut replicator = WatchReplicator::default();
        record_watch(&mut replicator, "/a");
        assert_eq!(paths(replicator.next_if_idle()).0, 1);
        record_watch(&mut replicator, "/b");
        assert_eq!(paths(replicator.next_update()), (2, vec!["/b".into()]));
        assert_eq!(replicator.next_update(), None);

        replicator.applied(2);
        assert_eq!(
            (replicator.next_if_idle(), replicator.pending_changes(), replicator.is_all_replicated()),
            (None, 1, false)
        );

        replicator.applied(2);
        replicator.applied(1);
        assert_eq!((replicator.pending_changes(), replicator.is_all_replicated()), (0, true));
    }

    #[test]
    fn updates_and_pending_changes_are_limited_in_number() {
        let mut replicator = WatchReplicator::default();
        for n in 0..PENDING_WATCH_CHANGES_MAX - 1 {
            record_watch(&mut replicator, &format!("/{n}"));
        }
        assert_eq!(paths(replicator.next_if_idle()).1.len(), WATCH_CHANGES_PER_UPDATE_MAX);
        assert!(!replicator.is_full());
        record_watch(&mut replicator, "/x");
        assert!(replicator.is_full(), "changes in flight count too");
        replicator.applied(1);
        assert!(!replicator.is_full());
    }

    #[test]
    fn updates_and_pending_changes_are_limited_in_bytes() {
        let mut replicator = WatchReplicator::default();
        let long = format!("/{}", "x".repeat(WATCH_UPDATE_BYTES_MAX / 2));
        for _ in 0..3 {
            record_watch(&mut replicator, &long);
        }
        record_watch(&mut replicator, &long.repeat(3));

        assert_eq!(paths(replicator.next_update()).1.len(), 1);
        record_watch(&mut replicator, "/a");
        assert_eq!(paths(replicator.next_update()).1.len(), 1);
        assert_eq!(paths(replicator.next_update()).1.len(), 1);
        assert_eq!(paths(replicator.next_update()).1.len(), 1, "a path that exceeds the limit travels alone");
        assert_eq!(paths(replicator.next_update()), (5, vec!["/a".into()]));

        while !replicator.is_full() {
            record_watch(&mut replicator, &long);
        }
        assert!(
            replicator.pending_changes() <= 5 + 2 * PENDING_WATCH_CHANGES_BYTES_MAX / WATCH_UPDATE_BYTES_MAX
        );

        (1..=5).for_each(|number| replicator.applied(number));
        assert!(!replicator.is_full());
    }

    #[test]
    fn read_only_session_replicates_nothing() {
        let mut replicator = WatchReplicator::disabled();
        record_watch(&mut replicator, "/a");
        replicator.events_received(Zxid::new(9));
        assert_eq!(
            (replicator.next_if_idle(), replicator.next_update(), replicator.pending_changes()),
            (None, None, 0)
        );
    }

    #[test]
    fn received_zxid_is_replicated_without_changes() {
        let mut replicator = WatchReplicator::default();
        replicator.events_received(Zxid::new(9));
        assert_eq!(
            replicator.next_if_idle(),
            Some(WatchUpdate { number: 1, changes: Vec::new(), received_zxid: Zxid::new(9) })
        );
        assert_eq!(replicator.next_update(), None);
    }
}
