//! Measures the effect of joining members that receive the whole state.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use harness::ensemble::accepts_sessions;
use harness::{Ensemble, ServerKind, wait};
use serde_json::json;

use super::large_tree::create_znodes;
use crate::ensemble;
use crate::ensemble::LogSyncs;
use crate::load::{self, LoadResults};
use crate::measure::Scale;
use crate::resource_usage::{largest_memory, total_cpu_s};
use crate::results::Measured;
use crate::scenarios::Figure;

/// Log message of a member that has received a snapshot.
const SNAPSHOT_INSTALLED: &str = "the state was replaced by a snapshot";

/// Metric of a member: position up to which its log is compacted.
const COMPACTED_METRIC: &str = "corral_log_purged";

/// Measures the load without and with a joining member.
///
/// The same follower joins repeatedly with an empty disk, so that a snapshot is in flight most of
/// the time, however fast it is sent. In the first measurement it follows normally, so both
/// ensembles have three members. The clients use the other two members in both cases.
pub(crate) fn measure(connections: u32, depth: u32, znodes: u32, scale: Scale) -> Result<Measured> {
    // Keep hardly any log, so that a member with an empty disk needs a snapshot. An entry contains
    // many writes.
    let (every, log_kept) = if scale.small { (20, 10) } else { (1_000, 1_000) };
    let options = ensemble::ensemble_options(ServerKind::Corral, 3, Duration::ZERO);
    let options = options
        .with_config_line(&format!("corral.snapshotEvery={every}"))
        .with_config_line(&format!("corral.logKeep={log_kept}"));
    let mut ensemble = Ensemble::start(&options);

    create_znodes(&ensemble, znodes)?;
    for id in ensemble.ids() {
        wait::until("the log was compacted", || (ensemble.metric(id, COMPACTED_METRIC) > 0).then_some(()));
    }

    let joining = ensemble.follower();
    let mut servers = ensemble::client_addresses(&ensemble);
    let mut processes = ensemble::member_processes(&ensemble);
    servers.retain(|server| *server != ensemble.address(joining));
    processes.retain(|member| member.id != joining);

    let load = scale.load("write", connections, depth);
    let without = load::run(load, &servers, &processes).context("run the load without joining members")?;

    ensemble.kill(joining);
    // Do not count the fsyncs of the joining member from here on, because its counters restart with
    // it.
    let before = ensemble::log_syncs(&ensemble)?;
    let finished = AtomicBool::new(false);
    let (with, joins) = std::thread::scope(|scope| {
        let loading = scope.spawn(|| {
            let outcome = load::run(load, &servers, &processes);
            finished.store(true, Ordering::SeqCst);
            outcome
        });
        let joins = join_repeatedly(&mut ensemble, joining, &finished);
        let outcome = loading.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        joins.and_then(|joins| Ok((outcome?, joins)))
    })
    .context("run the load with joining members")?;

    let snapshots = ensemble.log(joining).matches(SNAPSHOT_INSTALLED).count();
    ensure!(snapshots > 0, "the joining member received no snapshot");
    let syncs = ensemble::log_syncs(&ensemble)?.since(before);

    let mut measured = relative_figures(&without, with, syncs)?;
    measured.raw["joins"] = json!(joins);
    measured.raw["states_sent"] = json!(snapshots);
    Ok(measured)
}

/// Computes the figures of a load `with` a disturbance, relative to the one `without`.
pub(crate) fn relative_figures(
    without: &LoadResults,
    with: LoadResults,
    syncs: LogSyncs,
) -> Result<Measured> {
    let baseline = without.operation("set")?;
    let disturbed = with.operation("set")?;
    let cpu = total_cpu_s(&with.members);
    let figures = BTreeMap::from([
        (Figure::RateKept, disturbed.rate / baseline.rate),
        (Figure::P99Times, disturbed.p99_us / baseline.p99_us),
        (Figure::Rate, disturbed.rate),
        (Figure::P50Us, disturbed.p50_us),
        (Figure::P99Us, disturbed.p99_us),
        (Figure::CpuPerMillion, cpu / disturbed.answers.max(1) as f64 * 1e6),
        (Figure::LoadCpus, with.load_cpus),
        (Figure::Resident, largest_memory(&with.members)),
    ]);
    let raw = json!({ "without": without.raw, "with": with.raw });
    Ok(Measured { figures, members: with.members, syncs: syncs.count, sync_mean_ms: syncs.mean_ms(), raw })
}

/// Restarts the member with an empty disk until the load has ended. Returns how often it began to
/// serve. The first join may outlast the load, which it has then disturbed from beginning to end.
fn join_repeatedly(ensemble: &mut Ensemble, joining: usize, finished: &AtomicBool) -> Result<u32> {
    let mut joins = 0;
    let is_done = |joins: u32| joins > 0 && finished.load(Ordering::SeqCst);
    while !is_done(joins) {
        ensemble.clear_data(joining);
        ensemble.start_member(joining);
        let address = ensemble.address(joining);
        let served = wait::within(wait::TIMEOUT, || {
            let serves = accepts_sessions(address);
            (serves || is_done(joins)).then_some(serves)
        });
        joins += u32::from(served.context("the joining member does not serve in time")?);
        ensemble.kill(joining);
    }
    Ok(joins)
}
