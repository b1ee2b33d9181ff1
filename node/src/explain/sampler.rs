//! Takes the figures of each second, and records the events of this member.
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use consensus::InspectError;
use futures_util::future::join_all;
use machine::Machine;
use proto::Zxid;
use proto::limits::{STALE_CLIENT_DELAY, STALL_MIN};
use tokio::time::{Instant, MissedTickBehavior};

use super::inspect::Question;
use super::session::stale_clients;
use crate::context::ServerContext;
use crate::recorder::series::{MemberEventKind, Second};

/// How often it looks for clients that have not set their watches again, in seconds.
const STALE_CLIENT_CHECK_SECONDS: u64 = 5;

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
            count_stale_clients(&context),
            probe_after_expiries(&context)
        );
    }
}

async fn sample_seconds(context: &ServerContext) {
    let mut ticks = tokio::time::interval(Duration::from_secs(1));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut last_sample = ticks.tick().await;
    let (mut rejected_before, mut was_rejecting, mut was_low) = (0, false, false);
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
        context.recorder.series().seconds.push(second);

        let (is_rejecting, is_low) = (rejected > 0, context.consensus.disk_status().is_low);
        for (has_happened, event) in [
            (delay >= STALL_MIN, MemberEventKind::Stalled { millis: delay.as_millis() as i64 }),
            (is_rejecting && !was_rejecting, MemberEventKind::RejectsWrites),
            (is_low && !was_low, MemberEventKind::DiskLow),
        ] {
            if has_happened {
                context.recorder.member_event(event);
            }
        }
        (was_rejecting, was_low) = (is_rejecting, is_low);
    }
}

async fn record_leaders(context: &ServerContext) {
    let (mut status, mut known) = (context.consensus.status(), None);
    let leader_of = |status: &consensus::Status| status.leader.map(|leader| (leader, status.term));
    while let Ok(current) = status.wait_for(|now| leader_of(now) != known).await.map(|now| leader_of(&now)) {
        known = current;
        context.recorder.member_event(match known {
            Some((leader, term)) => MemberEventKind::Leader { leader, term },
            None => MemberEventKind::LeaderLost,
        });
    }
}

/// Records whether the member of an expired session was down. If it is down later, that says
/// nothing about the expiry.
async fn probe_after_expiries(context: &ServerContext) {
    let mut seen = Zxid::ZERO;
    loop {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let mut members = BTreeSet::new();
        for event in
            context.recorder.applied_records().sessions.events.iter_from(move |it| it.at.zxid <= seen)
        {
            members.extend(event.end().filter(|end| end.is_expiry).map(|end| end.member));
            seen = event.at.zxid;
        }
        members.remove(&context.config.member);
        let probes = members.into_iter().map(|member| async move {
            let answer = context.consensus.inspect(member, Question::State.encode()).await;
            if answer.is_err_and(|error| error != InspectError::OtherVersion) {
                context.recorder.member_event(MemberEventKind::PeerSilent { member });
            }
        });
        join_all(probes).await;
    }
}

async fn count_stale_clients(context: &Arc<ServerContext>) {
    let due = || consensus::wall() - STALE_CLIENT_DELAY.as_millis() as i64;
    let mut checked_until = due();
    loop {
        tokio::time::sleep(Duration::from_secs(STALE_CLIENT_CHECK_SECONDS)).await;
        let (since, until, context) = (checked_until, due(), context.clone());
        checked_until = until;
        // It fails only while the runtime shuts down.
        let _ = tokio::task::spawn_blocking(move || {
            context.metrics.stale_clients.inc_by(stale_clients(&context, since..until).len() as u64);
        })
        .await;
    }
}
