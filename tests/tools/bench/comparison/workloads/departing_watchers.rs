//! Measures what it costs when many sessions with the same watches close together.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use bench::{Benchmark, ClientGroup, Servers};
use harness::{Ensemble, Op};

use super::probe::Probe;
use crate::counters::Counters;
use crate::ensemble;
use crate::figure::{Figure, Unit};
use crate::scale::Scale;

/// Time after the last session has closed in which the probe still writes.
const AFTERMATH: Duration = Duration::from_millis(500);

/// Pause between the probe's writes, which keeps their share of the CPU time small.
const PROBE_PAUSE: Duration = Duration::from_millis(5);

/// Lets each session watch each znode, and then closes all of them while another client writes.
pub(crate) fn measure(ensemble: &Ensemble, servers: &Servers, scale: Scale) -> Result<Vec<Figure>> {
    let options = scale.options("read -c 5000 --znodes 200");
    let benchmark = Benchmark::prepare(&options, servers)?;
    let mut watchers = ClientGroup::open(servers, options.connections(), options.threads)?;
    let paths = Vec::from_iter((0..options.znodes).map(|number| benchmark.znode(number)));
    set_watches(ensemble, &mut watchers, &Vec::from_iter(paths.iter().map(String::as_str)))?;

    let watches: i64 = ensemble.ids().map(|id| ensemble.metric(id, "watch_count")).sum();
    ensure!(
        watches == i64::from(options.connections() * options.znodes),
        "the members hold {watches} watches"
    );

    let pids = ensemble::pids(ensemble);
    let before = Counters::read_when_idle(&pids)?;
    let probe = Probe::start(&[ensemble.address(ensemble.follower())], 20_000, PROBE_PAUSE);
    probe.wait_for_writes(1);

    let started_at = Instant::now();
    watchers.close().context("close the sessions")?;
    let elapsed = started_at.elapsed();

    scale.sleep(AFTERMATH);
    probe.wait_for_writes(1);
    let pause = probe.stop().longest_pause(started_at, Instant::now());
    let cpu_s = Counters::read_when_idle(&pids)?.cpu_s_since(&before);
    benchmark.clean_up().context("delete the znodes")?;

    Ok(vec![
        Figure::time("time", elapsed),
        Figure::new("CPU time", Unit::Seconds, cpu_s),
        Figure::time("longest pause of another writer", pause),
    ])
}

/// Sets all watches of a session with one request, which is much faster than a read for each.
fn set_watches(ensemble: &Ensemble, watchers: &mut ClientGroup, paths: &[&str]) -> Result<()> {
    let mut client = ensemble.open(ensemble.wait_for_leader());
    let zxid = client.call(&Op::exists("/", false)).zxid;
    client.call(&Op::close_session());

    // The first `sync` waits for the znodes. The second tells the member that the list is complete.
    for request in [Op::sync("/"), Op::set_watches(zxid, [paths, &[], &[]]), Op::sync("/")] {
        watchers.call(&request).context("set the watches")?;
    }
    Ok(())
}
