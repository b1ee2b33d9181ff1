//! Defines feature levels, which select the rules by which commands are applied.
//!
//! All members must apply a log entry identically, whatever build they run. So every build keeps
//! the rules of all released levels, and the replicated state holds the level in force. A command
//! raises it, at the same log position on every member.
//!
//! No other file compares levels. A change of an outcome needs a field in [`Features`], which is
//! named after the behaviour, and a new row in `LEVELS`. A released row never changes.
//!
//! The level is not a field of each entry, because builds that predate feature levels would skip
//! such a field and apply the entry by the old rules. They do stop at an unknown command. The level
//! is never lowered, because each level would then need a migration of its data to the previous
//! one.

use std::fmt;

use proto::release::PREVIOUS_RELEASE;

/// A feature level that this build supports. It is never lowered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FeatureLevel(u32);

impl FeatureLevel {
    /// The level of every new state. Builds from before feature levels support only this one.
    pub const FIRST: Self = Self(0);

    /// The oldest level at which members serve clients. The levels before it only replay old logs,
    /// and a leader leaves them at once.
    pub const OLDEST_SERVED: Self = Self(3);

    /// The newest level of the previous release. The rules up to here are frozen.
    pub const LAST_RELEASED: Self = Self(PREVIOUS_RELEASE.feature_level);

    /// The newest level that this build supports.
    pub const NEWEST: Self = Self(LEVELS.len() as u32 - 1);

    /// The level with this number; `None` if only a later build supports it.
    pub fn from_number(number: u32) -> Option<Self> {
        (number <= Self::NEWEST.0).then_some(Self(number))
    }

    /// The number of the level.
    pub const fn number(self) -> u32 {
        self.0
    }

    /// The level after this one; `None` if only a later build supports it.
    pub fn next(self) -> Option<Self> {
        Self::from_number(self.0 + 1)
    }

    /// Whether the state may contain [`Record::Deletions`](crate::Record::Deletions). A watcher
    /// that is beyond the history then learns of every deletion, or else that it has lost one.
    pub fn logs_deletions(self) -> bool {
        self.features().old_deletions == OldDeletions::Logged
    }

    /// Whether sessions record [how far they were sent deletions](crate::Session::sent_until).
    pub fn records_sent_deletions(self) -> bool {
        self.features().records_sent_deletions
    }

    /// The rules of this level.
    pub(crate) fn features(self) -> &'static Features {
        &LEVELS[self.0 as usize]
    }
}

impl fmt::Display for FeatureLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The rules of one level, as far as levels differ.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Features {
    /// The smallest id of a member in the published member list and in reconfigurations. ZooKeeper
    /// accepts 0.
    pub(crate) member_id_min: u64,
    /// Whether the writes of ClickHouse Keeper are performed.
    pub(crate) has_keeper_writes: bool,
    /// Whether the id of a new session contains the time.
    pub(crate) has_time_in_session_ids: bool,
    /// Whether one command can confirm the events of many sessions.
    pub(crate) has_event_confirmations: bool,
    /// What becomes of a deletion that leaves the history.
    pub(crate) old_deletions: OldDeletions,
    /// Whether persistent watches are replicated even beyond the limits for watches.
    pub(crate) replicates_all_persistent_watches: bool,
    /// Whether ClickHouse Keeper's `createIfNotExists` of an existing znode needs only the right to
    /// read it.
    pub(crate) readers_may_ensure_znodes: bool,
    /// Whether administrators can raise the versions and the sequence counter of a znode.
    pub(crate) raises_counters: bool,
    /// Whether the zxids of a restored or forced ensemble begin at the time of its first command.
    pub(crate) takes_epoch_from_clock: bool,
    /// Whether a write of quota limits that cannot be read is refused.
    pub(crate) checks_quota_limits: bool,
    /// Whether a session records how far its members have sent it deletions.
    pub(crate) records_sent_deletions: bool,
}

/// What becomes of a deletion that leaves the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OldDeletions {
    /// It is forgotten.
    Forgotten,
    /// The persistent watches of the znode itself note it, if their clients may have missed it.
    NotedAtWatches,
    /// It enters the deletion log of each persistent watch that covers it.
    Logged,
}

const LEVEL_0: Features = Features {
    member_id_min: 1,
    has_keeper_writes: false,
    has_time_in_session_ids: false,
    has_event_confirmations: false,
    old_deletions: OldDeletions::Forgotten,
    replicates_all_persistent_watches: false,
    readers_may_ensure_znodes: false,
    raises_counters: false,
    takes_epoch_from_clock: false,
    checks_quota_limits: false,
    records_sent_deletions: false,
};
const LEVEL_1: Features = Features { member_id_min: 0, ..LEVEL_0 };
const LEVEL_2: Features = Features { has_keeper_writes: true, ..LEVEL_1 };
const LEVEL_3: Features = Features {
    has_time_in_session_ids: true,
    has_event_confirmations: true,
    old_deletions: OldDeletions::NotedAtWatches,
    readers_may_ensure_znodes: true,
    raises_counters: true,
    ..LEVEL_2
};
const LEVEL_4: Features = Features {
    old_deletions: OldDeletions::Logged,
    replicates_all_persistent_watches: true,
    takes_epoch_from_clock: true,
    checks_quota_limits: true,
    ..LEVEL_3
};
const LEVEL_5: Features = Features { records_sent_deletions: true, ..LEVEL_4 };

static LEVELS: [Features; 6] = [LEVEL_0, LEVEL_1, LEVEL_2, LEVEL_3, LEVEL_4, LEVEL_5];

#[cfg(test)]
mod tests {
    use proto::limits;

    use super::*;

    #[test]
    fn released_levels_keep_their_rules() {
        let first = Features {
            member_id_min: 1,
            has_keeper_writes: false,
            has_time_in_session_ids: false,
            has_event_confirmations: false,
            old_deletions: OldDeletions::Forgotten,
            replicates_all_persistent_watches: false,
            readers_may_ensure_znodes: false,
            raises_counters: false,
            takes_epoch_from_clock: false,
            checks_quota_limits: false,
            records_sent_deletions: false,
        };
        assert_eq!(LEVELS[0], first);
        assert_eq!(LEVELS[1], Features { member_id_min: 0, ..first });
        assert_eq!(LEVELS[2], Features { member_id_min: 0, has_keeper_writes: true, ..first });
        let third = Features {
            member_id_min: 0,
            has_keeper_writes: true,
            has_time_in_session_ids: true,
            has_event_confirmations: true,
            old_deletions: OldDeletions::NotedAtWatches,
            replicates_all_persistent_watches: false,
            readers_may_ensure_znodes: true,
            raises_counters: true,
            takes_epoch_from_clock: false,
            checks_quota_limits: false,
            records_sent_deletions: false,
        };
        assert_eq!(LEVELS[3], third);
        let fourth = Features {
            old_deletions: OldDeletions::Logged,
            replicates_all_persistent_watches: true,
            takes_epoch_from_clock: true,
            checks_quota_limits: true,
            ..third
        };
        assert_eq!(LEVELS[4], fourth);
        assert_eq!(PREVIOUS_RELEASE.feature_level, 4, "a released level needs its rules in this test");
    }

    /// These limits are equal at all levels. To change one, make it a field of [`Features`].
    #[test]
    fn limits_that_decide_outcomes_keep_their_values() {
        assert_eq!(limits::ANCESTOR_PATH_BYTES_MAX, 4 << 20);
        assert_eq!(limits::AUTH_ACL_ENTRIES_MAX, 4_096);
        assert_eq!(limits::AUTH_ACL_ENTRIES_PER_REQUEST_MAX, 65_536);
        assert_eq!(limits::QUOTA_TEXT_BYTES_MAX, 1_024);
        assert_eq!(limits::QUOTA_ZNODES_PER_MULTI_MAX, 1 << 20);
        assert_eq!((limits::HISTORY_CHANGES_MAX, limits::HISTORY_BYTES_MAX), (1 << 20, 256 << 20));
        assert_eq!((limits::WATCHES_PER_SESSION_MAX, limits::WATCHES_BYTES_MAX), (1 << 17, 512 << 20));
        assert_eq!(limits::WATCH_TOMBSTONES_PER_SESSION_MAX, 1_024);
        assert_eq!(limits::WATCH_TOMBSTONES_BYTES_MAX, 64 << 20);
        assert_eq!((limits::REMOVED_ZNODES_MAX, limits::REMOVED_PATH_BYTES_MAX), (50_000, 256 << 20));
        assert_eq!(limits::RECONNECTS_REMEMBERED_MAX, 8);
    }

    #[test]
    fn level_of_a_later_build_is_unsupported() {
        assert_eq!(FeatureLevel::FIRST.next(), Some(FeatureLevel(1)));
        assert_eq!(FeatureLevel::NEWEST.next(), None);
        assert_eq!(FeatureLevel::from_number(u32::MAX), None);
    }
}
