//! Records which members have diverged from this one, until they are repaired.
//!
//! There are two kinds of difference. The *logs* of two members have diverged if they contradict
//! each other in committed entries, as after a restore from a copy ([`lineage`](crate::lineage)).
//! The *digest* of a member, a checksum of its whole state, can differ even with the same log. The
//! status shows both.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proto::MemberId;
use runtime::log_limiter::LogLimiter;
use runtime::watch_channel;
use tracing::error;

use super::fingerprint::HashedLogId;

/// The differences that this member knows. Clones share them.
#[derive(Clone, Debug)]
pub struct Differences {
    found: Arc<watch_channel::Sender<Found>>,
    log_limiter: LogLimiter<MemberId>,
}

#[derive(Debug, Default)]
struct Found {
    /// The peers with diverged logs. If the divergence was detected by a committed entry that this
    /// member lacks, that entry is recorded too.
    peers: BTreeMap<MemberId, Option<HashedLogId>>,
    /// The last leader that this member has rejected, and its term.
    rejected_leader: Option<(MemberId, u64)>,
    /// Whether a leader with a majority has asked this member to move its data aside.
    is_outvoted: bool,
    /// The members whose digest differed at the last comparison in the log.
    digests: BTreeSet<MemberId>,
}

impl Default for Differences {
    fn default() -> Self {
        let found = Arc::new(watch_channel::Sender::new(Found::default()));
        Self { found, log_limiter: LogLimiter::default() }
    }
}

impl Differences {
    /// Records that a peer's log has diverged. `lacking` is an entry that the peer has committed
    /// and this member lacks, if that is how the divergence was detected.
    pub fn record(&self, peer: MemberId, lacking: Option<HashedLogId>) {
        let is_new = self.found.send_if_modified(|found| found.peers.insert(peer, lacking).is_none());
        if is_new && self.log_limiter.allows(&peer) {
            error!(
                %peer,
                "the logs of this member and its peer have diverged, because a disk was restored or \
                 copied: acknowledged writes may be lost. The majority's log wins. If all voters are \
                 running and none serves, choose one with `corral recover --force-new-ensemble`"
            );
        }
    }

    /// Records that this member rejects a leader, for the whole term.
    pub fn reject_leader(&self, leader: MemberId, term: u64) {
        self.found.send_if_modified(|found| found.rejected_leader.replace((leader, term)).is_none());
        self.record(leader, None);
    }

    /// Whether this member has rejected this leader.
    pub fn rejects_leader(&self, leader: MemberId, term: u64) -> bool {
        self.found.borrow().rejected_leader == Some((leader, term))
    }

    /// Records that a peer's log agrees with this member's.
    pub fn clear(&self, peer: MemberId) {
        self.found.send_if_modified(|found| found.peers.remove(&peer).is_some());
    }

    /// Records that this member follows a leader, which checks the other members from now on.
    pub fn clear_all(&self) {
        self.found.send_if_modified(|found| !std::mem::take(&mut found.peers).is_empty());
    }

    /// Whether a peer's log has diverged.
    pub fn contains(&self, peer: MemberId) -> bool {
        self.found.borrow().peers.contains_key(&peer)
    }

    /// The peers with diverged logs, each with the entry that this member lacks, if one is known.
    pub fn peers(&self) -> BTreeMap<MemberId, Option<HashedLogId>> {
        self.found.borrow().peers.clone()
    }

    /// Waits until a peer's log has diverged.
    pub async fn wait_for_peer(&self) {
        // An error is impossible: `self` keeps the sender alive.
        drop(self.found.subscribe().wait_for(|found| !found.peers.is_empty()).await);
    }

    /// Waits for the next change.
    pub async fn changed(&self) {
        // An error is impossible: `self` keeps the sender alive.
        let _ = self.found.subscribe().changed().await;
    }

    /// Records that this member must move its data aside.
    pub fn set_outvoted(&self) {
        self.found.send_modify(|found| found.is_outvoted = true);
    }

    /// Whether this member must move its data aside.
    pub fn is_outvoted(&self) -> bool {
        self.found.borrow().is_outvoted
    }

    /// Records the result of a comparison of the digests.
    pub fn set_digests(&self, differing: &BTreeSet<MemberId>) {
        self.found
            .send_if_modified(|found| std::mem::replace(&mut found.digests, differing.clone()) != *differing);
    }

    /// The members whose digest differed at the last comparison.
    pub fn digests(&self) -> BTreeSet<MemberId> {
        self.found.borrow().digests.clone()
    }
}
