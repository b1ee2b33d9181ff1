//! Adapts the timeouts between members to the measured round trips and delays.
//!
//! The configured timeouts are those for *near* members, in one data centre. A long round trip or a
//! recurring delay extends them:
//!
//! | timeout | how long | default |
//! |---|---|---|
//! | election timeout | a follower waits, after the lease, before it stands | 120 to 200 ms |
//! | `lease` | a member counts as alive after its last message | 200 ms |
//! | `silence_max` | a leader may be silent before the status shows none | 400 ms |
//! | `reconnect` | a leader counts as alive after its connection has broken | 15 ms |
//!
//! No timeout here depends on a disk. Heartbeats never wait for a disk, and an election waits for
//! its fsyncs to complete, however long they take.
//!
//! A follower uses the round trip to its leader, so a distant voter does not delay the replacement
//! of a nearby leader. Votes allow for the most distant voter, which may be part of every majority
//! after a failure. Deriving openraft's fixed timeouts from stored measurements would not work: a
//! new ensemble has none, and each change of the network would need a restart.

mod recent_delays;
pub(crate) mod round_trips;

use std::time::Duration;

use proto::MemberId;
use proto::limits::PEER_REPLY_TIMEOUT;
use runtime::ElectionTimeouts;
#[cfg(any(test, feature = "simulation"))]
use runtime::injected_bugs::{Bug, is_injected};

use crate::timeouts::recent_delays::RecentDelays;
use crate::timeouts::round_trips::RoundTrips;

/// Round trips from a reset to the next heartbeat: the reset itself, TCP, the handshakes, the call.
const ROUND_TRIPS_PER_RECONNECT: u32 = 5;

/// Timeouts that follow the network. Clones share the measurements.
#[derive(Clone, Debug)]
pub(crate) struct AdaptiveTimeouts {
    near: ElectionTimeouts,
    sync_limit: Duration,
    round_trips: RoundTrips,
    delays: RecentDelays,
}

impl AdaptiveTimeouts {
    /// Creates the timeouts of a member that uses `near` as long as no member is distant.
    pub(crate) fn new(near: ElectionTimeouts, sync_limit: Duration) -> Self {
        Self { near, sync_limit, round_trips: RoundTrips::default(), delays: RecentDelays::default() }
    }

    /// The timeouts for near members.
    pub(crate) fn near(&self) -> ElectionTimeouts {
        self.near
    }

    /// The timeout for slow work: `syncLimit`, but at least the timeout of an ordinary call.
    pub(crate) fn sync_limit(&self) -> Duration {
        self.sync_limit.max(PEER_REPLY_TIMEOUT)
    }

    /// The measured round trips.
    pub(crate) fn round_trips(&self) -> &RoundTrips {
        &self.round_trips
    }

    /// Records how long a member took to answer a call.
    pub(crate) fn record_reply(&self, member: MemberId, time: Duration) {
        self.round_trips.record(member, time);
        self.delays.record(member, time);
    }

    /// Records the time between two heartbeats of a leader.
    pub(crate) fn record_heartbeat_gap(&self, leader: MemberId, gap: Duration) {
        self.delays.record(leader, gap.saturating_sub(self.near.heartbeat));
    }

    /// The timeouts for messages between this member and another one. A follower uses those for its
    /// leader, so a distant voter does not delay the replacement of a near leader.
    pub(crate) fn for_member(&self, member: MemberId) -> ElectionTimeouts {
        self.fit(self.round_trips.get(member).unwrap_or_default(), Duration::ZERO).election
    }

    /// The timeouts for everything that needs a quorum. The farthest voter counts, because a quorum
    /// needs it when others have failed.
    pub(crate) fn for_quorum(&self) -> ElectionTimeouts {
        self.fit(self.round_trips.to_farthest_voter(), Duration::ZERO).election
    }

    /// How long a member counts as alive after its last message.
    pub(crate) fn lease(&self, member: MemberId) -> Duration {
        self.fit(self.round_trips.get(member).unwrap_or_default(), self.delays.of(member)).lease
    }

    /// How long a quorum counts as alive after its last messages.
    pub(crate) fn quorum_lease(&self) -> Duration {
        let delay = self.delays.longest(|member| self.round_trips.is_voter(member));
        self.fit(self.round_trips.to_farthest_voter(), delay).lease
    }

    /// How long a leader counts as alive after its connection has broken.
    pub(crate) fn reconnect(&self, leader: MemberId) -> Duration {
        let round_trip = self.round_trips.get(leader).unwrap_or_default();
        (self.near.reconnect() + ROUND_TRIPS_PER_RECONNECT * round_trip).max(self.delays.of(leader))
    }

    /// How long a quorum may be silent before this member reports that there is no leader. By then
    /// an election has usually replaced the leader.
    pub(crate) fn quorum_silence_max(&self) -> Duration {
        2 * self.quorum_lease()
    }

    /// How long a single member, such as the leader, may be silent.
    pub(crate) fn silence_max(&self, member: MemberId) -> Duration {
        2 * self.lease(member)
    }

    fn fit(&self, round_trip: Duration, delay: Duration) -> FittedTimeouts {
        #[cfg(any(test, feature = "simulation"))]
        if is_injected(Bug::RoundTripsIgnored) {
            return FittedTimeouts { election: self.near, lease: self.near.election_max };
        }

        let election = self.near.fit(round_trip);
        FittedTimeouts { election, lease: election.election_max.max(2 * delay) }
    }
}

/// The timeouts for a link with a given round trip and recurring delay.
struct FittedTimeouts {
    election: ElectionTimeouts,
    lease: Duration,
}
