//! Ends the session of a client, as if it had expired.
//!
//! Only the leader can propose the expiry. The proposal names the session's *attachment*, a number
//! that grows with each new connection, so it has no effect if the client reconnects first.
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use node_core::context::ServerContext;
use proto::SessionId;
use tokio::time::timeout;

use super::calls::{Call, catch_up};

/// How long to wait for this member to apply the expiry.
const END_WAIT: Duration = Duration::from_secs(5);

/// Ends a session, and waits until it is gone.
///
/// # Errors
/// If the session does not exist, or may still be alive.
pub(crate) async fn end(context: &ServerContext, id: SessionId, operator: &str) -> Result<()> {
    let attachment = || context.consensus.read(|machine| Some(machine.session(id)?.attachment));
    catch_up(context).await?;
    let before = attachment().with_context(|| {
        format!("there is no session {id}: `corral explain session {id}` says whether it has ended")
    })?;

    let proposed = request_end(context, id, operator.to_owned()).await;
    let is_proposed = proposed.with_context(|| format!("session {id} may still be alive"))?;
    ensure!(is_proposed, "session {id} has just ended by itself, or the leader has changed: try again");

    let ended_or_moved = context
        .consensus
        .wait_for(|machine| machine.session(id).is_none_or(|session| session.attachment != before));
    // The check below also covers a timeout.
    let _ = timeout(END_WAIT, ended_or_moved).await;

    // The leader may have known a newer attachment than this member.
    catch_up(context).await.with_context(|| format!("session {id} may still be alive"))?;
    if attachment().is_some() {
        bail!(
            "session {id} is still alive, because its client has reconnected or the leader has changed: \
             try again"
        );
    }
    Ok(())
}

/// Asks the leader to end a session. Returns whether the leader proposed the expiry.
///
/// # Errors
/// If there is no leader, or it does not respond.
pub(crate) async fn request_end(context: &ServerContext, id: SessionId, operator: String) -> Result<bool> {
    let leader = context.consensus.status().borrow().leader.context("this member has no leader")?;
    let reply = Call::EndSession { id, operator }.send(context, leader).await;
    reply.with_context(|| format!("the leader, member {leader}"))
}
