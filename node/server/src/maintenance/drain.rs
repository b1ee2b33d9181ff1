//! Drains a member: moves its leadership and its clients to the other members.
//!
//! A draining member does three things at once ([`run`]):
//!
//! * It closes its client connections at a limited rate, so that the clients reconnect elsewhere. A
//!   client that finds no other member and comes back has *returned*, and may stay.
//! * It transfers the leadership whenever it has it.
//! * It suspends the drain while no other member accepts sessions.
//!
//! [`begin`], [`undo`] and [`progress`] run on the member that received the admin command, and send
//! a [`Call`] to the draining member. [`set_own`] and [`own_progress`] handle those calls there.
use std::sync::{Arc, Weak};
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use consensus::{Role, Status};
use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use node_core::context::ServerContext;
use node_core::serving::Serving;
use node_core::session::drain::Whereabouts;
use node_core::session::mailbox::CloseReason;
use node_telemetry::recorder::series::HandOver;
use proto::MemberId;
use proto::limits::{INSPECT_TIMEOUT, SHUTDOWN_TIMEOUT};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;
use tracing::{info, warn};

use super::calls::{Call, check_member};
use super::leader;

/// The number of connections that a drain closes per second by default.
pub const DRAIN_RATE_DEFAULT: u32 = 100;

/// The highest rate that an operator may request.
pub const DRAIN_RATE_MAX: u32 = 10_000;

/// Connections are closed in at most this many batches per second.
const BATCHES_PER_SECOND: u32 = 20;

/// How often a draining member checks that another member accepts sessions and, once it is empty,
/// whether it has new connections to close.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The pause between attempts to transfer the leadership.
const TRANSFER_PAUSE: Duration = Duration::from_secs(2);

/// The progress of a member's drain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainProgress {
    /// The draining member.
    pub member: MemberId,
    /// The phase of the drain.
    pub state: DrainState,
    /// The connections that are still to be closed.
    pub connections: usize,
    /// The sessions that have left, and have not arrived at another member yet.
    pub moving: usize,
    /// The connections of clients that came back because they found no other member. They stay
    /// open.
    pub returned: usize,
    /// Whether the member is drained, but too few other voters are healthy to keep a quorum without
    /// it.
    pub is_needed: bool,
}

/// The phase of a drain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DrainState {
    /// The member is not draining.
    Off,
    /// Clients are leaving.
    Draining,
    /// The member accepts all clients, because no other member does.
    Suspended,
    /// The clients have left, but no other member has taken the leadership.
    Leading,
    /// Only the clients that have returned are left.
    Drained,
}

/// Begins the drain of a member.
///
/// # Errors
/// If its clients would have nowhere to go, or it does not respond.
pub(crate) async fn begin(
    context: &ServerContext,
    member: MemberId,
    rate: u32,
    operator: &str,
) -> Result<DrainProgress> {
    check_member(context, member)?;
    ensure!(
        has_other_member(context, member).await,
        "no other member accepts sessions, so the clients of member {member} would have nowhere to go"
    );
    ask(context, member, Call::SetDrain { rate: Some(rate), operator: operator.to_owned() }).await
}

/// Ends the drain of a member, if there is one.
///
/// # Errors
/// If the member does not respond.
pub(crate) async fn undo(context: &ServerContext, member: MemberId, operator: &str) -> Result<DrainProgress> {
    ask(context, member, Call::SetDrain { rate: None, operator: operator.to_owned() }).await
}

/// Returns the progress of a member's drain.
///
/// # Errors
/// If the member does not respond.
pub(crate) async fn progress(context: &ServerContext, member: MemberId) -> Result<DrainProgress> {
    let progress = ask(context, member, Call::DrainProgress).await?;
    let is_needed = progress.state == DrainState::Drained && !is_spare(context, member).await;
    Ok(DrainProgress { is_needed, ..progress })
}

/// Whether the ensemble keeps a healthy quorum without `draining`. Other drained voters do not
/// count, because they may be stopped too.
async fn is_spare(context: &ServerContext, draining: MemberId) -> bool {
    let members = context.consensus.status().borrow().members.clone();
    let voters = Vec::from_iter(members.into_iter().filter(|(_, (_, votes))| *votes).map(|(id, _)| id));

    let others = voters.iter().filter(|id| **id != draining);
    let checks = others.map(|id| async move {
        // Ask this first, because the call waits out the leader change that a drain causes.
        let reply = Call::AcceptsSessions.send::<bool>(context, *id).await;
        reply == Ok(true) && context.consensus.is_member_fit(*id).await
    });

    let healthy = join_all(checks).await.into_iter().filter(|is_healthy| *is_healthy).count();
    healthy > voters.len() / 2
}

async fn ask(context: &ServerContext, member: MemberId, call: Call) -> Result<DrainProgress> {
    check_member(context, member)?;
    call.send(context, member).await.map_err(|error| anyhow!("member {member} is not responding: {error}"))
}

/// Whether any member except `draining` accepts sessions.
async fn has_other_member(context: &ServerContext, draining: MemberId) -> bool {
    let members = Vec::from_iter(context.consensus.status().borrow().members.keys().copied());
    let mut replies = FuturesUnordered::new();
    for member in members.into_iter().filter(|member| *member != draining) {
        replies.push(Call::AcceptsSessions.send::<bool>(context, member));
    }

    while let Some(reply) = replies.next().await {
        if reply == Ok(true) {
            return true;
        }
    }
    false
}

/// Whether this member can accept another member's clients. Waits out a leader change.
pub(super) async fn accepts_sessions(context: &ServerContext) -> bool {
    !context.drain.is_on()
        && context.serves_within(INSPECT_TIMEOUT * 3 / 4).await
        && *context.serving.borrow() == Serving::ReadWrite
}

/// Starts draining this member at `rate`, or stops if it is `None`.
pub(super) fn set_own(context: &ServerContext, rate: Option<u32>, operator: &str) -> DrainProgress {
    match rate {
        Some(rate) => {
            warn!(operator, rate, "draining: moving this member's clients to the other members");
            context.drain.begin(rate.clamp(1, DRAIN_RATE_MAX));
        }
        None => {
            info!(operator, "not draining: this member accepts all clients");
            context.drain.end();
        }
    }
    context.metrics.draining.set(rate.is_some().into());
    own_progress(context)
}

/// Returns the progress of this member's drain.
pub(super) fn own_progress(context: &ServerContext) -> DrainProgress {
    let ServerContext { consensus, drain, registry, .. } = context;
    // Count these first, so that a connection that closes meanwhile is counted twice rather than
    // missed.
    let all_connections = registry.len();

    let mut moving = 0;
    let mut returned = 0;
    for (session, whereabouts) in drain.follow_sessions() {
        if !registry.is_attached(session) {
            moving += 1;
        } else if whereabouts == Whereabouts::Returned {
            returned += 1;
        }
    }

    let connections = all_connections.saturating_sub(returned);
    // Stopping the member now would lose the last watches of the closed connections.
    let is_replicating = returned == 0 && consensus.pending_proposals() > 0;

    let state = if !drain.is_on() || context.shutdown.is_cancelled() {
        DrainState::Off
    } else if drain.is_suspended() {
        DrainState::Suspended
    } else if connections + moving > 0 || is_replicating {
        DrainState::Draining
    } else if consensus.status().borrow().role == Role::Leader {
        DrainState::Leading
    } else {
        DrainState::Drained
    };
    DrainProgress { member: context.config.member, state, connections, moving, returned, is_needed: false }
}

/// Drains this member whenever a drain is requested. Runs until it is cancelled.
pub(crate) async fn run(context: Arc<ServerContext>) {
    let mut rates = context.drain.watch_rate();
    loop {
        let rate = *rates.borrow_and_update();
        let work = async {
            let Some(rate) = rate else { return std::future::pending().await };
            tokio::join!(
                suspend_while_alone(&context),
                pass_leadership_on(&context),
                close_connections(&context, rate)
            );
        };
        tokio::select! {
            biased;
            changed = rates.changed() => if changed.is_err() { return },
            () = work => return,
        }
    }
}

/// Suspends the drain while no other member accepts sessions. The others may fail or be drained at
/// any time, and clients then need this member.
async fn suspend_while_alone(context: &ServerContext) {
    loop {
        let is_alone = !has_other_member(context, context.config.member).await;
        let has_changed = context.drain.set_suspended(is_alone);
        if has_changed && is_alone {
            warn!("no other member accepts sessions; the drain is suspended");
        } else if has_changed {
            info!("another member accepts sessions; the drain continues");
        }
        sleep(CHECK_INTERVAL).await;
    }
}

/// Transfers the leadership whenever this member has it. A draining member still stands for
/// election, because it may have the only complete log.
async fn pass_leadership_on(context: &ServerContext) {
    let mut status = context.consensus.status();
    let leads = |now: &Status| now.role == Role::Leader && now.recovered;
    for attempt in 0_usize.. {
        let Ok(members) = status.wait_for(leads).await.map(|now| now.members.clone()) else { return };

        let others = members.into_iter().filter(|(id, (_, votes))| *votes && *id != context.config.member);
        let mut voters = Vec::from_iter(others.map(|(id, _)| id));
        // Rotate the candidates, so that a voter that passes the checks and then fails is not
        // chosen forever.
        let first = attempt.checked_rem(voters.len()).unwrap_or(0);
        voters.rotate_left(first);

        for voter in voters {
            if leader::obstacle(context, voter).await.is_none()
                && context.hand_over(voter, HandOver::Drained).await.is_ok()
            {
                break;
            }
        }
        sleep(TRANSFER_PAUSE).await;
    }
}

/// Closes `rate` connections per second, in batches. A connection is closed through its mailbox,
/// the queue of its replies.
async fn close_connections(context: &ServerContext, rate: u32) {
    let ServerContext { consensus, drain, registry, .. } = context;
    let batch_size = rate.div_ceil(BATCHES_PER_SECOND);
    let mut waiting = Vec::new();
    loop {
        if waiting.is_empty() {
            // Forget the sessions that have moved or ended, and begin another pass.
            drain.follow_sessions();
            waiting = registry.attached();
        }

        let mut batch = Vec::new();
        while batch.len() < batch_size as usize
            && !drain.is_suspended()
            && *context.serving.borrow() == Serving::ReadWrite
            && let Some((session, attachment, mailbox)) = waiting.pop()
        {
            if let Some(mailbox) = mailbox.upgrade()
                && drain.turn_away(session, attachment)
            {
                // The client then has its whole timeout to find another member.
                consensus.touch(session);
                mailbox.ask_to_leave();
                batch.push(Arc::downgrade(&mailbox));
            }
        }

        if batch.is_empty() {
            sleep(CHECK_INTERVAL).await;
            continue;
        }

        // Force the connections closed after a timeout, or a client that does not read its replies
        // would keep one open forever. This needs a separate task, because these connections read
        // no more requests even if the drain is undone.
        tokio::spawn(async move {
            sleep(SHUTDOWN_TIMEOUT).await;
            batch.iter().filter_map(Weak::upgrade).for_each(|mailbox| mailbox.close(CloseReason::Drained));
        });
        sleep(Duration::from_secs(batch_size.into()) / rate).await;
    }
}
