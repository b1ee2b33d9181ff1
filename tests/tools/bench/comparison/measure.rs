//! Measures the turns of one scenario.
//!
//! A turn is one measurement with one server, or *side*. Corral and ZooKeeper run as ensembles of
//! the test harness. etcd and the [floor], a mock ensemble, start their own members and run only
//! some scenarios.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use harness::certificates::Certificates;
use harness::{Ensemble, ServerKind};

use crate::counters::Counters;
use crate::environment::Environment;
use crate::load::{self, LoadOptions};
use crate::resource_usage::{largest_memory, total_cpu_s};
use crate::results::{Measured, Side};
use crate::scenarios::{Figure, Scenario, Workload};
use crate::workloads::{large_tree, many_sessions, many_watches, member_join, slow_disk};
use crate::{conntrack, ensemble, etcd, floor};

/// Longest warm-up of the servers that compile no code while they run.
const NATIVE_WARMUP_MAX: Duration = Duration::from_secs(3);

/// Duration and size of the measurements.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Scale {
    /// Duration of a measurement.
    pub(crate) seconds: Duration,
    pub(crate) warmup: Duration,
    /// Whether all sizes are reduced, for tests.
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

/// The turns of one scenario with one delay of the disks.
pub(crate) struct Series<'a> {
    scenario: &'a Scenario,
    delay: Duration,
    scale: Scale,
    /// ZooKeeper's members between their turns, if the scenario measures speed.
    warm_zookeeper: Option<Ensemble>,
    certificates: Option<Certificates>,
}

impl<'a> Series<'a> {
    /// Creates a series in which no turn has run yet.
    pub(crate) fn new(scenario: &'a Scenario, delay: Duration, scale: Scale, peer_tls: bool) -> Self {
        Self { scenario, delay, scale, warm_zookeeper: None, certificates: peer_tls.then(Certificates::new) }
    }

    /// Measures one turn. Returns `None` if the scenario does not apply to this server.
    pub(crate) fn measure(&mut self, side: Side, environment: &mut Environment) -> Result<Option<Measured>> {
        let scale = self.scale.for_side(side);
        if !scale.small && matches!(self.workload(), Workload::Bench { workload: "sessions", .. }) {
            conntrack::wait_for_room();
        }

        if matches!(side, Side::Etcd | Side::Floor) {
            // The delay comes from a preloaded library, which etcd does not load.
            if !self.delay.is_zero() || environment.peer_tls {
                return Ok(None);
            }
            return measure_reference(self.workload(), side, scale, environment);
        }

        let measured = match (self.workload(), side) {
            (Workload::MemberJoin { .. } | Workload::SlowDisk { .. }, Side::ZooKeeper) => return Ok(None),
            (Workload::MemberJoin { connections, depth, znodes }, _) => {
                member_join::measure(connections, depth, znodes, scale)?
            }
            (Workload::SlowDisk { connections, depth, delay_ms }, _) => {
                slow_disk::measure(connections, depth, delay_ms, scale)?
            }
            (_, Side::ZooKeeper) if self.scenario.measures_speed() => self.measure_warm(environment)?,
            _ => self.run_load(&mut self.start(side, environment)?, scale)?,
        };

        self.check_syncs(&measured, side)?;
        Ok(Some(measured))
    }

    fn workload(&self) -> Workload {
        if self.scale.small { self.scenario.workload.small() } else { self.scenario.workload }
    }

    /// Measures ZooKeeper after one long warm-up for all turns, with the same load as Corral.
    fn measure_warm(&mut self, environment: &mut Environment) -> Result<Measured> {
        let mut ensemble = match self.warm_zookeeper.take() {
            Some(ensemble) => ensemble,
            None => {
                let mut ensemble = self.start(Side::ZooKeeper, environment)?;
                self.run_load(&mut ensemble, self.scale)?;
                Counters::read_when_idle(&ensemble)?;
                ensemble
            }
        };

        let measured = self.run_load(&mut ensemble, self.scale.for_side(Side::Corral))?;

        // A snapshot or a garbage collection must not spill into the turn of the next server.
        Counters::read_when_idle(&ensemble)?;
        self.warm_zookeeper = Some(ensemble);
        Ok(measured)
    }

    fn start(&self, side: Side, environment: &mut Environment) -> Result<Ensemble> {
        let server = if side == Side::ZooKeeper { ServerKind::Apache39 } else { ServerKind::Corral };
        let (voters, observers) = match self.workload() {
            Workload::ManySessions { .. } => (many_sessions::MEMBERS, 0),
            Workload::FanoutWithObservers { observers, .. } => (3, observers),
            _ => (3, 0),
        };

        let mut options = ensemble::ensemble_options(server, voters + observers, self.delay);
        options.observers = observers;
        if let Some(certificates) = &self.certificates {
            let stores = certificates.quorum_lines(&certificates.create_pkcs12("server"));
            options = options.with_config_line(&stores).with_config_line("sslQuorum=true");
        }

        let ensemble = Ensemble::start(&options);
        environment.record_server(side, &ensemble)?;
        Ok(ensemble)
    }

    fn run_load(&self, ensemble: &mut Ensemble, scale: Scale) -> Result<Measured> {
        match self.workload() {
            Workload::Bench { workload, connections, depth, reported, cpu_operation } => {
                measure_workload(ensemble, scale.load(workload, connections, depth), reported, cpu_operation)
            }
            Workload::FanoutWithObservers { connections, .. } => {
                measure_workload(ensemble, scale.load("fanout", connections, 1), "last told", "told")
            }
            Workload::LargeTree { znodes } => large_tree::measure(ensemble, znodes, scale),
            Workload::ManyWatches { sessions, per_session } => {
                many_watches::measure(ensemble, sessions, per_session, scale)
            }
            Workload::ManySessions { sessions } => many_sessions::measure(ensemble, sessions, scale),
            Workload::MemberJoin { .. } | Workload::SlowDisk { .. } => {
                bail!("{} starts members of its own", self.scenario.id)
            }
        }
    }

    /// A server that acknowledges writes before they are on disk cannot be compared.
    fn check_syncs(&self, measured: &Measured, side: Side) -> Result<()> {
        let server = side.name();
        ensure!(!self.scenario.waits_for_syncs || measured.syncs > 0, "{server} synced no write to disk");

        // ZooKeeper reports whole milliseconds.
        let mean = measured.sync_mean_ms.unwrap_or_default();
        let least = self.delay.as_millis() as f64;
        ensure!(mean >= least, "a sync of {server} took {mean} ms, which is less than the delay");
        Ok(())
    }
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

    let cpu = total_cpu_s(&outcome.members);
    let stats = outcome.operation(reported)?;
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
