//! Records this member's metrics once a second, its changes of leader, and its silent peers.
use std::sync::Arc;
use std::time::Duration;

use consensus::Role;
use machine::Machine;
use node_core::context::ServerContext;
use node_explain::background::{copy_peer_seconds, record_stale_clients};
use node_telemetry::metrics::process::cpu_waits;
use node_telemetry::recorder::series::{MemberEventKind, Second};
use proto::limits::STALL_MIN;
use tokio::time::{Instant, MissedTickBehavior};

/// Runs until it is cancelled.
pub(crate) async fn run(context: Arc<ServerContext>) {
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
    let mut cpu_waits_before = cpu_waits();
    let mut was_rejecting = false;
    let mut was_low = false;

    loop {
        let delay = ticks.tick().await.elapsed();
        let seconds = std::mem::replace(&mut last_sample, Instant::now()).elapsed().as_secs_f32();
        let rejected_total = context.metrics.writes_rejected.get();
        let rejected = rejected_total - std::mem::replace(&mut rejected_before, rejected_total);

        // The totals fall when a thread ends.
        let (waited, slices) = cpu_waits();
        let (waited_before, slices_before) = std::mem::replace(&mut cpu_waits_before, (waited, slices));
        let cpu_wait_nanos =
            waited.saturating_sub(waited_before).checked_div(slices.saturating_sub(slices_before));

        let second = Second {
            cpu_wait: cpu_wait_nanos.unwrap_or(0) as f32 / 1e3,
            time: runtime::wall(),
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
        context.recorder.set_silent_members(known.as_ref(), runtime::wall());
    }
}
