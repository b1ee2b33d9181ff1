//! Measures one scenario once, with new members.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, ensure};
use harness::certificates::Certificates;
use harness::{Ensemble, ServerKind};

use crate::environment::Environment;
use crate::load::{self, LoadOptions};
use crate::resource_usage::{largest_memory, total_cpu_s};
use crate::results::{Measured, Side};
use crate::scenarios::{Figure, Scenario, Workload};
use crate::{conntrack, crowd, ensemble, etcd, floor, large_tree, many_watches, member_join, slow_disk};

/// Longest warm-up of the servers that compile no code while they run.
const NATIVE_WARMUP_MAX: Duration = Duration::from_secs(3);

/// Duration and size of the measurements.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Scale {
    pub(crate) seconds: Duration,
    pub(crate) warmup: Duration,
    pub(crate) small: bool,
}

impl Scale {
    /// Shortens the warm-up for the servers that need no long one.
    pub(crate) fn for_side(self, side: Side) -> Self {
        match side {
            Side::ZooKeeper => self,
            _ => Self { warmup: self.warmup.min(NATIVE_WARMUP_MAX), ..self },
        }
    }

    /// Number of znodes to read and write in scenarios where it does not matter.
    pub(crate) fn znodes(self) -> u32 {
        if self.small { 500 } else { 10_000 }
    }

    /// Options for a load of this duration and size.
    pub(crate) fn load(self, workload: &'static str, connections: u32, depth: u32) -> LoadOptions {
        let Self { warmup, seconds, .. } = self;
        LoadOptions {
            workload,
            connections,
            depth,
            znodes: self.znodes(),
            warmup,
            seconds,
            keep_znodes: false,
        }
    }

    /// Time without load before memory is measured.
    pub(crate) fn settle_time(self) -> Duration {
        if self.small { Duration::from_millis(200) } else { Duration::from_secs(10) }
    }
}

/// Measures a scenario. Returns `None` if it does not apply to this server.
pub(crate) fn measure(
    scenario: &Scenario,
    side: Side,
    delay: Duration,
    scale: Scale,
    environment: &mut Environment,
) -> Result<Option<Measured>> {
    let work = if scale.small { scenario.workload.small() } else { scenario.workload };
    let scale = scale.for_side(side);
    if !scale.small && matches!(work, Workload::Bench { workload: "sessions", .. }) {
        conntrack::wait_for_room();
    }
    let server = match side {
        Side::ZooKeeper => ServerKind::Apache39,
        Side::Corral => ServerKind::Corral,
        // The delay comes from a preloaded library, which etcd does not load.
        Side::Etcd | Side::Floor if !delay.is_zero() || environment.peer_tls => return Ok(None),
        Side::Etcd | Side::Floor => return measure_reference(work, side, scale, environment),
    };
    let (voters, observers) = match work {
        Workload::Crowd { .. } => (crowd::MEMBERS, 0),
        Workload::FanoutWithObservers { observers, .. } => (3, observers),
        _ => (3, 0),
    };
    let certificates = environment.peer_tls.then(Certificates::new);
    let start = |environment: &mut Environment| -> Result<Ensemble> {
        let mut options = ensemble::ensemble_options(server, voters + observers, delay);
        options.observers = observers;
        if let Some(certificates) = &certificates {
            let stores = certificates.quorum_lines(&certificates.create_pkcs12("server"));
            options = options.with_config_line(&stores).with_config_line("sslQuorum=true");
        }
        let ensemble = Ensemble::start(&options);
        environment.record_server(side, &ensemble)?;
        Ok(ensemble)
    };
    let measured = match work {
        Workload::Bench { workload, connections, depth, reported, cpu_operation } => {
            let ensemble = start(environment)?;
            let load = scale.load(workload, connections, depth);
            measure_workload(&ensemble, load, reported, cpu_operation)?
        }
        Workload::FanoutWithObservers { connections, .. } => {
            measure_workload(&start(environment)?, scale.load("fanout", connections, 1), "last told", "told")?
        }
        Workload::LargeTree { znodes } => large_tree::measure(&mut start(environment)?, znodes, scale)?,
        Workload::ManyWatches { sessions, per_session } => {
            many_watches::measure(&start(environment)?, sessions, per_session, scale)?
        }
        Workload::Crowd { sessions } => crowd::measure(&mut start(environment)?, sessions, scale)?,
        Workload::MemberJoin { connections, depth, znodes } => {
            if side == Side::ZooKeeper {
                return Ok(None);
            }
            member_join::measure(connections, depth, znodes, scale)?
        }
        Workload::SlowDisk { connections, depth, delay_ms } => {
            if side == Side::ZooKeeper {
                return Ok(None);
            }
            slow_disk::measure(connections, depth, delay_ms, scale)?
        }
    };
    // A server that acknowledges writes before they are on disk cannot be compared.
    ensure!(!scenario.waits_for_syncs || measured.syncs > 0, "{} synced no write to disk", side.name());
    // ZooKeeper reports whole milliseconds.
    let (mean, least) = (measured.sync_mean_ms.unwrap_or_default(), delay.as_millis() as f64);
    ensure!(mean >= least, "a sync of {} took {mean} ms, which is less than the delay", side.name());
    Ok(Some(measured))
}

/// Measures etcd or the floor, which run only some loads.
fn measure_reference(
    work: Workload,
    side: Side,
    scale: Scale,
    environment: &mut Environment,
) -> Result<Option<Measured>> {
    let Workload::Bench { workload, connections, depth, reported, .. } = work else { return Ok(None) };
    let load = scale.load(workload, connections, depth);
    if side == Side::Etcd {
        etcd::Mix::of(workload).map(|mix| etcd::measure(mix, load, environment)).transpose()
    } else {
        (workload != "idle").then(|| floor::measure(load, reported)).transpose()
    }
}

fn measure_workload(
    ensemble: &Ensemble,
    load: LoadOptions,
    reported: &str,
    cpu_operation: &str,
) -> Result<Measured> {
    let before = ensemble::log_syncs(ensemble)?;
    let outcome =
        load::run(load, &ensemble::client_addresses(ensemble), &ensemble::member_processes(ensemble))?;
    let syncs = ensemble::log_syncs(ensemble)?.since(before);
    let (cpu, stats) = (total_cpu_s(&outcome.members), outcome.operation(reported)?);
    let mut figures = BTreeMap::from([
        (Figure::Cpus, cpu / load.seconds.as_secs_f64()),
        (Figure::LoadCpus, outcome.load_cpus),
        (Figure::Resident, largest_memory(&outcome.members)),
    ]);
    if stats.answers > 0 {
        figures.extend(stats.figures());
        let operations = outcome.operation(cpu_operation)?.answers;
        figures.insert(Figure::CpuPerMillion, cpu / operations.max(1) as f64 * 1e6);
    }
    Ok(Measured {
        figures,
        members: outcome.members,
        syncs: syncs.count,
        sync_mean_ms: syncs.mean_ms(),
        raw: outcome.raw,
    })
}
