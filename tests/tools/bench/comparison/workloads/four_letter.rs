//! Measures what a four-letter word costs the leader.

use std::time::Instant;

use anyhow::{Context as _, Result};
use harness::Ensemble;

use crate::counters::Counters;
use crate::figure::{Figure, Unit};
use crate::scale::Scale;

/// Sends the word many times, each on a new connection.
pub(crate) fn measure(ensemble: &Ensemble, word: &str, scale: Scale) -> Result<Vec<Figure>> {
    let count = if scale.is_small { 20 } else { 3_000 };
    let leader = ensemble.wait_for_leader();
    let pids = [ensemble.pid(leader).context("the leader has ended")?];

    let before = Counters::read_when_idle(&pids)?;
    let started_at = Instant::now();
    for _ in 0..count {
        ensemble.four_letter(leader, word)?;
    }
    let elapsed = started_at.elapsed();
    let cpu_s = Counters::read(&pids)?.cpu_s_since(&before);

    Ok(vec![
        Figure::time("time per request", elapsed / count),
        Figure::new("CPU time per request", Unit::Seconds, cpu_s / f64::from(count)),
    ])
}
