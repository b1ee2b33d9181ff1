//! Restricts a member that may have lost its votes with its disk, until it has recovered them.
//!
//! A member that starts with an empty log may be new, or it may have voted and acknowledged entries
//! before and lost its disk. In the second case three things could lose acknowledged writes: its
//! vote could elect a candidate that lacks such an entry, it could win an election itself, and its
//! acknowledgements could complete a quorum for a deposed leader. So it first asks its peers for
//! their terms and logs (`bootstrap::join`), as in Viewstamped Replication. Until the recovery has
//! finished, its log is called *new*, and it gains its permissions in this order:
//!
//! 1. At first it *abstains*: no leader counts its answers toward a quorum.
//! 2. While some voters are silent, it may be allowed to *learn*: it accepts entries and serves
//!    clients, but still abstains.
//! 3. When enough peers have answered, it leaves every term in which it may have voted. From then
//!    on it may *acknowledge* entries. The log stores this permission as `may_promise`.
//! 4. When all voters have answered, it may *vote*, but only for a candidate whose log is as
//!    complete as the most complete one among theirs.
//! 5. When its own log is that complete, or it has caught up with a leader, the recovery is
//!    finished. Only then may it stand for election.
//!
//! [`election`](crate::election) enforces these permissions. `docs/internals/voter-recovery.md` has
//! the proof.

use std::sync::Arc;
use std::time::Duration;

use openraft::RaftMetrics;
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use proto::limits::VOTE_TIMEOUT_MAX;
use proto::peer::NewLog;
#[cfg(any(test, feature = "simulation"))]
use runtime::injected_bugs::{Bug, is_injected};
use storage::log::LogStore;
use storage::raft::types::{LogId, TypeConfig, is_bootstrap_log};
use tokio::time::{Instant, timeout};
use tracing::{info, warn};

use super::assessment::RecoveryAssessment;
use super::close_terms::close_terms;
use crate::apply::Raft;
use crate::timeouts::AdaptiveTimeouts;

/// How long to wait for a change of Raft's metrics before the time is checked again.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Decides what a member with a new log may do. Clones share it. It holds no handle of the log,
/// because it outlives the member's shutdown, which waits for the last handle.
#[derive(Clone, Debug)]
pub(crate) struct VoterRecovery {
    restrictions: Arc<Mutex<Restrictions>>,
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
    /// Whether enough peers have answered for this member's acknowledgements to count.
    may_acknowledge: bool,
    vote_policy: VotePolicy,
    /// Whether this member may accept entries before that, without counting toward a quorum.
    may_learn: bool,
}

/// The candidates for which a member with a new log may vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum VotePolicy {
    Nobody,
    /// Candidates whose log ends at this position or after it.
    AtLeast(Option<LogId>),
}

impl VoterRecovery {
    /// Creates the restrictions for the member with this log.
    pub(crate) fn new(log: &LogStore, timeouts: AdaptiveTimeouts) -> Self {
        let restrictions = Restrictions {
            is_recovering: log.is_recovering(),
            may_acknowledge: log.may_promise(),
            vote_policy: VotePolicy::Nobody,
            may_learn: false,
        };
        Self {
            restrictions: Arc::new(Mutex::new(restrictions)),
            may_have_lost_votes: log.may_have_lost_votes(),
            started_at: Instant::now(),
            timeouts,
        }
    }

    /// Whether the log is new and this member has not caught up yet.
    pub(crate) fn is_recovering(&self) -> bool {
        self.restrictions.lock().is_recovering
    }

    /// What this member's log may lack, if it is new: nothing (`Cleared`), only writes that other
    /// members have answered, because its state has survived (`BesideState`), or any entry
    /// (`Lost`).
    pub(crate) fn new_log(&self, log: &LogStore) -> NewLog {
        if log.is_cleared() {
            return NewLog::Cleared;
        }

        // A log that has a position before it may accept any entry has taken it from the state.
        let is_beside_state = !self.may_have_lost_votes
            && !log.began_empty()
            && !self.restrictions.lock().may_acknowledge
            && !is_bootstrap_log(log.last());
        if is_beside_state { NewLog::BesideState } else { NewLog::Lost }
    }

    /// Whether this member may vote for a candidate whose log ends at this position. Raft's own
    /// conditions apply in addition.
    pub(crate) fn may_vote_for(&self, candidate: Option<LogId>) -> bool {
        let restrictions = *self.restrictions.lock();
        if !restrictions.is_recovering {
            return true;
        }

        match restrictions.vote_policy {
            VotePolicy::Nobody => false,
            VotePolicy::AtLeast(required_log) => candidate >= required_log,
        }
    }

    /// Whether enough peers have answered for this member to acknowledge entries.
    pub(crate) fn may_acknowledge(&self) -> bool {
        let restrictions = *self.restrictions.lock();
        !restrictions.is_recovering || restrictions.may_acknowledge
    }

    /// Whether a leader must not count this member's answers.
    pub(crate) fn abstains(&self) -> bool {
        #[cfg(any(test, feature = "simulation"))]
        if is_injected(Bug::EmptyDiskAcknowledges) {
            return false;
        }
        !self.may_acknowledge()
    }

    /// Whether this member accepts entries, even if it abstains.
    pub(crate) fn may_learn(&self) -> bool {
        !self.abstains() || self.restrictions.lock().may_learn
    }

    /// Allows this member to accept entries while it abstains.
    pub(crate) async fn allow_learning(&self, log: &LogStore) -> std::io::Result<()> {
        if !self.may_learn() && self.new_log(log) == NewLog::Lost {
            log.save_began_empty().await?;
        }
        self.restrictions.lock().may_learn = true;
        Ok(())
    }

    /// Whether a vote from before the data loss can no longer elect a leader, however slow the
    /// disks of the other voters are.
    pub(crate) fn old_votes_expired(&self) -> bool {
        self.started_at.elapsed() >= VOTE_TIMEOUT_MAX.max(2 * self.timeouts.for_quorum().election_max)
    }

    /// Lets this member acknowledge, and vote as far as the assessment allows (steps 3 and 4).
    /// Returns `None` if Raft or the log has stopped.
    pub(crate) async fn join(
        &self,
        raft: &Raft,
        log: &LogStore,
        assessment: RecoveryAssessment,
    ) -> Option<()> {
        let Restrictions { may_acknowledge, vote_policy, .. } = *self.restrictions.lock();

        // The required log of any round is safe, so only a lower one than before changes anything.
        let brings_nothing_new =
            matches!(vote_policy, VotePolicy::AtLeast(known) if Some(known) <= assessment.required_log);
        if brings_nothing_new || !log.incarnations().is_durable() {
            return Some(());
        }

        // Leave each term in which this member may have voted.
        if log.view().vote().leader_id.term < assessment.term {
            let reached_term = close_terms(raft, assessment.term).await.ok()?;
            if reached_term < assessment.term {
                return Some(());
            }
        }

        if !may_acknowledge {
            let lacks_no_write = assessment.lacks_nothing || self.new_log(log) == NewLog::BesideState;
            log.save_may_promise(lacks_no_write).await.ok()?;
        }
        self.restrictions.lock().may_acknowledge = true;
        self.restrictions.lock().vote_policy =
            assessment.required_log.map_or(vote_policy, VotePolicy::AtLeast);

        // A member that may vote for its own log has nothing to catch up on.
        if self.may_vote_for(log.last()) {
            self.finish(log).await.ok()?;
        }
        Some(())
    }

    /// Ends all restrictions: the log has every entry that this member may have acknowledged.
    async fn finish(&self, log: &LogStore) -> std::io::Result<()> {
        log.finish_recovery().await?;
        self.restrictions.lock().is_recovering = false;
        info!("the log is complete; this member may vote");
        Ok(())
    }

    /// Whether catching up with a leader ends the restrictions. It does not while a vote from
    /// before the data loss may still elect another leader.
    fn may_finish_by_catching_up(&self) -> bool {
        let restrictions = *self.restrictions.lock();
        restrictions.may_acknowledge
            && (matches!(restrictions.vote_policy, VotePolicy::AtLeast(_)) || self.old_votes_expired())
    }

    /// Waits until a member with a new log has caught up, and then ends the restrictions
    /// permanently.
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
            let is_complete = self.may_vote_for(log.last()) || (caught_up && confirm_caught_up().await);

            if is_complete {
                if let Err(error) = self.finish(&log).await {
                    warn!(%error, "vote not recovered, because the log cannot be written");
                    return;
                }
            } else if let Ok(Err(_raft_stopped)) = timeout(CHECK_INTERVAL, metrics.changed()).await {
                return;
            }
        }
    }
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
mod tests {
    use proto::MemberId;

    use super::*;

    #[test]
    fn recovery_waits_for_the_leaders_commit_index() {
        let id = |index| Some(LogId::new_term_index(3, index));
        let mut metrics = RaftMetrics::new_initial(MemberId::new(1));
        metrics.current_term = 3;
        assert!(!has_caught_up(&metrics));

        metrics.cluster_committed = id(10);
        metrics.last_applied = id(9);
        metrics.current_leader = Some(MemberId::new(2));
        assert!(!has_caught_up(&metrics));

        metrics.last_applied = id(10);
        assert!(has_caught_up(&metrics));

        metrics.current_term = 4;
        assert!(!has_caught_up(&metrics), "the leader of term 4 does not know its commit index yet");

        metrics.current_term = 3;
        metrics.current_leader = None;
        assert!(!has_caught_up(&metrics));
    }
}
