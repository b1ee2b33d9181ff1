//! Measures a client that writes one value at a time, with near and distant members.
//!
//! It also counts *stale reads*: reads without `sync` that miss the write which another member has
//! answered just before.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::Result;
use harness::{Connection, Ensemble, Op};

use crate::ensemble;
use crate::measure::Scale;
use crate::results::Measured;
use crate::scenarios::Figure;

const VALUE: [u8; 100] = [7; 100];

/// Measures with this round-trip time between the members. Unless it is zero, they must be
/// connected through relays.
pub(crate) fn measure(ensemble: &Ensemble, round_trip: Duration, scale: Scale) -> Result<Measured> {
    let before = ensemble::log_syncs(ensemble)?;
    let mut leader = ensemble.open(ensemble.wait_for_leader());
    let mut follower = ensemble.open(ensemble.follower());

    // Distant members would make too few writes to warm a JVM up.
    repeat(scale.warmup, || is_stale(&mut leader, &mut follower) | is_stale(&mut follower, &mut leader));

    let set_round_trips = |time| {
        if !round_trip.is_zero() {
            for (one, other) in [(1, 2), (1, 3), (2, 3)] {
                ensemble.set_round_trip(one, other, time);
            }
        }
    };
    let time = scale.seconds / 4;
    set_round_trips(round_trip);
    let figures = BTreeMap::from([
        (Figure::FollowerWriteUs, write_time_us(&mut follower, time)),
        (Figure::LeaderWriteUs, write_time_us(&mut leader, time)),
        (Figure::StaleAtFollower, stale_share(&mut leader, &mut follower, time)),
        (Figure::StaleAtLeader, stale_share(&mut follower, &mut leader, time)),
    ]);
    set_round_trips(Duration::ZERO);

    for mut client in [leader, follower] {
        client.call(&Op::close_session());
    }
    Ok(Measured::of(figures, ensemble::log_syncs(ensemble)?.since(before)))
}

/// Returns the mean time of a write, in microseconds.
fn write_time_us(client: &mut Connection, time: Duration) -> f64 {
    let started_at = Instant::now();
    let writes = repeat(time, || write(client)).len();
    started_at.elapsed().as_secs_f64() * 1e6 / writes as f64
}

/// Returns the fraction of the reads that are stale.
fn stale_share(writer: &mut Connection, reader: &mut Connection, time: Duration) -> f64 {
    let reads = repeat(time, || is_stale(writer, reader));
    reads.iter().filter(|is_stale| **is_stale).count() as f64 / reads.len() as f64
}

/// Writes, and returns whether the next read has a lower zxid than that write.
fn is_stale(writer: &mut Connection, reader: &mut Connection) -> bool {
    write(writer) > reader.call(&Op::exists("/", false)).zxid
}

/// Returns the zxid of the write.
fn write(client: &mut Connection) -> i64 {
    let reply = client.call(&Op::set_data("/", &VALUE, -1));
    assert_eq!(reply.err, 0, "a write has failed");
    reply.zxid
}

/// Repeats a step for this time, at least once, and returns its results.
fn repeat<T>(time: Duration, mut step: impl FnMut() -> T) -> Vec<T> {
    let started_at = Instant::now();
    let mut results = vec![step()];
    while started_at.elapsed() < time {
        results.push(step());
    }
    results
}
