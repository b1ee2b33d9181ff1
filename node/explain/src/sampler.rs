//! Runs the background tasks that feed this member's recorder.
//!
//! They sample the metrics once a second, record leader changes and unresponsive members, look for
//! *stale clients*, and copy the metrics of the other voters. A stale client lost its watches when
//! its session expired, and has not set them again.
use std::sync::Arc;
use std::time::Duration;

use consensus::Role;
use futures_util::future::join_all;
use machine::{Machine, Millis};
use node_core::context::ServerContext;
use node_telemetry::recorder::archive::Record;
use node_telemetry::recorder::series::{MemberEventKind, Second};
use proto::MemberId;
use proto::limits::{STALE_CLIENT_DELAY, STALL_MIN};
use tokio::time::{Instant, MissedTickBehavior};

use super::ensemble::MemberSeries;
use super::inspect::Question;
use super::session::find_stale_clients;

/// How often to look for clients that have not set their watches again, in seconds.
const STALE_CLIENT_CHECK_SECONDS: u64 = 5;

/// How often to copy the metrics of the other voters.
const COPY_INTERVAL: Duration = Duration::from_secs(5);

/// A copy reaches back at most this many milliseconds, which keeps the reply small.
const COPY_SPAN_MAX: Millis = 60_000;

/// Runs until it is cancelled.
pub async fn run(context: Arc<ServerContext>) {
    if context.recorder.is_on() {
        context.recorder.member_event(MemberEventKind::Started);
        let _detector = context.recorder.pauses.start().inspect_err(|error| {
            tracing::warn!(%error, "cannot start a thread; `corral explain writes` will not see pauses");
        });
        tokio::join!(
            sample_seconds(&context),
            record_leaders(&context),
            record_stale_clients(&context),
            record_silent_members(&context),
            copy_peer_seconds(&context)
        );
    }
}

/// Records one row of metrics a second, and notes stalls, rejected writes and a low disk.
async fn sample_seconds(context: &ServerContext) {
    let mut ticks = tokio::time::interval(Duration::from_secs(1));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut last_sample = ticks.tick().await;
    let mut rejected_before = 0;
    let mut was_rejecting = false;
    let mut was_low = false;

    loop {
        let delay = ticks.tick().await.elapsed();
        let seconds = std::mem::replace(&mut last_sample, Instant::now()).elapsed().as_secs_f32();
        let rejected_total = context.metrics.writes_rejected.get();
        let rejected = rejected_total - std::mem::replace(&mut rejected_before, rejected_total);

        let second = Second {
            time: consensus::wall(),
            rejected: rejected as f32 / seconds,
            memory: context.consensus.read(Machine::state_bytes) as f32,
            stages: context.recorder.stages.take_means(),
            timer_delay: context.recorder.pauses.take_longest_delay().as_micros() as f32,
            ..context.stats.take_second(seconds)
        };

        let is_rejecting = rejected > 0;
        let is_low = context.consensus.disk_status().is_low;
        for (has_happened, event) in [
            (delay >= STALL_MIN, MemberEventKind::Stalled { millis: delay.as_millis() as i64 }),
            (is_rejecting && !was_rejecting, MemberEventKind::RejectsWrites),
            (is_low && !was_low, MemberEventKind::DiskLow),
        ] {
            if has_happened {
                context.recorder.member_event(event);
            }
        }

        was_rejecting = is_rejecting;
        was_low = is_low;

        // Push the sample after the events: a sample with no stall recorded before it proves that
        // there was no stall.
        context.recorder.series().seconds.push(second);
    }
}

/// Copies the metrics of the other voters, so that the console can still plot a voter that has
/// died.
async fn copy_peer_seconds(context: &ServerContext) {
    loop {
        tokio::time::sleep(COPY_INTERVAL).await;
        let status = context.consensus.status().borrow().clone();
        let is_other_voter = |id: &MemberId| {
            *id != context.config.member && status.members.get(id).is_some_and(|(_, votes)| *votes)
        };
        context.recorder.series().peers.retain(|id, _| is_other_voter(id));

        let voters = status.members.keys().copied().filter(is_other_voter);
        join_all(voters.map(|voter| copy_seconds_of(context, voter))).await;
    }
}

async fn copy_seconds_of(context: &ServerContext, peer: MemberId) -> Option<()> {
    let newest = context.recorder.series().peers.get(&peer).and_then(|ring| Some(ring.iter().last()?.time));
    let earliest = consensus::wall() - COPY_SPAN_MAX;
    let since = newest.map_or(earliest, |time| earliest.max(time + 1));

    let reply = context.consensus.inspect(peer, Question::Series { since, step: 1 }.encode()).await.ok()?;
    let series: MemberSeries = serde_json::from_slice(&reply).ok()?;
    context.recorder.series().add_peer_seconds(peer, series.steps);
    Some(())
}

/// Records each change of the leader or of its term.
async fn record_leaders(context: &ServerContext) {
    let mut status = context.consensus.status();
    let mut known = None;
    let leader_of = |status: &consensus::Status| status.leader.map(|leader| (leader, status.term));
    while let Ok(current) = status.wait_for(|now| leader_of(now) != known).await.map(|now| leader_of(&now)) {
        known = current;
        context.recorder.member_event(match known {
            Some((leader, term)) => MemberEventKind::Leader { leader, term },
            None => MemberEventKind::LeaderLost,
        });
    }
}

/// While this member leads, tells the recorder which members do not respond.
async fn record_silent_members(context: &ServerContext) {
    let mut status = context.consensus.status();
    let mut known = None;
    let silent_of = |status: &consensus::Status| (status.role == Role::Leader).then(|| status.silent.clone());
    while let Ok(current) = status.wait_for(|now| silent_of(now) != known).await.map(|now| silent_of(&now)) {
        known = current;
        context.recorder.set_silent_members(known.as_ref(), consensus::wall());
    }
}

/// Checks each expiry once, [`STALE_CLIENT_DELAY`] after it, and archives the stale clients.
async fn record_stale_clients(context: &Arc<ServerContext>) {
    let due = || consensus::wall() - STALE_CLIENT_DELAY.as_millis() as i64;
    let mut checked_until = due();
    loop {
        tokio::time::sleep(Duration::from_secs(STALE_CLIENT_CHECK_SECONDS)).await;

        let since = checked_until;
        let until = due();
        let context = context.clone();
        checked_until = until;

        // This fails only during runtime shutdown.
        let _ = tokio::task::spawn_blocking(move || {
            let found = find_stale_clients(&context, since..until);
            let count = found.len() as u64;
            let records = found.into_iter().map(|client| Record::StaleClient(Box::new(client)));
            context.recorder.archive.settle(records.collect(), consensus::wall());
            context.metrics.stale_clients.inc_by(count);
        })
        .await;
    }
}
