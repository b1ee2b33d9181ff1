//! Restricts a member that may have lost its votes with its disk, until it has recovered them.
//!
//! A member that starts with an empty log may be new, or it may have voted and acknowledged entries
//! before and lost its disk. In the second case three things could lose acknowledged writes: its
//! vote could elect a candidate that lacks such an entry, it could win an election itself, and its
//! acknowledgements could complete a quorum for a deposed leader. So it first asks its peers for
//! their terms and logs (`recovery_survey`), like a recovering replica in Viewstamped Replication.
//! Until it has caught up with a leader, it may do only what follows from their answers.
//! `docs/internals/voter-recovery.md` has the proof.

mod assessment;

use std::sync::Arc;
use std::time::Duration;

use openraft::RaftMetrics;
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use proto::limits::VOTE_TIMEOUT_MAX;
use proto::peer::NewLog;
use tokio::time::{Instant, timeout};
use tracing::{info, warn};

pub(crate) use self::assessment::{PeerLogState, assess};
use crate::apply::Raft;
use crate::election::adaptive_timeouts::AdaptiveTimeouts;
use crate::election::eligibility::{Eligibility, LogCompleteness, is_bootstrap_log};
use crate::log::LogStore;
use crate::raft::types::{LogId, TypeConfig};
#[cfg(any(test, feature = "simulation"))]
use crate::runtime::injected_bugs::{Bug, is_injected};

/// How long to wait for a change of Raft's metrics before the time is checked again.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// How long a leader must have called this member before a lack of peer answers means that the
/// configured peer addresses are wrong.
const WRONG_ADDRESSES_AFTER: Duration = Duration::from_secs(2);

/// Decides what a member with a new log may do. Clones share it. It holds no handle of the log,
/// because it outlives the member's shutdown, which waits for the last handle.
#[derive(Clone, Debug)]
pub(crate) struct VoterRecovery {
    restrictions: Arc<Mutex<Restrictions>>,
    eligibility: Eligibility,
    /// Whether this member is known to have voted before it lost its log.
    may_have_lost_votes: bool,
    /// When this run of the member started.
    started_at: Instant,
    timeouts: AdaptiveTimeouts,
}

#[derive(Clone, Copy, Debug)]
struct Restrictions {
    /// Whether the log is new and this member has not caught up yet.
    is_recovering: bool,
    /// Whether enough peers have answered for this member to follow a leader.
    may_follow: bool,
    vote_policy: VotePolicy,
    /// Whether any peer has answered in this run.
    peer_answered: bool,
    /// When a leader first called in this run.
    first_called: Option<Instant>,
    /// Whether a majority of the voters has lost its logs.
    is_majority_lost: bool,
}

/// The candidates for which a member with a new log may vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum VotePolicy {
    Nobody,
    /// Candidates whose log ends at this position or after it.
    AtLeast(Option<LogId>),
}

impl VoterRecovery {
    /// Creates the restrictions for the member with this log.
    pub(crate) fn new(log: &LogStore, eligibility: Eligibility, timeouts: AdaptiveTimeouts) -> Self {
        let restrictions = Restrictions {
            is_recovering: log.is_recovering(),
            may_follow: log.may_promise(),
            vote_policy: VotePolicy::Nobody,
            peer_answered: false,
            first_called: None,
            is_majority_lost: false,
        };
        Self {
            restrictions: Arc::new(Mutex::new(restrictions)),
            eligibility,
            may_have_lost_votes: log.may_have_lost_votes(),
            started_at: Instant::now(),
            timeouts,
        }
    }

    /// How complete the log is when the member starts.
    pub(crate) fn initial_completeness(log: &LogStore) -> LogCompleteness {
        if log.is_recovering() { LogCompleteness::Incomplete } else { LogCompleteness::Complete }
    }

    /// Whether the log is new and this member has not caught up yet.
    pub(crate) fn is_recovering(&self) -> bool {
        self.restrictions.lock().is_recovering
    }

    /// Whether this member was part of an ensemble and has lost its data.
    pub(crate) fn may_have_lost_votes(&self) -> bool {
        self.may_have_lost_votes
    }

    /// What this member's log may lack, if it is new.
    pub(crate) fn new_log(&self, log: &LogStore) -> NewLog {
        if log.is_cleared() {
            return NewLog::Cleared;
        }
        // Before it may follow, a log has a position only from the state.
        let is_beside_state = !self.may_have_lost_votes
            && !self.restrictions.lock().may_follow
            && !is_bootstrap_log(log.last());
        if is_beside_state { NewLog::BesideState } else { NewLog::Lost }
    }

    /// Whether this member waits for the operator, because a majority has lost its logs.
    pub(crate) fn is_majority_lost(&self) -> bool {
        let restrictions = *self.restrictions.lock();
        restrictions.is_recovering && restrictions.is_majority_lost
    }

    /// Records whether a majority has lost its logs.
    pub(crate) fn set_majority_lost(&self, is_lost: bool) {
        self.restrictions.lock().is_majority_lost = is_lost;
    }

    /// Whether this member may vote for a candidate whose log ends at this position. Raft's own
    /// conditions come on top.
    pub(crate) fn may_vote_for(&self, candidate: Option<LogId>) -> bool {
        let restrictions = *self.restrictions.lock();
        !restrictions.is_recovering
            || match restrictions.vote_policy {
                VotePolicy::Nobody => false,
                VotePolicy::AtLeast(required_log) => candidate >= required_log,
            }
    }

    /// Whether enough peers have answered for this member to acknowledge entries.
    pub(crate) fn may_promise(&self) -> bool {
        let restrictions = *self.restrictions.lock();
        !restrictions.is_recovering || restrictions.may_follow
    }

    /// Whether this member may acknowledge entries to a leader that calls. It may if enough peers
    /// have answered. It also may if a leader has called for some time and no peer has answered:
    /// then the peer addresses in this member's configuration are wrong, and only the leader can
    /// send the right ones.
    pub(crate) fn may_acknowledge(&self) -> bool {
        #[cfg(any(test, feature = "simulation"))]
        if is_injected(Bug::EmptyDiskAcknowledges) {
            return true;
        }
        if self.may_promise() {
            return true;
        }
        let mut restrictions = self.restrictions.lock();
        if restrictions.peer_answered {
            return false;
        }
        restrictions.first_called.get_or_insert_with(Instant::now).elapsed() >= WRONG_ADDRESSES_AFTER
    }

    /// Records that a peer has answered.
    pub(crate) fn record_answer(&self) {
        self.restrictions.lock().peer_answered = true;
    }

    /// Whether a vote from before the data loss can no longer elect a leader, however slow the
    /// disks of the other voters are.
    pub(crate) fn old_votes_expired(&self) -> bool {
        self.started_at.elapsed() >= VOTE_TIMEOUT_MAX.max(2 * self.timeouts.for_quorum().election_max)
    }

    /// Allows this member to follow a leader. This is recorded on disk. The term that belongs to it
    /// is durable already, because Raft has saved it. `lacks_nothing` says that this member cannot
    /// have acknowledged a write before.
    pub(crate) async fn allow_following(&self, log: &LogStore, lacks_nothing: bool) -> std::io::Result<()> {
        if !self.restrictions.lock().may_follow {
            log.save_may_promise(lacks_nothing || self.new_log(log) == NewLog::BesideState).await?;
            self.restrictions.lock().may_follow = true;
        }
        Ok(())
    }

    /// Sets the candidates for which this member may vote.
    pub(crate) fn set_vote_policy(&self, vote_policy: VotePolicy) {
        self.restrictions.lock().vote_policy = vote_policy;
    }

    /// Ends all restrictions: the log has every entry that this member may have acknowledged.
    pub(crate) async fn finish(&self, log: &LogStore) -> std::io::Result<()> {
        log.finish_recovery().await?;
        self.restrictions.lock().is_recovering = false;
        self.eligibility.set_log_complete();
        Ok(())
    }

    /// Whether catching up with a leader ends the restrictions. It does not while a vote from
    /// before the data loss may still elect another leader.
    fn may_finish_by_catching_up(&self) -> bool {
        let restrictions = *self.restrictions.lock();
        restrictions.may_follow
            && (matches!(restrictions.vote_policy, VotePolicy::AtLeast(_)) || self.old_votes_expired())
    }

    /// Waits until a member with a new log has caught up, and then ends the restrictions for good.
    ///
    /// The commit index that arrived with a snapshot can be older than an entry that was committed
    /// with an acknowledgement from before the data loss. `confirm_caught_up` therefore asks the
    /// leader for its commit index again, and returns whether this member has applied that.
    pub(crate) async fn run<C: Future<Output = bool>>(
        self,
        raft: Raft,
        log: LogStore,
        confirm_caught_up: impl Fn() -> C,
    ) {
        let mut metrics = raft.metrics();
        while self.is_recovering() {
            let caught_up = has_caught_up(&metrics.borrow_watched()) && self.may_finish_by_catching_up();
            if caught_up && confirm_caught_up().await {
                match self.finish(&log).await {
                    Ok(()) => info!("caught up with the leader; this member may vote"),
                    Err(error) => {
                        return warn!(%error, "vote not recovered, because the log cannot be written");
                    }
                }
            } else if let Ok(Err(_)) = timeout(CHECK_INTERVAL, metrics.changed()).await {
                return;
            }
        }
    }
}

/// Whether an ensemble with this commit index has ever had a leader.
pub(crate) fn had_leader(committed: Option<LogId>) -> bool {
    !is_bootstrap_log(committed)
}

/// Whether this member has applied everything that was committed when the leader was elected. A
/// leader knows its commit index only after it has committed an entry of its own term; until then
/// more may be committed than it reports.
fn has_caught_up(metrics: &RaftMetrics<TypeConfig>) -> bool {
    let committed = metrics.cluster_committed;
    let is_current = committed.is_some_and(|last| **last.committed_leader_id() == metrics.current_term);
    metrics.current_leader.is_some()
        && !is_bootstrap_log(committed)
        && is_current
        && metrics.last_applied >= committed
}

#[cfg(test)]
mod tests;
