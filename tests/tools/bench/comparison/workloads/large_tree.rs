//! Measures the memory of many znodes, and how long a member takes to restart with them.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use bench::{Benchmark, Servers};
use harness::{Ensemble, accepts_sessions, wait};

use crate::counters::Counters;
use crate::ensemble;
use crate::figure::{Figure, Unit};
use crate::scale::Scale;

/// Time without load before the memory is measured.
const SETTLE_TIME: Duration = Duration::from_secs(10);

/// Interval of the checks whether a restarted member serves.
const CHECK_INTERVAL: Duration = Duration::from_millis(2);

/// Creates the znodes, measures the memory of the members, and restarts a follower.
pub(crate) fn measure(ensemble: &mut Ensemble, servers: &Servers, scale: Scale) -> Result<Vec<Figure>> {
    let options = scale.options("read -c 1 --znodes 1460000");
    Benchmark::prepare(&options, servers)?;
    scale.sleep(SETTLE_TIME);
    let resident = Counters::read(&ensemble::pids(ensemble))?.resident_bytes;

    let follower = ensemble.follower();
    ensemble.stop(follower);
    let started_at = Instant::now();
    ensemble.start_member(follower);
    while !accepts_sessions(ensemble.address(follower)) {
        ensure!(started_at.elapsed() < wait::TIMEOUT, "member {follower} does not serve after its restart");
        std::thread::sleep(CHECK_INTERVAL);
    }

    Ok(vec![
        Figure::new("memory, largest member", Unit::Bytes, resident),
        Figure::new("memory per znode", Unit::Bytes, resident / f64::from(options.znodes)),
        Figure::time("restart of a member", started_at.elapsed()),
    ])
}
