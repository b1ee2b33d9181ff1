//! Measures a client that writes one value at a time, with near and distant members.
//!
//! `write-latency [OTHER_BINARY]` prints the time of a write at the leader and at a follower,
//! with Corral and ZooKeeper, and how often a follower's read misses a write that the leader has
//! just answered. The argument adds another build of Corral. The servers take turns.
#![allow(clippy::print_stdout, reason = "a program that prints what it measured")]

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use harness::{Connection, Ensemble, EnsembleOptions, Op, ServerKind};

const TURNS: usize = 5;
const MEASUREMENT: Duration = Duration::from_secs(1);
const JVM_WARM_UP: Duration = Duration::from_secs(60);
const VALUE: [u8; 100] = [7; 100];

/// The round-trip times that relays add between the members, in milliseconds.
const DISTANCES: [u64; 2] = [2, 40];

/// One of the compared servers.
struct Side {
    name: &'static str,
    ensemble: Ensemble,
}

/// The figures of one turn. Times are in milliseconds.
#[derive(Clone, Copy)]
struct Sample {
    at_leader: f64,
    at_follower: f64,
    /// The share of the reads at a follower that miss the write before them.
    stale_reads: f64,
}

fn main() {
    println!(
        "| round trip | server | at the leader, ms | at a follower, ms | per second | Corral's rate is \
         | stale reads |"
    );
    println!("|---|---|---:|---:|---:|---:|---:|");
    compare(&start_sides(false), "loopback");

    let sides = start_sides(true);
    for millis in DISTANCES {
        for side in &sides {
            for (one, other) in [(1, 2), (1, 3), (2, 3)] {
                side.ensemble.set_round_trip(one, other, Duration::from_millis(millis));
            }
        }
        compare(&sides, &format!("{millis} ms"));
    }
}

/// Starts Corral, a warm ZooKeeper, and the other build if there is one.
fn start_sides(uses_relays: bool) -> Vec<Side> {
    let mut sides = vec![
        Side::start("Corral", ServerKind::Corral, None, uses_relays),
        Side::start("ZooKeeper", ServerKind::Apache39, None, uses_relays),
    ];
    let other_binary = std::env::args_os().nth(1).map(PathBuf::from);
    sides.extend(
        other_binary.map(|binary| Side::start("other build", ServerKind::Corral, Some(&binary), uses_relays)),
    );

    let started_at = Instant::now();
    while started_at.elapsed() < JVM_WARM_UP {
        sides[1].measure();
    }
    sides
}

/// Prints medians. A ratio is the median of the turns' ratios.
fn compare(sides: &[Side], distance: &str) {
    let turns: Vec<Vec<Sample>> = (0..TURNS).map(|_| sides.iter().map(Side::measure).collect()).collect();

    for (index, side) in sides.iter().enumerate() {
        let median = |figure: &dyn Fn(Sample, Sample) -> f64| {
            let mut values = Vec::from_iter(turns.iter().map(|turn| figure(turn[index], turn[0])));
            values.sort_by(f64::total_cmp);
            values[TURNS / 2]
        };

        println!(
            "| {distance} | {} | {:.3} | {:.3} | {:.0} | {:.2} | {:.1} % |",
            side.name,
            median(&|own, _| own.at_leader),
            median(&|own, _| own.at_follower),
            median(&|own, _| own.rate()),
            median(&|own, corral| corral.rate() / own.rate()),
            median(&|own, _| 100.0 * own.stale_reads),
        );
    }
}

impl Sample {
    /// The writes per second of one client, averaged over the three members.
    fn rate(self) -> f64 {
        1_000.0 * (1.0 / self.at_leader + 2.0 / self.at_follower) / 3.0
    }
}

impl Side {
    fn start(name: &'static str, server: ServerKind, binary: Option<&Path>, uses_relays: bool) -> Self {
        let options = EnsembleOptions { tick_ms: 2_000, server, uses_relays, ..EnsembleOptions::members(3) };
        let mut ensemble = Ensemble::prepare(&options.on_disk().with_jvm_flag("-Xmx2g"));
        for id in ensemble.ids() {
            ensemble.set_binary(id, binary.map(Path::to_owned));
        }

        ensemble.start_all();
        Self { name, ensemble }
    }

    fn measure(&self) -> Sample {
        let mut leader = self.ensemble.open(self.ensemble.wait_for_leader());
        let mut follower = self.ensemble.open(self.ensemble.follower());

        let (at_leader, _) = repeat(|| write(&mut leader) > 0);
        let (at_follower, _) = repeat(|| write(&mut follower) > 0);
        // A read is stale if its zxid is below that of the write before it.
        let (_, stale_reads) = repeat(|| write(&mut leader) > follower.call(&Op::exists("/", false)).zxid);

        for mut client in [leader, follower] {
            client.call(&Op::close_session());
        }
        Sample { at_leader, at_follower, stale_reads }
    }
}

/// Returns the zxid of the write.
fn write(client: &mut Connection) -> i64 {
    let reply = client.call(&Op::set_data("/", &VALUE, -1));
    assert_eq!(reply.err, 0, "a write has failed");
    reply.zxid
}

/// Repeats a step. Returns its mean time in milliseconds, and the fraction of steps that returned
/// true.
fn repeat(mut step: impl FnMut() -> bool) -> (f64, f64) {
    let started_at = Instant::now();
    let mut steps = 0.0;
    let mut true_steps = 0.0;

    while started_at.elapsed() < MEASUREMENT {
        true_steps += f64::from(step());
        steps += 1.0;
    }
    (1_000.0 * started_at.elapsed().as_secs_f64() / steps, true_steps / steps)
}
