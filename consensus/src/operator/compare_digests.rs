//! Compares the state of all members, by their digests at one log position.
//!
//! A *digest* is a checksum of the whole state. The leader appends a *marker* entry, each member
//! computes its digest when it applies that entry, and the comparing member collects the digests. A
//! member *differs* if no majority of the answers shares its digest. The result is written to the
//! log, so that all members know it.

use std::collections::BTreeSet;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use proto::limits::DIGEST_TIMEOUT;
use proto::peer::{ComparisonReport, DigestRequest, MarkerRequest};
use proto::{MemberId, Zxid};
use storage::state::digest::{DigestResult, Marker, StateDigest};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::Code;
use tracing::error;

use crate::election::leadership::Leadership;
use crate::leader;
use crate::node::RaftNode;
use crate::peer::Peers;
use crate::{LeaderRequestError, Role};

/// How often the leader compares the members. Each comparison makes every member read its whole
/// state.
const COMPARISON_INTERVAL: Duration = Duration::from_secs(60 * 60);

/// While members differ, the pause between two comparisons is at least this long, and this many
/// times as long as the last one took.
const REPEAT_PAUSE_MIN: Duration = Duration::from_secs(10);
const REPEAT_PAUSE_FACTOR: u32 = 20;

/// The digest of one member at the chosen log position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberDigest {
    /// The member.
    pub member: MemberId,
    /// Its digest, or the reason why there is none.
    pub digest: Result<StateDigest, String>,
}

/// Requests the digests.
#[derive(Clone)]
pub(crate) struct DigestComparison {
    pub(crate) node: Arc<RaftNode>,
    pub(crate) peers: Peers,
}

impl DigestComparison {
    /// Compares the members once an hour while this member leads, and more often while they differ.
    /// A difference means that a build applies entries differently from the others, or that
    /// memory or a disk is broken.
    pub(crate) async fn run_repeatedly(self) {
        let mut status = self.node.status.clone();
        let mut repeat_after = REPEAT_PAUSE_MIN;
        let mut due_at = Instant::now() + COMPARISON_INTERVAL;

        loop {
            let differs =
                status.wait_for(|status| status.role == Role::Leader && !status.other_data.is_empty());
            match timeout_at(due_at, differs).await.map(|found| found.map(drop)) {
                Ok(Ok(())) => sleep(repeat_after).await,
                Ok(Err(_stopped)) => return,
                Err(_due) => {}
            }

            // The interval includes the comparison, which waits for members that do not answer.
            let started_at = Instant::now();
            due_at = started_at + COMPARISON_INTERVAL;
            if self.node.leadership.borrow().is_self {
                // `run` records its result in the Raft log, and a failed attempt changes nothing.
                let _ = self.run().await;
                repeat_after = REPEAT_PAUSE_MIN.max(REPEAT_PAUSE_FACTOR * started_at.elapsed());
            }
        }
    }

    /// Appends a digest marker to the Raft log and returns every member's digest there. All members
    /// learn which of them differ.
    ///
    /// # Errors
    /// [`LeaderRequestError`] if the marker cannot be appended.
    pub(crate) async fn run(&self) -> Result<Vec<MemberDigest>, LeaderRequestError> {
        let marker = self.append_marker().await?;

        let members: Vec<MemberId> = self.node.status.borrow().members.keys().copied().collect();
        let requests = members.into_iter().map(|member| async move {
            let digest = if member == self.node.id {
                self.node.digests.wait_for(marker).await
            } else {
                self.request_digest(member, marker).await
            };
            MemberDigest { member, digest }
        });
        let digests = join_all(requests).await;

        let before = self.peers.divergence_check().differences.digests();
        let differing = find_differing(&digests, &before);
        if !differing.is_subset(&before) {
            error!(
                ?differing,
                "the data of these members differs from that of the others: `corral status` says how to \
                 repair them"
            );
        }
        if differing != before {
            self.report(&differing).await;
        }

        Ok(digests)
    }

    /// Records the result in the Raft log.
    async fn report(&self, members: &BTreeSet<MemberId>) {
        let differing = Vec::from_iter(members.iter().copied());
        let Leadership { leader, is_self, .. } = *self.node.leadership.borrow();
        if is_self {
            let _ = leader::append_comparison(&self.node.raft, differing).await;
        } else if let Some(mut peer) = leader.and_then(|leader| self.peers.ensemble_client(leader)) {
            let report = ComparisonReport { differing: differing.into_iter().map(MemberId::get).collect() };
            let _ = timeout(DIGEST_TIMEOUT, peer.report_comparison(report)).await;
        }

        self.peers.divergence_check().differences.set_digests(members);
    }

    async fn append_marker(&self) -> Result<Marker, LeaderRequestError> {
        let id = random_marker();
        let Leadership { leader, is_self, .. } = *self.node.leadership.borrow();
        if is_self {
            let appended = leader::append_digest_marker(&self.node.raft, id).await;
            let index = appended.map_err(LeaderRequestError::NotAppended)?;
            return Ok(Marker { id, index });
        }

        let leader = leader.ok_or(LeaderRequestError::NoLeader)?;
        let mut peer = self.peers.ensemble_client(leader).ok_or(LeaderRequestError::NoAddress)?;
        let reply = timeout(DIGEST_TIMEOUT, peer.mark(MarkerRequest { marker: id.get() })).await;
        let reply = reply.map_err(|_| LeaderRequestError::Timeout)?;
        let reply = reply.map_err(|status| LeaderRequestError::Refused(status.message().to_owned()))?;
        Ok(Marker { id, index: reply.into_inner().index })
    }

    async fn request_digest(&self, member: MemberId, marker: Marker) -> DigestResult {
        let mut peer = self.peers.ensemble_client(member).ok_or("no usable address")?;
        let request = DigestRequest { marker: marker.id.get(), index: marker.index };
        let reply = timeout(DIGEST_TIMEOUT, peer.digest(request)).await;
        let reply = reply.map_err(|_| "timed out".to_owned())?;
        let reply = reply.map_err(|status| match status.code() {
            Code::NotFound => status.message().to_owned(),
            _ => format!("cannot be reached: {}", status.message()),
        })?;

        let reply = reply.into_inner();
        let at = reply.at.unwrap_or_default();
        Ok(StateDigest {
            term: at.term,
            index: at.index,
            zxid: Zxid::new(reply.zxid),
            digest: reply.digest,
            records: reply.records,
        })
    }
}

/// The members whose digest is not shared by more than half of those that answered. A member that
/// differed `before` is cleared only by an answer that can be compared.
fn find_differing(members: &[MemberDigest], before: &BTreeSet<MemberId>) -> BTreeSet<MemberId> {
    let digest_of = |member: &MemberDigest| member.digest.as_ref().ok().map(|state| state.digest);
    let digests: Vec<u64> = members.iter().filter_map(digest_of).collect();

    let differs = |member: &&MemberDigest| match digest_of(member) {
        Some(own) if digests.len() > 1 => {
            let agreeing = digests.iter().filter(|other| **other == own).count();
            2 * agreeing <= digests.len()
        }
        // There is nothing to compare, so the last result stands.
        _ => before.contains(&member.member) && members.len() > 1,
    };
    members.iter().filter(differs).map(|member| member.member).collect()
}

fn random_marker() -> NonZeroU64 {
    loop {
        if let Some(marker) = NonZeroU64::new(rand::random()) {
            return marker;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compares the members 1, 2 and so on. A digest of 0 is no answer.
    fn differing(digests: &[u64], before: &[u64]) -> Vec<u64> {
        let member = |(id, digest): (u64, &u64)| {
            let state = StateDigest { term: 1, index: 1, zxid: Zxid::ZERO, digest: *digest, records: 1 };
            MemberDigest {
                member: MemberId::new(id),
                digest: (*digest > 0).then_some(state).ok_or_else(String::new),
            }
        };

        let members: Vec<MemberDigest> = (1..).zip(digests).map(member).collect();
        let before = before.iter().copied().map(MemberId::new).collect();
        find_differing(&members, &before).into_iter().map(MemberId::get).collect()
    }

    #[test]
    fn member_differs_until_it_agrees_with_a_majority() {
        assert_eq!(differing(&[7, 7, 8], &[]), [3]);
        assert_eq!(differing(&[7, 8, 0], &[]), [1, 2]);
        assert_eq!(differing(&[7, 7, 0], &[3]), [3]);
        assert_eq!(differing(&[0, 0, 8], &[3]), [3]);
        assert_eq!(differing(&[7, 7, 7], &[3]), [0; 0]);
        assert_eq!(differing(&[7, 7], &[3]), [0; 0], "it was removed");
    }
}
