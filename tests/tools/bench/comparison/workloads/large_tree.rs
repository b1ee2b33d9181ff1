//! Measures the memory of many znodes, and how long a member takes to restart with them.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use harness::ensemble::accepts_sessions;
use harness::{Ensemble, wait};
use serde_json::json;

use crate::ensemble;
use crate::load::{self, LoadOptions};
use crate::measure::Scale;
use crate::resource_usage::{UsageLog, largest_memory, total_cpu_s};
use crate::results::Measured;
use crate::scenarios::Figure;

/// Interval of the checks whether a restarted member serves.
const CHECK_INTERVAL: Duration = Duration::from_millis(2);

/// Creates the znodes, measures the memory of the members, and restarts a follower.
pub(crate) fn measure(ensemble: &mut Ensemble, znodes: u32, scale: Scale) -> Result<Measured> {
    let before = ensemble::log_syncs(ensemble)?;
    let processes = ensemble::member_processes(ensemble);
    let mut log = UsageLog::start(&processes)?;
    let initial = log.total();

    let creation_started = Instant::now();
    create_znodes(ensemble, znodes)?;
    let creation_time = creation_started.elapsed();

    std::thread::sleep(scale.settle_time());
    log.sample()?;
    let members = log.total();
    let syncs = ensemble::log_syncs(ensemble)?.since(before);

    let follower = ensemble.follower();
    ensemble.stop(follower);
    let restart_started = Instant::now();
    ensemble.start_member(follower);
    let end = restart_started + wait::TIMEOUT;
    while !accepts_sessions(ensemble.address(follower)) {
        anyhow::ensure!(Instant::now() < end, "member {follower} does not serve after its restart");
        std::thread::sleep(CHECK_INTERVAL);
    }
    let restart = restart_started.elapsed();

    let resident = largest_memory(&members);
    let figures = BTreeMap::from([
        (Figure::Resident, resident),
        (Figure::ResidentPerZnode, resident / f64::from(znodes)),
        (Figure::RestartMs, restart.as_secs_f64() * 1e3),
        (Figure::CpuPerMillion, total_cpu_s(&members) / f64::from(znodes) * 1e6),
    ]);

    let raw = json!({
        "znodes": znodes,
        "planting_ms": creation_time.as_millis() as u64,
        "resident_bytes_before": initial.iter().map(|member| member.resident_bytes).collect::<Vec<_>>(),
    });
    Ok(Measured { figures, members, syncs: syncs.count, sync_mean_ms: syncs.mean_ms(), raw })
}

/// Creates this many permanent znodes of 100 bytes, with a parent for every hundred.
pub(crate) fn create_znodes(ensemble: &Ensemble, znodes: u32) -> Result<()> {
    // The load reads for a moment after it has created the znodes. That is not measured.
    let seconds = Duration::from_millis(100);
    let load = LoadOptions {
        workload: "read",
        connections: 1,
        depth: 1,
        znodes,
        warmup: Duration::ZERO,
        seconds,
        keep_znodes: true,
    };

    load::run(load, &ensemble::client_addresses(ensemble), &[]).context("create the znodes").map(drop)
}
