//! Transfers leadership to the member that an operator names, if it can take over immediately.
//!
//! A transfer cannot be undone, and a failed one pauses all writes until the next election. So the
//! leader first tests the successor, while it still accepts writes. Heartbeats prove too little,
//! because a member with a hung disk still answers them. The test is an empty entry, which the
//! successor must make durable. Only the successor knows for sure whether it may vote, so the
//! caller asks it about that.

use std::time::Duration;

use machine::EntryFlags;
use openraft::async_runtime::WatchReceiver;
use openraft::{RaftMetrics, ServerState};
use proto::MemberId;
use proto::limits::LEADER_TRANSFER_TIMEOUT;
use runtime::clock;
use storage::entry;
use storage::raft::types::{Batch, TypeConfig};
use tokio::time::{Instant, timeout};

use crate::apply::Raft;
use crate::election::Election;
use crate::leader::DiskLimit;
use crate::leader::transfer::transfer_to;
use crate::raft::progress::is_responding;

/// Timeout for the test entry. A successor that needs longer would not win its election in time.
const TEST_ENTRY_TIMEOUT: Duration = LEADER_TRANSFER_TIMEOUT.checked_div(2).unwrap();

/// How many steps the successor takes to win its election: it saves the entries in flight, the
/// final entries and its vote, and then requests votes. No step takes longer than the test entry. A
/// nearby voter would be faster, so all other voters give the successor a head start of that long.
const STEPS_OF_SUCCESSOR: u32 = 4;

/// Why the leader has not begun a transfer. The text is for the operator, and "it" is the
/// successor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransferRefusal {
    /// This member does not lead, or is transferring its leadership already.
    #[error("the leader is changing")]
    NotLeader,
    /// The voters are being replaced.
    #[error("a membership change is in progress")]
    MembershipChanges,
    /// The successor is an observer, or not a member.
    #[error("it is not a voter")]
    NoVoter,
    /// The successor does not answer heartbeats.
    #[error("it is not responding to the leader")]
    Silent,
    /// The successor would pass the leadership on.
    #[error("it is low on disk space")]
    DiskLow,
    /// No majority has made the test entry durable in time.
    #[error("the ensemble has not committed an entry within {TEST_ENTRY_TIMEOUT:?}")]
    NoCommit,
    /// The successor has not made the test entry durable in time.
    #[error(
        "it has not saved an entry within {TEST_ENTRY_TIMEOUT:?}: it is lagging, or its disk is slow or \
         stalled"
    )]
    Lagging,
}

/// A transfer to a specific member.
pub(crate) struct NamedSuccessor<'a> {
    pub(crate) raft: &'a Raft,
    pub(crate) election: &'a Election,
    pub(crate) disk_limit: &'a DiskLimit,
    /// Never this member itself.
    pub(crate) successor: MemberId,
}

impl NamedSuccessor<'_> {
    /// Tests the successor and transfers the leadership. `Ok` means that this member's term is
    /// over, but not who leads next. The future must not be cancelled.
    pub(crate) async fn transfer(self) -> Result<(), TransferRefusal> {
        self.check()?;

        // A timeout is blamed on the step that the test has reached.
        let mut refusal = TransferRefusal::NoCommit;
        let tested_at = Instant::now();
        let test = async {
            let index = self.commit_test_entry().await?;
            refusal = TransferRefusal::Lagging;
            self.wait_until_saved(index).await
        };
        let tested = timeout(TEST_ENTRY_TIMEOUT, test).await;
        tested.unwrap_or(Err(refusal))?;

        // Another transfer may have begun meanwhile.
        let term = self.check()?;
        self.election.give_head_start(STEPS_OF_SUCCESSOR * tested_at.elapsed());
        transfer_to(self.raft, self.election, term, self.successor).await;
        Ok(())
    }

    /// Checks what the leader knows without asking. Returns its term.
    fn check(&self) -> Result<u64, TransferRefusal> {
        let Self { raft, election, disk_limit, successor } = *self;
        // Copied at once, because Raft blocks while a reference to its metrics is held.
        let metrics = raft.metrics().borrow_watched().clone();
        let term = metrics.current_term;
        let membership = metrics.membership_config.membership();
        let silence_max = election.timeouts().silence_max(successor);

        if metrics.state != ServerState::Leader || election.is_transferred(term) {
            return Err(TransferRefusal::NotLeader);
        }
        if membership.get_joint_config().len() > 1 {
            return Err(TransferRefusal::MembershipChanges);
        }
        if !membership.voter_ids().any(|voter| voter == successor) {
            return Err(TransferRefusal::NoVoter);
        }
        if !is_responding(&metrics, successor, silence_max) {
            return Err(TransferRefusal::Silent);
        }
        if disk_limit.has_reported_low(successor) {
            return Err(TransferRefusal::DiskLow);
        }
        Ok(term)
    }

    /// Returns the index of the entry.
    async fn commit_test_entry(&self) -> Result<u64, TransferRefusal> {
        let entry = entry::encode_batch(clock::wall(), EntryFlags::default(), Vec::new());
        let written = self.raft.client_write(Batch(entry)).await;
        written.map(|written| written.log_id.index()).map_err(|_| TransferRefusal::NotLeader)
    }

    async fn wait_until_saved(&self, index: u64) -> Result<(), TransferRefusal> {
        let is_saved = |metrics: &RaftMetrics<TypeConfig>| {
            let matched = metrics.replication.as_ref().and_then(|all| *all.get(&self.successor)?);
            matched.is_some_and(|matched| matched.index() >= index)
        };
        let saved = self.raft.wait(None).metrics(is_saved, "test entry saved").await;
        saved.map(drop).map_err(|_| TransferRefusal::NotLeader)
    }
}
