//! Overloads slow members with a random [mixed workload](checkers::mixed_workload).
//!
//! Half of the seeds also inject a fault.

use std::sync::Arc;
use std::time::Duration;

use checkers::mixed_workload::{self, Dialing, Network, WorkloadSettings, WorkloadStream};
use consensus::simulation::{
    Configuration, Controls, SimContext, SimResult, SimRng, run_directed, run_seed, run_seeds,
};
use tokio::time::sleep;

use crate::cpu::CpuCosts;
use crate::members::{Members, Stores};
use crate::workload::SessionWorkload;

/// Number of seeds in each test run.
const SEEDS: u64 = 16;

const TIMEOUT: Duration = Duration::from_secs(6);

/// Five large values exhaust the pool for replies.
const POOL_BYTES: usize = 240 << 10;
const VALUE_BYTES: usize = 50_000;

/// The search for the injected bug begins with this seed, which is known to find it.
const REVEALING_SEED: u64 = 12;

/// Heavy and slow clients overload one member. No healthy client may lose its session or an event.
#[test]
fn overload_costs_no_healthy_client_its_session_or_an_event() {
    let target = "simulate-sessions SIMULATION=overload_costs";
    run_seeds(SEEDS / 4, &|seed| run_seed(seed, target, |verbose| run(seed, false, verbose)));
}

/// Tests the simulation itself: it must detect a connection whose writes starve its reads.
#[test]
fn connection_that_writes_instead_of_reading_is_found() {
    let is_found =
        |seed| run(seed, true, false).violation.is_some_and(|text| text.contains("has lost its session"));
    let mut seeds = [REVEALING_SEED].into_iter().chain(0..SEEDS).inspect(|seed| println!("seed {seed}"));
    assert!(seeds.any(is_found));
}

#[test]
fn same_seed_gives_the_same_workload() {
    assert_eq!(run(1, false, false).trace_hash, run(1, false, false).trace_hash);
}

fn run(seed: u64, write_starves_read: bool, verbose: bool) -> SimResult {
    let rng = SimRng::new(seed);
    let costs = CpuCosts {
        pass: Duration::from_micros(rng.in_range(200..2_000)),
        sent_byte: Duration::from_nanos(rng.in_range(0..5_000)),
        write_starves_read,
    };
    let members = Members::new(Stores::PoolsOf(POOL_BYTES), costs);
    let workload = Arc::new(SessionWorkload::with_members(members, false, false));

    run_directed(seed, None, verbose, Configuration::Usual, workload.clone(), &|sim, controls| {
        Box::pin(simulate(sim, controls, workload.members.clone()))
    })
}

async fn simulate(sim: SimContext, controls: Controls, members: Arc<Members>) {
    let rng = sim.rng();
    let draw = |range| rng.in_range(range) as usize;
    controls.set_fsync_time(rng.choose(&[1, 1, 20]));

    let overloaded = rng.in_range(1..sim.size() + 1);
    let has_faults = rng.chance(500);
    let settings = WorkloadSettings {
        members: sim.size() as usize,
        overloaded_member: overloaded as usize - 1,
        clients: draw(12..32),
        heavy_clients: draw(0..12),
        timeout: TIMEOUT,
        value_bytes: VALUE_BYTES,
        watches: draw(50..300),
        changes: draw(500..1_700),
        slow_bytes_per_second: 40_000..100_000,
        has_faults,
    };

    let faults = async {
        if has_faults {
            inject_fault(&controls, &rng, overloaded).await;
        }
    };
    let report =
        mixed_workload::run(rng.next_u64(), settings, Box::new(Streams(members.clone())), faults).await;

    sim.record(
        "mixed workloads",
        &[report.events as u64, report.disconnects as u64, report.ended_sessions as u64],
    );

    // Some seeds retain so few entries that a follower needs a snapshot without any fault. The
    // connections that this closes are no violation.
    let disconnects =
        report.violations.iter().filter(|text| text.contains("has lost its connection")).count();
    if report.violations.len() > disconnects.min(members.snapshot_closes()) {
        sim.report_violation(&report.violations.join("\n"));
    }
}

/// Makes the overloaded member or the leader fail, possibly for longer than a session timeout.
async fn inject_fault(controls: &Controls, rng: &SimRng, overloaded: u64) {
    sleep(rng.millis(0..2_000)).await;
    let victim = controls.leader().filter(|_| rng.chance(300)).unwrap_or(overloaded);
    match rng.in_range(0..4) {
        0 => controls.crash(victim),
        1 => controls.set_paused(victim, true),
        _ => controls.isolate(&[victim]),
    }

    sleep(rng.millis(500..10_000)).await;
    controls.isolate(&[]);
    controls.set_paused(victim, false);
    controls.start(victim);
}

struct Streams(Arc<Members>);

impl Network for Streams {
    fn dial(&self, member: usize, is_narrow: bool) -> Dialing<'_> {
        let bytes = if is_narrow { 16 << 10 } else { 1 << 20 };
        let stream = self.0.dial_with_buffer(member as u64 + 1, bytes);
        Box::pin(async { Some(Box::new(stream?) as Box<dyn WorkloadStream>) })
    }
}
