//! Transfers the leadership to the member that an operator has chosen.
//!
//! [`move_to`] runs on the member that received the command, and takes three steps:
//!
//! 1. It asks the successor for an *obstacle*: a reason why it should not lead ([`own_obstacle`]).
//! 2. It asks the leader to hand over ([`transfer`]).
//! 3. It waits for the next term, and checks who leads.
use std::time::Duration;

use anyhow::{Result, bail};
use consensus::{Status, SyncScope};
use node_core::context::ServerContext;
use node_telemetry::recorder::series::HandOver;
use proto::MemberId;
use tokio::time::timeout;

use super::calls::{Call, catch_up, check_member};

/// How long to wait for the next leader. Covers a failed transfer and the election after it.
const NEXT_LEADER_WAIT: Duration = Duration::from_secs(5);

/// Makes `successor` the leader, and returns the previous leader.
///
/// # Errors
/// If the successor cannot lead, or another member wins the election.
pub(crate) async fn move_to(
    context: &ServerContext,
    successor: MemberId,
    operator: &str,
) -> Result<MemberId> {
    let leader = catch_up(context).await?;
    check_member(context, successor)?;
    if leader == successor {
        return Ok(leader);
    }

    let mut status = context.consensus.status();
    let term = status.borrow().term;
    let refusal = match obstacle(context, successor).await {
        Some(obstacle) => Some(obstacle),
        None => {
            let call = Call::TransferLeadership { successor, operator: operator.to_owned() };
            // A failed call is no refusal: the transfer may have begun and outlasted its timeout.
            call.send(context, leader).await.unwrap_or(None)
        }
    };
    if let Some(refusal) = refusal {
        bail!("member {successor} cannot take over from member {leader}, because {refusal}");
    }

    let has_next_leader = |now: &Status| now.term > term && now.leader.is_some() && now.recovered;
    // However the wait ends, the status shows the result.
    drop(timeout(NEXT_LEADER_WAIT, status.wait_for(has_next_leader)).await);
    let next = status.borrow().leader;
    match next {
        Some(next) if next == successor => Ok(leader),
        Some(next) => bail!("member {successor} has not taken over, and member {next} leads: see their logs"),
        None => {
            bail!("member {successor} has not taken over, and there is no leader yet: see `corral status`")
        }
    }
}

/// Asks a member why it should not lead. Returns `None` if it can.
pub(super) async fn obstacle(context: &ServerContext, member: MemberId) -> Option<String> {
    let reply = Call::CanLead.send(context, member).await;
    reply.unwrap_or_else(|error| Some(format!("it is not responding: {error}")))
}

/// Returns why this member should not lead, or `None` if it can.
pub(super) async fn own_obstacle(context: &ServerContext) -> Option<String> {
    let consensus = &context.consensus;
    if context.drain.is_on() {
        return Some("it is draining".to_owned());
    }
    if consensus.disk_status().is_low {
        return Some("it is low on disk space".to_owned());
    }
    if let Err(reason) = consensus.check_in_sync(SyncScope::Own).await {
        return Some(format!("it is not in sync, and says: {reason}"));
    }
    (!consensus.may_stand_for_election()).then(|| "it has just stepped down because of a fault".to_owned())
}

/// Transfers the leadership of this member. Returns the reason if it refuses.
pub(super) async fn transfer(context: &ServerContext, successor: MemberId, operator: &str) -> Option<String> {
    tracing::info!(%successor, operator, "asked to transfer the leadership");
    context.hand_over(successor, HandOver::Asked).await.err().map(|refusal| refusal.to_string())
}
