//! Defines the openraft type configuration.

use std::fmt;

use bytes::Bytes;
use openraft::impls::{BasicNode, BoxedErrorSource, InlineBatch, OneshotResponder, leader_id_std};
use openraft::{OptionalSend, RaftTypeConfig};
use proto::MemberId;

/// The types with which this crate uses openraft.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TypeConfig;

impl RaftTypeConfig for TypeConfig {
    type D = Batch;
    // A member answers its clients from its own apply, so the log returns nothing.
    type R = ();
    type NodeId = MemberId;
    type Node = BasicNode;
    type Term = u64;
    // One leader per term, as in the Raft paper. The term alone then identifies the author of an
    // entry.
    type LeaderId = leader_id_std::LeaderId<u64, MemberId>;
    type Vote = openraft::impls::Vote<Self::LeaderId>;
    type Membership = Membership;
    type MembershipEdit = openraft::ChangeMembers<MemberId, BasicNode>;
    type Payload = openraft::impls::EntryPayload<Batch, Membership>;
    type Entry = openraft::impls::Entry<openraft::alias::CommittedLeaderIdOf<Self>, Self::Payload>;
    type Responder<T>
        = OneshotResponder<Self, T>
    where
        T: OptionalSend + 'static;
    type Batch<T>
        = InlineBatch<T>
    where
        T: OptionalSend + 'static;
    type AsyncRuntime = runtime::Runtime;
    type ErrorSource = BoxedErrorSource;
}

/// A log entry with encoded transactions (see `entry`). The log neither reads nor changes them.
#[derive(Clone, PartialEq, Eq)]
pub struct Batch(pub Bytes);

/// Short, because openraft prints entries in its diagnostics.
impl fmt::Display for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

impl fmt::Debug for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A log entry.
pub type Entry = openraft::alias::EntryOf<TypeConfig>;
/// The content of an entry: nothing, a [`Batch`] or a membership.
pub type Payload = openraft::alias::PayloadOf<TypeConfig>;
/// The term and the index of an entry.
pub type LogId = openraft::alias::LogIdOf<TypeConfig>;
/// A term, its candidate, and whether that candidate has won.
pub type Vote = openraft::alias::VoteOf<TypeConfig>;
/// The voters and the observers, with their addresses.
pub type Membership = openraft::Membership<MemberId, BasicNode>;
/// A membership, with the id of its entry.
pub type StoredMembership = openraft::alias::StoredMembershipOf<TypeConfig>;
/// The last entry and the membership of a snapshot.
pub type SnapshotMeta = openraft::alias::SnapshotMetaOf<TypeConfig>;

/// The term of an entry; 0 if there is none.
pub fn term_of(entry: Option<LogId>) -> u64 {
    entry.map_or(0, |entry| **entry.committed_leader_id())
}

/// Whether a log ends with the bootstrap entry or before. That entry has term 0; the first leader
/// writes in term 1 or later.
pub fn is_bootstrap_log(last: Option<LogId>) -> bool {
    last.is_none_or(|last| **last.committed_leader_id() == 0)
}

/// An id that no member has.
pub const NOBODY: MemberId = MemberId::new(u64::MAX);

/// A vote that enters `term` and supports no candidate in it.
pub fn vote_for_nobody(term: u64) -> Vote {
    Vote::new(term, NOBODY)
}

/// The members with these numbers, in any collection.
#[cfg(any(test, feature = "simulation"))]
pub fn member_ids<C: FromIterator<MemberId>>(numbers: impl IntoIterator<Item = u64>) -> C {
    numbers.into_iter().map(MemberId::new).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_of_term_zero_is_a_bootstrap_log() {
        assert!(is_bootstrap_log(None));
        assert!(is_bootstrap_log(Some(LogId::new_term_index(0, 0))));
        assert!(!is_bootstrap_log(Some(LogId::new_term_index(1, 1))));
    }
}
