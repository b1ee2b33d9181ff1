//! Measures how long writers pause when the leader is killed.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use failover::{Fault, fail_leader, percentile, start_background};
use harness::Ensemble;
use harness::load_check::check_load;

use crate::ensemble;
use crate::measure::Scale;
use crate::results::Measured;
use crate::scenarios::Figure;

/// Kills the leader several times under load, and checks that no acknowledged write is lost.
pub(crate) fn measure(ensemble: &mut Ensemble, kills: usize, scale: Scale) -> Result<Measured> {
    // Each kill replaces a JVM by a cold one, so the whole warm-up would be wasted.
    let background = start_background(ensemble, scale.znodes() as usize);
    std::thread::sleep(scale.with_short_warmup().warmup);

    let failovers: Vec<_> = (0..kills).map(|_| fail_leader(ensemble, &background, Fault::Kill)).collect();
    check_load(&ensemble.addresses(), &background.pause());

    let other_gaps: Vec<_> = failovers.iter().flat_map(|failover| failover.other_gaps.clone()).collect();
    let leader_gaps: Vec<_> = failovers.iter().map(|failover| failover.leader_gap).collect();
    let disconnects: u32 = failovers.iter().map(|failover| failover.broken_connections).sum();
    let millis = |gap: Duration| gap.as_secs_f64() * 1e3;

    let figures = BTreeMap::from([
        (Figure::PauseMs, millis(percentile(&other_gaps, 50))),
        (Figure::LongestPauseMs, millis(percentile(&other_gaps, 100))),
        (Figure::LeaderClientPauseMs, millis(percentile(&leader_gaps, 50))),
        (Figure::Disconnects, f64::from(disconnects)),
    ]);
    Ok(Measured::of(figures, ensemble::log_syncs(ensemble)?))
}
