//! Measures the turns of the scenarios.
//!
//! A turn is one measurement with one server, or *side*. Corral and ZooKeeper run as ensembles of
//! the test harness. etcd and the [floor], a mock ensemble, start their own members and run only
//! some scenarios.

use std::collections::BTreeMap;
use std::path::PathBuf;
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
use crate::workloads::{
    large_tree, leader_kills, many_sessions, many_watches, member_join, single_writes, slow_disk,
    stale_reads, tls,
};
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

    /// Shortens the warm-up to a quarter.
    pub(crate) fn with_short_warmup(self) -> Self {
        Self { warmup: self.warmup / 4, ..self }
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

/// What the members of a scenario need. Scenarios with the same layout can use the same members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Layout {
    voters: usize,
    observers: usize,
    has_secure_port: bool,
    uses_relays: bool,
    has_disk_faults: bool,
    /// Additional time of each fsync.
    delay: Duration,
}

/// ZooKeeper's members between their turns.
struct WarmEnsemble {
    ensemble: Ensemble,
    layout: Layout,
    /// The scenario whose code the JVMs have compiled last.
    scenario: &'static str,
}

/// What the turns of all scenarios share.
pub(crate) struct Shared {
    scale: Scale,
    other_build: Option<PathBuf>,
    certificates: Certificates,
    warm_zookeeper: Option<WarmEnsemble>,
}

impl Shared {
    /// Starts no member yet.
    pub(crate) fn new(scale: Scale, other_build: Option<PathBuf>) -> Self {
        Self { scale, other_build, certificates: Certificates::new(), warm_zookeeper: None }
    }
}

/// The turns of one scenario with one delay of the disks.
pub(crate) struct Series<'a> {
    scenario: &'a Scenario,
    delay: Duration,
    shared: &'a mut Shared,
}

impl<'a> Series<'a> {
    /// Creates a series in which no turn has run yet. Stops ZooKeeper's members, unless the
    /// scenario can use them.
    pub(crate) fn new(scenario: &'a Scenario, delay: Duration, shared: &'a mut Shared) -> Self {
        let series = Self { scenario, delay, shared };
        let layout = series.layout();
        series.shared.warm_zookeeper.take_if(|warm| warm.layout != layout || !scenario.measures_speed());
        series
    }

    /// Measures one turn. Returns `None` if the scenario does not apply to this server.
    pub(crate) fn measure(&mut self, side: Side, environment: &mut Environment) -> Result<Option<Measured>> {
        let scale = self.shared.scale.for_side(side);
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
            (Workload::MemberJoin { .. } | Workload::SlowDisk { .. }, Side::ZooKeeper | Side::OtherBuild) => {
                return Ok(None);
            }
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
        if self.shared.scale.small { self.scenario.workload.small() } else { self.scenario.workload }
    }

    fn layout(&self) -> Layout {
        let plain = Layout {
            voters: 3,
            observers: 0,
            has_secure_port: false,
            uses_relays: false,
            has_disk_faults: false,
            delay: self.delay,
        };
        match self.workload() {
            Workload::ManySessions { .. } => Layout { voters: many_sessions::MEMBERS, ..plain },
            Workload::FanoutWithObservers { observers, .. } => Layout { observers, ..plain },
            Workload::Tls(_) => Layout { has_secure_port: true, ..plain },
            Workload::SingleWrites { round_trip_ms: 1.. } => Layout { uses_relays: true, ..plain },
            Workload::StaleReads { round_trip_ms } => {
                Layout { observers: 1, uses_relays: round_trip_ms > 0, has_disk_faults: true, ..plain }
            }
            _ => plain,
        }
    }

    /// Measures ZooKeeper with the same load as Corral, after a warm-up that all turns share.
    fn measure_warm(&mut self, environment: &mut Environment) -> Result<Measured> {
        let scale = self.shared.scale;
        let scenario = self.scenario.id;
        let (mut ensemble, warmup) = match self.shared.warm_zookeeper.take() {
            Some(warm) if warm.scenario == scenario => (warm.ensemble, None),
            // Most of the code is compiled already.
            Some(warm) => (warm.ensemble, Some(scale.with_short_warmup())),
            None => (self.start(Side::ZooKeeper, environment)?, Some(scale)),
        };
        if let Some(warmup) = warmup {
            self.run_load(&mut ensemble, warmup)?;
            Counters::read_when_idle(&ensemble)?;
        }

        let measured = self.run_load(&mut ensemble, scale.for_side(Side::Corral))?;

        // A snapshot or a garbage collection must not spill into the turn of the next server.
        Counters::read_when_idle(&ensemble)?;
        self.shared.warm_zookeeper = Some(WarmEnsemble { ensemble, layout: self.layout(), scenario });
        Ok(measured)
    }

    fn start(&self, side: Side, environment: &mut Environment) -> Result<Ensemble> {
        let server = if side == Side::ZooKeeper { ServerKind::Apache39 } else { ServerKind::Corral };
        let Layout { voters, observers, has_secure_port, uses_relays, has_disk_faults, delay } =
            self.layout();
        let certificates = &self.shared.certificates;

        let mut options = ensemble::ensemble_options(server, voters + observers, delay);
        options.observers = observers;
        options.uses_relays = uses_relays;
        options.has_disk_faults |= has_disk_faults;
        if side != Side::ZooKeeper && matches!(self.workload(), Workload::LinearizableReads { .. }) {
            options = options.with_config_line("corral.linearizableReads=true");
        }
        if has_secure_port {
            options = tls::with_secure_port(options, certificates);
        }
        if environment.peer_tls {
            let stores = certificates.quorum_lines(&certificates.create_pkcs12("server"));
            options = options.with_config_line(&stores).with_config_line("sslQuorum=true");
        }

        let mut ensemble = Ensemble::prepare(&options);
        if side == Side::OtherBuild {
            for id in ensemble.ids() {
                ensemble.set_binary(id, self.shared.other_build.clone());
            }
        }
        ensemble.start_all();
        ensemble.wait_until_recovered();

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
            Workload::Tls(load) => tls::measure(ensemble, &self.shared.certificates, load, scale),
            Workload::SingleWrites { round_trip_ms } => {
                single_writes::measure(ensemble, Duration::from_millis(round_trip_ms), scale)
            }
            Workload::StaleReads { round_trip_ms } => {
                stale_reads::measure(ensemble, Duration::from_millis(round_trip_ms), scale)
            }
            Workload::LinearizableReads { connections, depth } => {
                measure_workload(ensemble, scale.load("read", connections, depth), "get", "get")
            }
            Workload::LeaderKills { kills } => leader_kills::measure(ensemble, kills, scale),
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
