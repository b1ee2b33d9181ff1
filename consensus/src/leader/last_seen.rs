//! Tracks when each member process that serves clients was last seen by a leader.
//!
//! A *process* is one run of a member. If it dies, it cannot tell a new leader how long its clients
//! have been silent, and each election would restart their session timeouts. So the other members
//! carry that knowledge from one leader to the next:
//!
//! 1. In its answers to their reports, a leader lists the *overdue* processes, with the time at
//!    which each last reported.
//! 2. Each member repeats that list in its own reports. These times are its *claims*.
//! 3. A new leader believes what a quorum claims. If three of five voters claim that a process was
//!    last seen 900, 800 and 700 ms ago, it assumes 700 ms.
//!
//! The claims also limit what a leader may promise. Any two quorums overlap, so no later leader
//! assumes a time before the earliest claim within one quorum. The leader therefore *confirms* the
//! sessions of a process, which lets it serve their clients, only up to that time.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use proto::MemberId;
use proto::peer::LastSeen;
use storage::raft::convert::{decode_age, encode_millis};
use tokio::time::Instant;

use crate::raft::quorum::VoterSets;

/// One run of a member: its id, and the random number (`boot`) that it chose at its start.
pub(super) type Process = (MemberId, u64);

/// When a process was last seen.
#[derive(Clone, Copy, Debug)]
pub(super) struct Seen {
    /// No leader has confirmed its sessions after this time. It can be up to a round trip in the
    /// future.
    pub(super) at: Instant,
    /// The number of its newest connection that had a session by then.
    pub(super) connection: u64,
}

/// What the leader of one term knows about the processes that have sessions.
#[derive(Debug)]
pub(super) struct LastSeenTracker {
    own: MemberId,
    /// The current voters.
    pub(super) voters: VoterSets,
    pub(super) elected_at: Instant,
    /// When each process was last seen, as far as this leader knows or believes.
    pub(super) processes: BTreeMap<Process, Seen>,
    /// The last-seen times that each member has learned from earlier leaders.
    inherited: BTreeMap<MemberId, BTreeMap<Process, Seen>>,
    /// The earliest last-seen times that each member may repeat to the next leader.
    claims: BTreeMap<MemberId, BTreeMap<Process, Instant>>,
}

impl LastSeenTracker {
    pub(super) fn new(own: MemberId, voters: VoterSets, elected_at: Instant) -> Self {
        Self { own, voters, elected_at, processes: [].into(), inherited: [].into(), claims: [].into() }
    }

    /// Records the last-seen times that a member claims, and accepts those that a quorum supports.
    /// The member measured their ages between `taken_after` and `now`.
    pub(super) fn record_claims(
        &mut self,
        member: MemberId,
        claims: &[LastSeen],
        taken_after: Instant,
        now: Instant,
    ) {
        let mut earliest = BTreeMap::new();
        for claim in claims {
            earliest.insert((MemberId::new(claim.member), claim.boot), decode_age(taken_after, claim.ago_ms));
        }
        self.claims.insert(member, earliest);

        // Only a member's first report repeats what earlier leaders have said.
        if let Entry::Vacant(vacant) = self.inherited.entry(member) {
            let inherited = vacant.insert(BTreeMap::new());
            for claim in claims {
                let latest = Seen { at: decode_age(now, claim.ago_ms), connection: claim.connection };
                inherited.insert((MemberId::new(claim.member), claim.boot), latest);
            }
        }

        self.believe_quorum(now);
    }

    /// Backdates each process that this leader has not seen itself, as far as a quorum claims.
    fn believe_quorum(&mut self, now: Instant) {
        for (process, seen) in &mut self.processes {
            if seen.at > self.elected_at {
                continue;
            }

            let claimed_age = |voter| {
                let claim = self.inherited.get(&voter)?.get(process)?;
                // A newer connection in the log refutes a claim.
                if claim.connection < seen.connection {
                    return None;
                }
                Some(now - claim.at)
            };
            let age = self.voters.reached_by_quorum(claimed_age).unwrap_or_default();
            seen.at = seen.at.min(now - age);
        }
    }

    /// Records that a process has reported, and counts as seen `until` this time.
    pub(super) fn record_report(&mut self, sender: Process, until: Instant) {
        if let Some(seen) = self.processes.get_mut(&sender) {
            seen.at = until;
        }
    }

    /// The earliest time that a later leader can assume as the last-seen time of this process.
    /// `None` until a quorum has reported to this leader.
    pub(super) fn present_until(&self, process: Process, now: Instant) -> Option<Instant> {
        let earliest_claim = |voter| {
            // Each answer replaces what this member itself would repeat.
            let claim = if voter == self.own {
                self.processes.get(&process).map(|seen| seen.at)
            } else {
                self.claims.get(&voter)?.get(&process).copied()
            };
            Some(claim.map_or(now, |at| at.min(now)))
        };
        self.voters.reached_by_quorum(earliest_claim)
    }

    /// Lists the processes that were last seen before `overdue`, for the answer to `member`.
    pub(super) fn announce(&mut self, member: MemberId, overdue: Instant, now: Instant) -> Vec<LastSeen> {
        let claims = self.claims.entry(member).or_default();
        let mut announced = Vec::new();
        for (&process, seen) in self.processes.iter().filter(|(_, seen)| seen.at < overdue) {
            // The answer may be lost, so the member's earlier claims still count.
            let claim = claims.entry(process).or_insert(seen.at);
            *claim = seen.at.min(*claim);

            let (overdue_member, boot) = process;
            let ago_ms = encode_millis(now - seen.at);
            announced.push(LastSeen {
                member: overdue_member.get(),
                boot,
                connection: seen.connection,
                ago_ms,
            });
        }
        announced
    }

    /// The latest time at which this process can have reported a client to any leader.
    pub(super) fn seen_at(&self, process: Process) -> Instant {
        self.processes.get(&process).map_or(self.elected_at, |seen| seen.at)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const SILENT: Process = (MemberId::new(5), 77);

    /// Member 1 leads five voters. Members 1, 2, ... claim to have last seen `SILENT` this many
    /// milliseconds ago.
    fn elected(claims: &[Option<u32>], connection: u64) -> (LastSeenTracker, Instant) {
        let voters = VoterSets::from_ids(&[&[1, 2, 3, 4, 5]]);
        let now = Instant::now();
        let mut tracker = LastSeenTracker::new(MemberId::new(1), voters, now);
        tracker.processes.insert(SILENT, Seen { at: now, connection: 7 });

        for (member, claim) in (1..).zip(claims) {
            let claim =
                claim.map(|ago_ms| LastSeen { member: SILENT.0.get(), boot: SILENT.1, ago_ms, connection });
            tracker.record_claims(MemberId::new(member), claim.as_slice(), now, now);
        }

        (tracker, now)
    }

    #[test]
    fn last_seen_time_is_what_a_quorum_claims() {
        for (claims, expected) in
            [([Some(900), Some(700), Some(800)], 700), ([Some(900), None, Some(800)], 0)]
        {
            let (tracker, now) = elected(&claims, 7);
            assert_eq!((now - tracker.seen_at(SILENT)).as_millis(), expected);
        }
    }

    #[test]
    fn restarted_member_in_the_first_quorum_does_not_erase_a_last_seen_time() {
        let (mut tracker, now) = elected(&[Some(900), Some(900), None], 7);

        tracker.record_claims(MemberId::new(2), &[], now, now);
        tracker.record_claims(
            MemberId::new(4),
            &[LastSeen { member: 5, boot: 77, ago_ms: 900, connection: 7 }],
            now,
            now,
        );

        assert_eq!((now - tracker.seen_at(SILENT)).as_millis(), 900);
    }

    #[test]
    fn claim_does_not_cover_a_client_that_has_connected_since() {
        let (tracker, now) = elected(&[Some(900); 3], 6);
        assert_eq!(tracker.seen_at(SILENT), now);
    }

    #[test]
    fn claim_limits_a_confirmation_until_a_quorum_has_withdrawn_it() {
        let (mut tracker, elected_at) = elected(&[None; 5], 7);
        let now = elected_at + Duration::from_secs(5);
        assert!((1..=4).all(|member| tracker.announce(MemberId::new(member), now, now).len() == 1));
        assert_eq!(tracker.present_until((MemberId::new(5), 78), now), Some(now), "a new process");

        tracker.record_report(SILENT, now);
        assert_eq!(tracker.announce(MemberId::new(2), now, now), []);
        assert_eq!(tracker.present_until(SILENT, now), Some(elected_at), "a lost answer");

        tracker.record_claims(MemberId::new(2), &[], now, now);
        assert_eq!(tracker.present_until(SILENT, now), Some(now));
    }

    #[test]
    fn late_report_does_not_make_its_claims_younger() {
        let (mut tracker, elected_at) = elected(&[None], 7);
        let [taken_at, now] = [1, 5].map(|seconds| elected_at + Duration::from_secs(seconds));
        tracker.record_report(SILENT, now);
        assert_eq!(tracker.present_until(SILENT, now), None, "no quorum has reported");

        let claim = LastSeen { member: 5, boot: 77, ago_ms: 1_000, connection: 7 };
        (2..=3).for_each(|member| tracker.record_claims(MemberId::new(member), &[claim], taken_at, now));
        assert_eq!(tracker.present_until(SILENT, now), Some(elected_at));
    }
}
