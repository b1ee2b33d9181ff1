//! Decides whether a rolling restart may continue.
use consensus::SyncScope;
use futures_util::future::join_all;
use node_core::context::ServerContext;

use crate::question::Question;

/// Checks that the members in `scope` are in sync.
///
/// All voters must also be able to reach each other. A restarted pod has a new address, which some
/// members learn later than others. Restarting the next member too early would leave two followers
/// that cannot replace the leader.
///
/// # Errors
/// The reason why a rolling restart must wait.
pub async fn check_in_sync(context: &ServerContext, scope: SyncScope) -> Result<(), String> {
    context.consensus.check_in_sync(scope).await.map_err(|reason| reason.to_string())?;
    if scope != SyncScope::AllVoters {
        return Ok(());
    }

    let members = context.consensus.status().borrow().members.clone();
    let voters = members.into_iter().filter(|(id, (_, votes))| *votes && *id != context.config.member);
    let checks = voters.map(|(id, _)| async move {
        match context.consensus.inspect(id, Question::InSync.encode()).await {
            Ok(reply) => match serde_json::from_slice::<Option<String>>(&reply) {
                Ok(Some(reason)) => Err(format!("member {id} reports that {reason}")),
                _ => Ok(()),
            },
            Err(error) => Err(format!("member {id} has not confirmed that it reaches all voters: {error}")),
        }
    });
    join_all(checks).await.into_iter().collect()
}
