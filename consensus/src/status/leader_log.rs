//! Logs each change of leader or role, with its term, its cause and its duration.

use proto::MemberId;
use tokio::time::Instant;
use tracing::{info, warn};

use super::Role;
use crate::election::leader_contact::LeaderContact;

/// A leader, and this member's role under it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct KnownLeader {
    pub(super) leader: MemberId,
    pub(super) term: u64,
    pub(super) role: Role,
}

/// Why this member has no leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum NoLeader {
    #[error("the leader is gone, and an election has started")]
    Election,
    #[error("heartbeats from the leader have stopped")]
    Silent,
    #[error("the leader reports that it has no quorum")]
    LeaderWithoutQuorum,
    #[error("the leader is unreachable")]
    Unreachable,
    #[error("a majority is not responding to this member")]
    NoQuorum,
    #[error("this member was paused")]
    Paused,
}

/// What has been logged so far.
#[derive(Debug)]
pub(super) struct LeaderLog {
    contact: LeaderContact,
    /// The last leader, whether this member still has it or not.
    last: Option<KnownLeader>,
    is_lost: bool,
    /// The last contact with that leader, or with its quorum if it is this member. Before the first
    /// leader, the start of this member.
    last_contact: Instant,
}

impl LeaderLog {
    pub(super) fn new(contact: LeaderContact) -> Self {
        Self { contact, last: None, is_lost: true, last_contact: Instant::now() }
    }

    /// Logs what has changed. `quorum_acked_at` is when a quorum last answered this member.
    pub(super) fn update(&mut self, view: Result<KnownLeader, NoLeader>, quorum_acked_at: Option<Instant>) {
        if let Some(last) = self.last
            && !self.is_lost
        {
            let contact = if last.role != Role::Leader {
                self.contact.last_heartbeat(last.term).map(|heartbeat| heartbeat.at)
            } else if view.is_ok_and(|now| now != last) {
                // The answers of a quorum belong to the new term already.
                None
            } else {
                quorum_acked_at
            };
            self.last_contact = contact.map_or(self.last_contact, |at| at.max(self.last_contact));
        }

        match (view, self.last) {
            (Ok(now), last) if self.is_lost || last != Some(now) => {
                self.log_leader(now);
                self.last = Some(now);
                self.last_contact = Instant::now();
            }
            (Err(cause), Some(last)) if !self.is_lost => self.log_loss(last, cause),
            _ => {}
        }
        self.is_lost = view.is_err();
    }

    fn log_leader(&self, KnownLeader { leader, term, role }: KnownLeader) {
        let cause = self.cause(term);
        let without_leader_ms = self.silence_ms();
        match role {
            Role::Leader => info!(%leader, term, cause, without_leader_ms, "this member leads"),
            Role::Observer => {
                info!(%leader, term, cause, without_leader_ms, "this member follows a leader as an observer");
            }
            _ => info!(%leader, term, cause, without_leader_ms, "this member follows a leader"),
        }
    }

    fn log_loss(&self, KnownLeader { leader, term, .. }: KnownLeader, cause: NoLeader) {
        let silent_ms = self.silence_ms();
        if self.contact.is_transferred(term) {
            info!(%leader, term, cause = "the leader is transferring leadership", silent_ms, "leader lost");
        } else {
            warn!(%leader, term, cause = cause.to_string(), silent_ms, "leader lost");
        }
    }

    /// Why this member has a leader of `term` now, or another role.
    fn cause(&self, term: u64) -> String {
        let Some(last) = self.last else { return "this member has started".to_owned() };
        let leader = last.leader;
        let heartbeat = self.contact.last_heartbeat(last.term);
        let has_broken_stream = heartbeat.is_some_and(|heartbeat| heartbeat.stream_broke_at.is_some());

        if last.term == term && self.is_lost {
            "contact is restored".to_owned()
        } else if last.term == term {
            "a membership change has given this member a new role".to_owned()
        } else if self.contact.is_transferred(last.term) {
            format!("leader {leader} transferred its leadership, or tried to")
        } else if last.role == Role::Leader {
            "a new election was needed after this member, the previous leader, lost its quorum".to_owned()
        } else if has_broken_stream {
            format!("the previous leader, member {leader}, closed its connection, as after a crash")
        } else {
            format!("the previous leader, member {leader}, stopped sending heartbeats")
        }
    }

    fn silence_ms(&self) -> u64 {
        u64::try_from(self.last_contact.elapsed().as_millis()).unwrap_or(u64::MAX)
    }
}
