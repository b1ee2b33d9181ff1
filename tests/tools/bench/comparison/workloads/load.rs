//! Runs a workload of `corral bench`, and measures what it costs the members.

use std::sync::mpsc;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use bench::{BenchOptions, Benchmark, Outcome, Servers, Workload};

use crate::conntrack;
use crate::counters::Counters;
use crate::figure::{Figure, Unit};
use crate::scale::Scale;

/// Returns the load with values of 1 MB. It is short, because ZooKeeper keeps its whole log.
pub(crate) fn large_values(scale: Scale) -> BenchOptions {
    let seconds = scale.seconds.min(Duration::from_secs(2));
    Scale { seconds, warmup: seconds / 4, ..scale }.options("write -c 1 -d 4 --size 1000000 --znodes 100")
}

/// Measures a load. The costs are those of the processes `pids`, if there are any.
pub(crate) fn measure(servers: &Servers, pids: &[u32], options: &BenchOptions) -> Result<Vec<Figure>> {
    if options.workload == Workload::Sessions {
        conntrack::wait_for_room();
    }
    let mut benchmark = Benchmark::prepare(options, servers)?;
    Counters::read_when_idle(pids)?;

    let (outcome, [before, after]) = run_with_counters(&mut benchmark, pids, options.seconds)?;
    benchmark.clean_up().context("delete the znodes")?;

    // Errors and closed connections may be fast, so such results would not be comparable.
    let errors = outcome.errors();
    ensure!(errors.is_empty(), "{}", errors.join("; "));

    let seconds = options.seconds.as_secs_f64();
    let cpu_s = after.cpu_s_since(&before);
    let (reported, counted, operation) = match options.workload {
        Workload::Idle => {
            return Ok(vec![
                Figure::new("busy cores", Unit::Cores, cpu_s / seconds),
                Figure::new("memory, largest member", Unit::Bytes, after.resident_bytes),
            ]);
        }
        Workload::Fanout => (outcome.of_kind("last told"), outcome.of_kind("told"), "event"),
        Workload::Sessions => (outcome.of_kind("open"), outcome.of_kind("open"), "session"),
        // The last row is that of all requests.
        _ => (outcome.rows.last(), outcome.rows.last(), "request"),
    };
    let (reported, counted) = reported.zip(counted).context("no reply has arrived")?;

    let mut figures = vec![
        Figure::new("per second", Unit::Count, reported.rate),
        Figure::new("p50", Unit::Seconds, reported.p50_us / 1e6),
        Figure::new("p99", Unit::Seconds, reported.p99_us / 1e6),
    ];
    if !pids.is_empty() {
        let operations = (counted.rate * seconds).max(1.0);
        let written = after.written_bytes - before.written_bytes;
        figures.push(Figure::new(format!("CPU time per {operation}"), Unit::Seconds, cpu_s / operations));
        figures.push(Figure::new(format!("disk writes per {operation}"), Unit::Bytes, written / operations));
    }
    Ok(figures)
}

/// Runs the load, and reads the counters when its warm-up ends and when its measurement ends.
fn run_with_counters(
    benchmark: &mut Benchmark,
    pids: &[u32],
    seconds: Duration,
) -> Result<(Outcome, [Counters; 2])> {
    let (sender, start) = mpsc::channel::<Instant>();
    let read_at = |time: Instant| {
        sleep(time.saturating_duration_since(Instant::now()));
        Counters::read(pids)
    };

    std::thread::scope(|scope| {
        let reader = scope.spawn(move || {
            let start = start.recv()?;
            anyhow::Ok([read_at(start)?, read_at(start + seconds)?])
        });
        let outcome = benchmark.measure(move |start| sender.send(start).expect("the reader waits"))?;
        Ok((outcome, reader.join().expect("the reader does not panic")?))
    })
}
