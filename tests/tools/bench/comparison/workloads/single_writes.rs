//! Times single writes and `sync` requests, with near and distant members.

use std::time::{Duration, Instant};

use harness::{Connection, Ensemble, Op};

use crate::ensemble;
use crate::figure::Figure;
use crate::scale::Scale;

const VALUE: [u8; 100] = [7; 100];

/// Measures with this round-trip time between the members. Unless it is zero, they must be
/// connected through relays.
pub(crate) fn measure(ensemble: &Ensemble, round_trip: Duration, scale: Scale) -> Vec<Figure> {
    let mut leader = ensemble.open(ensemble.wait_for_leader());
    let mut follower = ensemble.open(ensemble.follower());

    // Distant members would make too few writes to warm a JVM up.
    let requests = [Op::set_data("/", &VALUE, -1), Op::sync("/")];
    for op in &requests {
        mean_time(&mut leader, op, scale.warmup / 4);
        mean_time(&mut follower, op, scale.warmup / 4);
    }

    let [write, sync] = &requests;
    let time = scale.seconds / 4;
    ensemble::set_distance(ensemble, round_trip);
    let figures = vec![
        Figure::time("write at a follower", mean_time(&mut follower, write, time)),
        Figure::time("write at the leader", mean_time(&mut leader, write, time)),
        Figure::time("`sync` at a follower", mean_time(&mut follower, sync, time)),
        Figure::time("`sync` at the leader", mean_time(&mut leader, sync, time)),
    ];
    ensemble::set_distance(ensemble, Duration::ZERO);

    for mut client in [leader, follower] {
        client.call(&Op::close_session());
    }
    figures
}

/// Repeats a request for this time, at least once. Returns its mean time.
fn mean_time(client: &mut Connection, op: &Op, time: Duration) -> Duration {
    let started_at = Instant::now();
    let mut count = 0;
    while count == 0 || started_at.elapsed() < time {
        assert_eq!(client.call(op).err, 0, "a request has failed");
        count += 1;
    }
    started_at.elapsed() / count
}
