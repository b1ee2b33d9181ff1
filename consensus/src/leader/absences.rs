//! Tells a leader since when a member that does not report can have heard no client.
//!
//! Such a member cannot tell a new leader how long its clients have been silent. So each leader
//! names the absent processes in its answers, and the members repeat that to the next leader, which
//! believes what a quorum says. A process that returns is confirmed only when a quorum has
//! withdrawn its absence. Two quorums overlap, so no leader believes in an absence that has ended.

use std::collections::BTreeMap;

use proto::peer::Absence;
use tokio::time::Instant;

use crate::raft::convert::{decode_age, encode_millis};
use crate::raft::quorum::VoterSets;

/// One run of a member: its id and its `boot`.
pub(super) type Process = (u64, u64);

/// The last sign of a process.
#[derive(Clone, Copy, Debug)]
pub(super) struct Seen {
    /// No leader has confirmed its sessions after this time.
    pub(super) at: Instant,
    /// The number of its newest connection that had a session by then.
    pub(super) connection: u64,
}

/// What the leader of one term knows about the processes that have sessions.
#[derive(Debug)]
pub(super) struct Absences {
    own: u64,
    /// The present voters.
    pub(super) voters: VoterSets,
    pub(super) elected_at: Instant,
    pub(super) last_seen: BTreeMap<Process, Seen>,
    /// The absences that each member has learnt from earlier leaders.
    inherited: BTreeMap<u64, BTreeMap<Process, Seen>>,
    /// The absences that each member may repeat to the next leader.
    pub(super) claims: BTreeMap<u64, BTreeMap<Process, Seen>>,
}

impl Absences {
    pub(super) fn new(own: u64, voters: VoterSets, elected_at: Instant) -> Self {
        Self { own, voters, elected_at, last_seen: [].into(), inherited: [].into(), claims: [].into() }
    }

    /// Records the absences that a member repeats, and believes those of a quorum.
    pub(super) fn record_claims(&mut self, member: u64, claims: &[Absence], now: Instant) {
        let seen = |it: &Absence| Seen { at: decode_age(now, it.ago_ms), connection: it.connection };
        self.claims.insert(member, claims.iter().map(|it| ((it.member, it.boot), seen(it))).collect());
        self.inherited.entry(member).or_insert_with(|| self.claims[&member].clone());
        for (process, seen) in self.last_seen.iter_mut().filter(|(_, seen)| seen.at <= self.elected_at) {
            // A newer connection in the log refutes a claim.
            let claim =
                |id| self.inherited.get(&id)?.get(process).filter(|it| it.connection >= seen.connection);
            let age = self.voters.reached_by_quorum(|voter| Some(now - claim(voter)?.at));
            seen.at = seen.at.min(now - age.unwrap_or_default());
        }
    }

    /// Records a report. Returns whether it may be confirmed. Older builds name no `boot`.
    pub(super) fn record_report(&mut self, member: u64, boot: Option<u64>, now: Instant) -> bool {
        let sender = (member, boot.unwrap_or(0))..=(member, boot.unwrap_or(u64::MAX));
        self.last_seen.range_mut(sender.clone()).for_each(|(_, seen)| seen.at = now);
        let has_no_claim =
            |voter| self.claims.get(&voter).is_some_and(|it| it.range(sender.clone()).count() == 0);
        self.voters.is_quorum(|voter| voter == self.own || has_no_claim(voter))
    }

    /// Names the processes that were last seen before `overdue`, for the answer to `member`.
    pub(super) fn announce(&mut self, member: u64, overdue: Instant, now: Instant) -> Vec<Absence> {
        let absent = self.last_seen.iter().filter(|(_, seen)| seen.at < overdue);
        self.claims.entry(member).or_default().extend(absent.clone());
        let ages = absent.map(|(process, seen)| (*process, seen.connection, encode_millis(now - seen.at)));
        ages.map(|((member, boot), connection, ago_ms)| Absence { member, boot, connection, ago_ms })
            .collect()
    }

    /// The latest time at which this process can have reported a client to any leader.
    pub(super) fn seen_at(&self, process: Process) -> Instant {
        self.last_seen.get(&process).map_or(self.elected_at, |seen| seen.at)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const ABSENT: Process = (5, 77);

    /// Member 1 leads five voters. The first members claim an absence of these milliseconds.
    fn elected(claims: &[Option<u32>], connection: u64) -> (Absences, Instant) {
        let (voters, now) = (VoterSets::from_ids(&[&[1, 2, 3, 4, 5]]), Instant::now());
        let mut absences = Absences::new(1, voters, now);
        absences.last_seen.insert(ABSENT, Seen { at: now, connection: 7 });
        for (member, claim) in (1..).zip(claims) {
            let claim = claim.map(|ago_ms| Absence { member: ABSENT.0, boot: ABSENT.1, ago_ms, connection });
            absences.record_claims(member, claim.as_slice(), now);
        }
        (absences, now)
    }

    #[test]
    fn absence_is_as_long_as_a_quorum_says() {
        for (claims, expected) in
            [([Some(900), Some(700), Some(800)], 700), ([Some(900), None, Some(800)], 0)]
        {
            let (absences, now) = elected(&claims, 7);
            assert_eq!((now - absences.seen_at(ABSENT)).as_millis(), expected);
        }
    }

    #[test]
    fn restarted_member_in_the_first_quorum_does_not_erase_an_absence() {
        let (mut absences, now) = elected(&[Some(900), Some(900), None], 7);
        absences.record_claims(2, &[], now);
        absences.record_claims(4, &[Absence { member: 5, boot: 77, ago_ms: 900, connection: 7 }], now);
        assert_eq!((now - absences.seen_at(ABSENT)).as_millis(), 900);
    }

    #[test]
    fn absence_does_not_cover_a_client_that_has_connected_since() {
        let (absences, now) = elected(&[Some(900); 3], 6);
        assert_eq!(absences.seen_at(ABSENT), now);
    }

    #[test]
    fn returning_process_is_confirmed_when_a_quorum_has_withdrawn_its_absence() {
        for boot in [Some(ABSENT.1), None] {
            let (mut absences, elected_at) = elected(&[None; 5], 7);
            let now = elected_at + Duration::from_secs(5);
            assert!((1..=4).all(|member| absences.announce(member, now, now).len() == 1));
            assert!(absences.record_report(5, Some(78), now), "a new process was never absent");
            assert!(!absences.record_report(5, boot, now));
            assert_eq!(absences.announce(2, now, now), []);
            assert!(!absences.record_report(5, boot, now), "that answer may have been lost");
            absences.record_claims(2, &[], now);
            assert!(absences.record_report(5, boot, now));
        }
    }
}
