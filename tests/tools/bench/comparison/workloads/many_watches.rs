//! Measures the memory of many watches.

use std::collections::BTreeMap;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use harness::connection::Reply;
use harness::op::flags::PERSISTENT;
use harness::tree::pipeline;
use harness::{Connection, Ensemble, Op};
use serde_json::json;

use crate::ensemble;
use crate::measure::Scale;
use crate::resource_usage::{UsageLog, largest_memory, total_cpu_s};
use crate::results::Measured;
use crate::scenarios::Figure;

/// Parent of the watched znodes.
const ROOT: &str = "/watched";

/// Session timeout, in milliseconds. It is long, because no session sends pings.
const TIMEOUT_MS: i32 = 60_000;

/// Number of znodes that a session reads before the next session continues.
const READS_PER_BATCH: usize = 1_000;

/// Makes each session read each znode with a watch.
pub(crate) fn measure(
    ensemble: &Ensemble,
    sessions: u32,
    per_session: u32,
    scale: Scale,
) -> Result<Measured> {
    let before = ensemble::log_syncs(ensemble)?;
    let servers = ensemble::client_addresses(ensemble);

    let path = |number: u32| format!("{ROOT}/{number:05}");
    let (mut first, _) = Connection::open(servers[0], TIMEOUT_MS);
    let znodes = (0..per_session).map(|number| Op::create(&path(number), &[b'x'; 100], PERSISTENT));
    let creates: Vec<Op> = [Op::create(ROOT, b"", PERSISTENT)].into_iter().chain(znodes).collect();
    ensure_success(&pipeline(&mut first, &creates).context("create the watched znodes")?)?;
    first.disconnect();

    let mut watchers = Vec::new();
    for number in 0..sessions as usize {
        watchers.push(Connection::open(servers[number % servers.len()], TIMEOUT_MS).0);
    }
    let reads: Vec<Op> = (0..per_session).map(|number| Op::get_data(&path(number), true)).collect();

    // The read must not reach a member that lacks some of the znodes.
    for watcher in &mut watchers {
        ensure_success(&pipeline(watcher, &[Op::sync(ROOT)]).context("wait for the znodes")?)?;
    }

    let mut log = UsageLog::start(&ensemble::member_processes(ensemble))?;
    let initial = log.total();
    let started = Instant::now();
    // Alternate between the sessions, so that no session is silent for long enough to expire.
    for batch in reads.chunks(READS_PER_BATCH) {
        for watcher in &mut watchers {
            ensure_success(&pipeline(watcher, batch).context("set watches")?)?;
        }
    }
    let elapsed = started.elapsed();

    std::thread::sleep(scale.settle_time());
    log.sample()?;
    let members = log.total();
    let syncs = ensemble::log_syncs(ensemble)?.since(before);

    let known: i64 = ensemble.ids().map(|id| ensemble.metric(id, "watch_count")).sum();
    ensure!(known == i64::from(sessions) * i64::from(per_session), "the members report {known} watches");

    let watches = f64::from(sessions) * f64::from(per_session);
    let figures = BTreeMap::from([
        (Figure::Resident, largest_memory(&members)),
        (Figure::CpuPerMillion, total_cpu_s(&members) / watches * 1e6),
        (Figure::Rate, watches / elapsed.as_secs_f64()),
    ]);
    let raw = json!({
        "sessions": sessions,
        "of_each": per_session,
        "resident_bytes_before": initial.iter().map(|member| member.resident_bytes).collect::<Vec<_>>(),
    });

    watchers.into_iter().for_each(Connection::disconnect);
    Ok(Measured { figures, members, syncs: syncs.count, sync_mean_ms: syncs.mean_ms(), raw })
}

fn ensure_success(replies: &[Reply]) -> Result<()> {
    let refused = replies.iter().find(|reply| reply.err != 0);
    ensure!(refused.is_none(), "request failed: {refused:?}");
    Ok(())
}
