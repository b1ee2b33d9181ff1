//! Decides from observed events whether a copy has the last write that ZooKeeper has acknowledged.
//!
//! A member copies ZooKeeper's tree as an observer. It may *take over*, and serve from that copy,
//! only if ZooKeeper can commit nothing more and all its commits have arrived. A *barrier* shows
//! the latter: it is a packet that the leader answers after everything that it had committed
//! before. The leader is then *drained*. The proof has four parts, in this order:
//!
//! 1. Enough followers have exited that the leader has no majority, and they stay down.
//! 2. The leader has answered a later barrier, so all its commits are here.
//! 3. The leader has closed the connection, which has worked until then.
//! 4. The leader's process has exited. Until then, one restarted follower would restore its
//!    majority.
//!
//! The leader may be silent for any time between parts 2 and 3. Linux frees the memory of a process
//! before it closes its sockets, which takes seconds with a large heap. That silence hides no
//! commit. A new one would need a follower, and the probes of part 1 go on without a gap. One that
//! was only waiting for the leader's disk would still arrive, because the leader's host keeps
//! acknowledging our packets: otherwise the [connection](super::leader_link) fails.
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use proto::MemberId;

/// Time for the leader to count the last acknowledgements of its followers. A later commit still
/// arrives, unless the connection ends while the commit waits in the leader's queue.
pub(crate) const SETTLE_TIME: Duration = Duration::from_millis(20);

/// The longest tolerated gap between two probes of a follower. In a longer gap, it could restart
/// and exit again unnoticed.
pub(crate) const BLIND_TIME_MAX: Duration = Duration::from_secs(1);

/// How long after the leader's end the exit of a follower may still be noticed.
const NOTICE_TIME_MAX: Duration = Duration::from_millis(800);

/// What a member observes about ZooKeeper.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// A voter closed a client connection at `since`, and still accepted no new one at `at`.
    ServerDown { id: MemberId, since: Instant, at: Instant },
    /// A voter runs again, or a follower has dropped its clients and may follow another leader.
    ServerReturned { id: MemberId },
    /// A voter accepts no connections, and has not closed the old one.
    ServerSilent { id: MemberId },
    /// A transaction has arrived.
    Committed { at: Instant },
    /// The copy has all that the leader had committed at `sent_at`.
    BarrierAnswered { sent_at: Instant },
    /// The leader has closed the connection, or its process has ended.
    LeaderClosed { at: Instant },
    /// The connection has ended for another reason.
    LinkFailed,
    /// A leader has begun a handshake.
    LeaderFound,
    /// The ensemble was reconfigured.
    VotersChanged,
}

/// The conclusion from the events so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    /// The operator may stop the followers.
    Ready,
    /// All commits have arrived, so the operator may stop the leader.
    Drained,
    /// More observations are needed.
    Deciding,
    /// All four parts hold.
    TakeOver,
    /// The proof can no longer succeed.
    Refuse(Refusal),
}

/// Why an attempt has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("the leader or the voters have changed")]
    EnsembleChanged,
    #[error("server {0} has restarted or left its leader")]
    ServerReturned(MemberId),
    #[error("server {0} does not answer")]
    ServerSilent(MemberId),
    #[error("the connection to the leader has failed")]
    LinkFailed,
    #[error("the leader has not outlasted its followers, so its last writes may be missing here")]
    NotDrained,
    #[error("this host or its network has stalled, so ZooKeeper's last writes may be missing here")]
    Stalled,
}

/// The time during which a follower is known to have been down.
#[derive(Clone, Copy, Debug)]
struct DownInterval {
    since: Instant,
    /// The last probe that has found it down.
    confirmed_at: Instant,
}

/// The evidence of one attempt. It holds for one connection and one set of voters.
#[derive(Clone, Debug)]
pub(crate) struct Proof {
    leader: MemberId,
    /// The followers whose exit would be noticed.
    watched: BTreeSet<MemberId>,
    /// How many followers must exit for the leader to lose its majority.
    needed: usize,
    /// The followers that are down.
    down: BTreeMap<MemberId, DownInterval>,
    /// When the last transaction arrived.
    last_commit: Instant,
    /// When the last answered barrier was sent. The copy has all commits until then.
    complete_until: Instant,
    /// When the leader closed the connection.
    closed_at: Option<Instant>,
    /// When the leader's process was first found to have exited.
    leader_ended_at: Option<Instant>,
    /// The first event that has made the proof impossible.
    refusal: Option<Refusal>,
}

impl Proof {
    /// Begins at `now` for an ensemble with this number of voters.
    pub(crate) fn new(leader: MemberId, watched: BTreeSet<MemberId>, voters: usize, now: Instant) -> Self {
        Self {
            leader,
            watched,
            needed: voters.div_ceil(2),
            down: BTreeMap::new(),
            last_commit: now,
            complete_until: now,
            closed_at: None,
            leader_ended_at: None,
            refusal: None,
        }
    }

    /// Adds an event. A refusal is final.
    pub(crate) fn observe(&mut self, event: Event) {
        let mut refuse = |refusal| self.refusal = self.refusal.or(Some(refusal));
        match event {
            Event::ServerDown { id, at, .. } if id == self.leader => {
                self.leader_ended_at.get_or_insert(at);
            }
            Event::ServerDown { id, since, at } => {
                let interval = self.down.entry(id).or_insert(DownInterval { since, confirmed_at: since });
                let was_blind = at > interval.confirmed_at + BLIND_TIME_MAX;
                interval.confirmed_at = at;
                if was_blind {
                    refuse(Refusal::Stalled);
                }
            }
            Event::ServerReturned { id } => refuse(Refusal::ServerReturned(id)),
            Event::ServerSilent { id } => {
                self.watched.remove(&id);
                if id == self.leader || self.watched.len() < self.needed {
                    refuse(Refusal::ServerSilent(id));
                }
            }
            Event::Committed { at } => self.last_commit = at,
            Event::BarrierAnswered { sent_at } => self.complete_until = sent_at,
            Event::LeaderClosed { at } => self.closed_at = self.closed_at.or(Some(at)),
            Event::LinkFailed => refuse(Refusal::LinkFailed),
            Event::LeaderFound | Event::VotersChanged => refuse(Refusal::EnsembleChanged),
        }
    }

    /// The decision at `now`.
    pub(crate) fn decide(&self, now: Instant) -> Decision {
        if let Some(refusal) = self.refusal {
            return Decision::Refuse(refusal);
        }

        // Parts 1 and 2: the majority is gone, and a later barrier was answered.
        let mut exits: Vec<Instant> = self.down.values().map(|interval| interval.since).collect();
        exits.sort_unstable();
        let majority_lost_at = exits.get(self.needed - 1).copied();
        let is_drained =
            majority_lost_at.is_some_and(|at| self.complete_until >= at.max(self.last_commit) + SETTLE_TIME);

        // Part 3: the leader has closed the connection, after it was drained.
        let Some(closed_at) = self.closed_at else {
            return if is_drained { Decision::Drained } else { Decision::Ready };
        };
        let may_still_notice_exits = majority_lost_at.is_none() && now < closed_at + NOTICE_TIME_MAX;
        if may_still_notice_exits {
            return Decision::Deciding;
        }
        if !is_drained {
            return Decision::Refuse(Refusal::NotDrained);
        }

        // Part 4: the followers are still down after the leader's process has exited.
        let Some(ended_at) = self.leader_ended_at else { return Decision::Drained };
        let still_down = self.down.values().filter(|interval| interval.confirmed_at >= ended_at).count();
        if still_down >= self.needed { Decision::TakeOver } else { Decision::Deciding }
    }
}

#[cfg(test)]
mod tests {
    use super::Decision::{Deciding, Drained, Ready, Refuse, TakeOver};
    use super::*;

    /// The decision after events of the form `what@milliseconds`. Server 3 leads.
    fn decision(events: &str) -> Decision {
        let start = Instant::now();
        let mut proof = Proof::new(MemberId::new(3), [1, 2].map(MemberId::new).into(), 3, start);
        let mut now = start;

        for (what, millis) in events.split(' ').filter_map(|event| event.split_once('@')) {
            now = start + Duration::from_millis(millis.parse().unwrap());
            let id = what.trim_start_matches(char::is_alphabetic).parse().unwrap_or_default();
            proof.observe(match what.trim_end_matches(char::is_numeric) {
                "down" => Event::ServerDown { id, since: now, at: now },
                "back" => Event::ServerReturned { id },
                "silent" => Event::ServerSilent { id },
                "commit" => Event::Committed { at: now },
                "barrier" => Event::BarrierAnswered { sent_at: now },
                "close" => Event::LeaderClosed { at: now },
                "fail" => Event::LinkFailed,
                _ => Event::LeaderFound,
            });
        }
        proof.decide(now)
    }

    #[test]
    fn member_takes_over_only_with_all_parts_of_the_proof() {
        for (events, expected) in [
            ("down1@0 barrier@50", Ready),
            ("down1@0 down2@40 barrier@50", Ready),
            ("down1@0 down2@0 commit@40 barrier@50", Ready),
            ("down1@0 barrier@50 close@60", Deciding),
            ("down1@0 barrier@50 close@60 down1@900", Refuse(Refusal::NotDrained)),
            ("close@0 down3@0 down1@10 down2@10", Refuse(Refusal::NotDrained)),
            ("silent1@0", Refuse(Refusal::ServerSilent(MemberId::new(1)))),
            ("silent3@0", Refuse(Refusal::ServerSilent(MemberId::new(3)))),
        ] {
            assert_eq!(decision(events), expected, "{events}");
        }

        // These continue after both followers are down and the leader is drained.
        for (events, expected) in [
            ("", Drained),
            ("close@60 down1@70 down2@70", Drained),
            ("close@60 down3@60 down1@70", Deciding),
            ("close@60 down3@60 down1@70 down2@70", TakeOver),
            ("close@60 down3@60 down1@70 back2@70", Refuse(Refusal::ServerReturned(MemberId::new(2)))),
            ("close@60 leader@65 down3@70 down1@70 down2@70", Refuse(Refusal::EnsembleChanged)),
            ("commit@55 close@60 down3@60 down1@70 down2@70", Refuse(Refusal::NotDrained)),
            ("fail@60 down3@60 down1@70 down2@70", Refuse(Refusal::LinkFailed)),
            ("close@60 down3@1500 down1@1500 down2@1500", Refuse(Refusal::Stalled)),
            // The leader is silent while it exits.
            ("down1@900 down2@900 close@1800 down3@1800 down1@1800 down2@1800", TakeOver),
            ("down1@900 back2@900 close@1800 down3@1800", Refuse(Refusal::ServerReturned(MemberId::new(2)))),
            ("down1@900 close@1800 down3@1800 down1@1800 down2@1800", Refuse(Refusal::Stalled)),
        ] {
            assert_eq!(decision(&format!("down1@0 down2@0 barrier@50 {events}")), expected, "{events}");
        }
    }
}
