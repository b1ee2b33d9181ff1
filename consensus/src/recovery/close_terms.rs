//! Makes a member leave the terms in which it may have voted before it lost its log.
//!
//! Such a member must not vote twice in a term. So it votes for a candidate that does not exist, in
//! the highest term that its peers know, and Raft's own rules then keep it out of all terms up to
//! that one. A leader uses the same trick to end its term after a failed leadership transfer.

use openraft::async_runtime::WatchReceiver;
use openraft::errors::RaftError;
use openraft::raft::{VoteRequest, VoteResponse};
use storage::raft::types::{LogId, TypeConfig, vote_for_nobody};

use crate::apply::Raft;

/// Promises not to vote in any term up to `term`, and neither to follow nor to be a leader of an
/// older term. The promise is durable on return. Returns this member's resulting term.
///
/// The member votes for a candidate that does not exist and claims the longest possible log. This
/// relies on openraft saving that like any other vote. A leader of `term` itself is still followed.
pub(crate) async fn close_terms(raft: &Raft, term: u64) -> Result<u64, RaftError<TypeConfig>> {
    let request = VoteRequest {
        vote: vote_for_nobody(term),
        last_log_id: Some(LogId::new_term_index(u64::MAX, u64::MAX)),
        leadership_transfer_from: None,
    };
    Ok(vote_as_transferred(raft, request).await?.vote.leader_id.term)
}

/// Requests this member's own vote as if for a leadership transfer, so that openraft decides even
/// while its lease for a leader lasts.
///
/// openraft ignores its lease only for a transfer that names the voter's own current vote.
pub(crate) async fn vote_as_transferred(
    raft: &Raft,
    request: VoteRequest<TypeConfig>,
) -> Result<VoteResponse<TypeConfig>, RaftError<TypeConfig>> {
    let mut own = raft.server_metrics().borrow_watched().vote;
    loop {
        let response = raft.vote(VoteRequest { leadership_transfer_from: Some(own), ..request }).await?;
        if response.vote_granted || response.vote == own {
            return Ok(response);
        }

        // The vote has changed since it was read, so the lease may have caused the rejection.
        own = response.vote;
    }
}
