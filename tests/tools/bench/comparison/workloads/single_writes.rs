//! Measures a client that sends one write or `sync` at a time, with near and distant members.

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
    let requests = [Op::set_data("/", &VALUE, -1), Op::sync("/")];
    for op in &requests {
        mean_time_us(&mut leader, op, scale.warmup / 4);
        mean_time_us(&mut follower, op, scale.warmup / 4);
    }

    let [write, sync] = &requests;
    let time = scale.seconds / 4;
    ensemble::set_distance(ensemble, round_trip);
    let figures = BTreeMap::from([
        (Figure::FollowerWriteUs, mean_time_us(&mut follower, write, time)),
        (Figure::LeaderWriteUs, mean_time_us(&mut leader, write, time)),
        (Figure::FollowerSyncUs, mean_time_us(&mut follower, sync, time)),
        (Figure::LeaderSyncUs, mean_time_us(&mut leader, sync, time)),
    ]);
    ensemble::set_distance(ensemble, Duration::ZERO);

    for mut client in [leader, follower] {
        client.call(&Op::close_session());
    }
    Ok(Measured::of(figures, ensemble::log_syncs(ensemble)?.since(before)))
}

/// Repeats a request for this time, at least once. Returns its mean time in microseconds.
fn mean_time_us(client: &mut Connection, op: &Op, time: Duration) -> f64 {
    let started_at = Instant::now();
    let mut count = 0_u32;
    while count == 0 || started_at.elapsed() < time {
        assert_eq!(client.call(op).err, 0, "a request has failed");
        count += 1;
    }
    started_at.elapsed().as_secs_f64() * 1e6 / f64::from(count)
}
