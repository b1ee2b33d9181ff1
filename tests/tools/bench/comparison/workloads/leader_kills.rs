//! Measures how long writers pause when the leader is killed.

use std::time::{Duration, Instant};

use anyhow::Result;
use bench::{Benchmark, Servers};
use harness::load_check::check_load;
use harness::{Ensemble, Load};

use super::probe::Probe;
use crate::figure::{Figure, Unit};
use crate::scale::Scale;

/// Number of sessions whose writes are checked afterwards.
const BACKGROUND_SESSIONS: usize = 6;

const SESSION_TIMEOUT_MS: i32 = 20_000;

/// What clients have seen of all kills.
#[derive(Default)]
struct Pauses {
    /// One for each kill and each other member.
    at_others: Vec<Duration>,
    /// One for each kill, of the client that has to leave the leader.
    at_leader: Vec<Duration>,
    /// Connections to the other members that broke.
    disconnects: u32,
}

/// Kills the leader several times under load, and checks that no acknowledged write is lost.
pub(crate) fn measure(ensemble: &mut Ensemble, servers: &Servers, scale: Scale) -> Result<Vec<Figure>> {
    Benchmark::prepare(&scale.options("read -c 1 --znodes 10000"), servers)?;
    let background = Load::start(&ensemble.addresses(), BACKGROUND_SESSIONS);
    background.wait_for_progress(100);
    // Each kill replaces a JVM by a cold one, so the whole warm-up would be wasted.
    std::thread::sleep(scale.warmup / 4);

    let mut pauses = Pauses::default();
    for _ in 0..if scale.is_small { 1 } else { 5 } {
        kill_leader(ensemble, &mut pauses);
        background.wait_for_progress(20);
    }
    check_load(&ensemble.addresses(), &background.pause());

    let Pauses { mut at_others, mut at_leader, disconnects } = pauses;
    at_others.sort_unstable();
    at_leader.sort_unstable();
    let median = |sorted: &[Duration]| sorted[(sorted.len() - 1) / 2];
    Ok(vec![
        Figure::time("median pause at the other members", median(&at_others)),
        Figure::time("longest pause at the other members", at_others[at_others.len() - 1]),
        Figure::time("median pause of the leader's client", median(&at_leader)),
        Figure::new("disconnects at the other members", Unit::Count, disconnects.into()),
    ])
}

/// Kills the leader while a client of each member writes, and starts that member again.
fn kill_leader(ensemble: &mut Ensemble, pauses: &mut Pauses) {
    let leader = ensemble.wait_for_leader();
    let others = Vec::from_iter(ensemble.others(leader).into_iter().map(|id| ensemble.address(id)));
    let start_probe = |members: &[_]| Probe::start(members, SESSION_TIMEOUT_MS, Duration::ZERO);
    let probes = Vec::from_iter(others.chunks(1).map(start_probe));
    let leader_probe = start_probe(&[&[ensemble.address(leader)], &others[..]].concat());
    let wait_for_writes = || probes.iter().chain([&leader_probe]).for_each(|probe| probe.wait_for_writes(20));

    wait_for_writes();
    let killed_at = Instant::now();
    ensemble.kill(leader);
    wait_for_writes();
    pauses.at_leader.push(leader_probe.stop().longest_pause(killed_at, Instant::now()));

    // A disconnect counts even if the member's return causes it.
    let restarted_at = Instant::now();
    ensemble.start_member(leader);
    ensemble.wait_until_serving();
    for report in probes.into_iter().map(Probe::stop) {
        pauses.at_others.push(report.longest_pause(killed_at, restarted_at));
        pauses.disconnects += report.connections_lost;
    }
}
