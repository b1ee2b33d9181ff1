//! Makes the vote, the log and the state agree, before Raft sees them.
//!
//! The state can be ahead of the log after any crash, because an entry is applied as soon as a
//! quorum has it. And log and state may lie on two volumes, each of which can be lost or restored
//! from a copy of any age. The state contains only committed entries, so it is authoritative.
//! Afterwards:
//!
//! * The log agrees with the state's last entry, or ends before that entry.
//! * The term of the vote is at least that of the last entry and that of the state.
//!
//! A log that [is known to be old](is_log_old) does not get here: it is replaced by an empty one.

use std::io;

use openraft::storage::RaftLogStorage;

use runtime::Fault;
#[cfg(any(test, feature = "simulation"))]
use runtime::injected_bugs::{Bug, is_injected};
use storage::lineage::Lineage;
use storage::log::LogStore;
use storage::raft::invariants::lowest_term;
use storage::raft::types::LogId;
use storage::raft::types::vote_for_nobody;
use storage::state::AppliedPosition;

/// Brings the log in line with the state at `position`, and finds the cluster id.
///
/// # Errors
/// A [`Fault`] if the disk fails, or if the log and the state have committed different entries.
pub(super) async fn reconcile(log: &LogStore, position: &AppliedPosition) -> Result<(), Fault> {
    let failed = |error| Fault::disk("bring the log in line with the state", error);
    check_not_diverged(log, position)?;

    raise_term(log, position.applied).await.map_err(failed)?;
    if let Some(applied) = position.applied {
        log.restart_after_state(applied).await.map_err(failed)?;
    }
    log.find_cluster_id(position.applied).await.map_err(failed)
}

/// Whether the log is an old copy, which lacks votes and entries that this member has acknowledged.
///
/// A member stores a term before it applies an entry of that term, so no crash leaves the state in
/// a later term than the log. A log that is old within one term looks like the result of a crash.
pub(crate) fn is_log_old(log: &LogStore, position: &AppliedPosition) -> bool {
    #[cfg(any(test, feature = "simulation"))]
    if is_injected(Bug::OldLogTrusted) {
        return false;
    }

    let log_term = lowest_term(Some(log.view().vote()), log.last());
    let is_behind = lowest_term(None, position.applied) > log_term;
    // The operator must choose between a log and a state that have diverged.
    is_behind && !log.is_recovering() && check_not_diverged(log, position).is_ok()
}

/// Refuses a log that contradicts the state. Its entries would be applied to the wrong tree.
fn check_not_diverged(log: &LogStore, position: &AppliedPosition) -> Result<(), Fault> {
    let last_applied = Lineage::of_state(position.applied, &position.lineage).committed();
    let has_diverged = last_applied.is_some_and(|entry| log.lineage().excludes(entry));
    if !has_diverged {
        return Ok(());
    }

    Err(Fault::Damaged(
        "the log and the state have diverged, because one of them is a copy from before a restore. Put \
         back the log and the state that belong together. Or, if the other members have a quorum, run \
         `corral recover --even-if-well`"
            .to_owned(),
    ))
}

/// Raises the vote's term to that of the newest entry. With a lower term, this member could be
/// elected for a term that precedes its own entries.
async fn raise_term(log: &LogStore, applied: Option<LogId>) -> io::Result<()> {
    #[cfg(any(test, feature = "simulation"))]
    if is_injected(Bug::VoteBehindState) {
        return Ok(());
    }

    let vote = log.view().vote();
    let term = lowest_term(Some(vote), log.last().max(applied));
    if term == vote.leader_id.term {
        return Ok(());
    }

    // This member has forgotten whom it voted for in that term.
    log.clone().save_vote(&vote_for_nobody(term)).await
}
