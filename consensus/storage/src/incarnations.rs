//! Tracks the newest incarnation of each member, so that two machines never vote under one id.
//!
//! An *incarnation* is a number that orders the logs which have existed under one member id. A
//! member that starts with an empty log *claims* a higher one from all other voters. They store it,
//! and from then on reject the machine with the earlier log, which may still exist.
//! `docs/internals/voter-recovery.md` has the rules.

use std::collections::BTreeMap;
use std::sync::Arc;

use machine::Millis;
use proto::MemberId;

use runtime::watch_channel;

/// The low bits of an incarnation, which separate two machines that choose at the same time.
const RANDOM_BITS: u32 = 20;

/// Orders the logs that have existed under one member id.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Incarnation(pub u64);

impl Incarnation {
    /// The incarnation of a log that has claimed none, such as a log in a new ensemble.
    pub const FIRST: Self = Self(0);

    /// Chooses a higher incarnation. Safety does not depend on `now`. The time only lets a new
    /// machine exceed an unfinished claim that is stored on a silent observer.
    pub fn successor(self, now: Millis, random: u64) -> Self {
        let now = u64::try_from(now).unwrap_or(0).min(u64::MAX >> (RANDOM_BITS + 1));
        let high = now.max((self.0 >> RANDOM_BITS) + 1);
        Self(high << RANDOM_BITS | random >> (u64::BITS - RANDOM_BITS))
    }
}

/// The incarnations by member. A missing member has the first one.
pub type IncarnationTable = BTreeMap<MemberId, Incarnation>;

/// This member's own incarnation, and the highest known one of each peer. They never decrease.
/// Clones share them.
#[derive(Clone, Debug)]
pub struct Incarnations {
    tables: Arc<watch_channel::Sender<Tables>>,
}

#[derive(Debug)]
struct Tables {
    /// Decides which requests are rejected.
    current: IncarnationTable,
    /// An earlier value of `current`, which survives a crash.
    durable: IncarnationTable,
}

impl Incarnations {
    /// Creates the state from the table on disk.
    pub fn new(durable: IncarnationTable) -> Self {
        let tables = Tables { current: durable.clone(), durable };
        Self { tables: Arc::new(watch_channel::Sender::new(tables)) }
    }

    /// The highest known incarnation of a member.
    pub fn of(&self, member: MemberId) -> Incarnation {
        self.tables.borrow().current.get(&member).copied().unwrap_or_default()
    }

    /// Records an incarnation, unless a higher one is known. Returns whether it was new.
    pub fn raise(&self, member: MemberId, to: Incarnation) -> bool {
        self.tables.send_if_modified(|tables| {
            let is_higher = to > tables.current.get(&member).copied().unwrap_or_default();
            if is_higher {
                tables.current.insert(member, to);
            }
            is_higher
        })
    }

    /// The incarnations that survive a crash.
    pub fn durable(&self) -> IncarnationTable {
        self.tables.borrow().durable.clone()
    }

    /// Whether all known incarnations survive a crash.
    pub fn is_durable(&self) -> bool {
        let tables = self.tables.borrow();
        tables.current == tables.durable
    }

    /// Waits until the table on disk is out of date, and returns the one to write.
    pub(crate) async fn wait_for_change(&self) -> Option<IncarnationTable> {
        let mut tables = self.tables.subscribe();
        let changed = tables.wait_for(|tables| tables.current != tables.durable).await;
        changed.ok().map(|tables| tables.current.clone())
    }

    /// Records that this table is on disk.
    pub(crate) fn set_durable(&self, table: IncarnationTable) {
        self.tables.send_modify(|tables| tables.durable = table);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: MemberId = MemberId::new(2);

    #[test]
    fn successor_is_higher_whatever_the_clock_shows() {
        let mut last = Incarnation::FIRST;
        for now in [-1, 0, 1_700_000_000_000, 5, Millis::MAX, 0] {
            for random in [u64::MAX, 0] {
                let next = last.successor(now, random);
                assert!(next > last, "{next:?} follows {last:?} at {now}");
                last = next;
            }
        }
    }

    #[test]
    fn incarnation_never_decreases() {
        let incarnations = Incarnations::new(IncarnationTable::new());
        assert!(incarnations.raise(PEER, Incarnation(5)));
        assert!(!incarnations.raise(PEER, Incarnation(4)));
        assert_eq!(incarnations.of(PEER), Incarnation(5));
    }

    #[tokio::test]
    async fn incarnation_raised_during_a_write_is_written_next() {
        let incarnations = Incarnations::new(IncarnationTable::new());
        incarnations.raise(PEER, Incarnation(5));
        let written = incarnations.wait_for_change().await.unwrap();

        incarnations.raise(PEER, Incarnation(6));
        incarnations.set_durable(written);

        assert!(!incarnations.is_durable());
        assert_eq!(incarnations.durable()[&PEER], Incarnation(5));
        assert_eq!(incarnations.wait_for_change().await.unwrap()[&PEER], Incarnation(6));
    }
}
