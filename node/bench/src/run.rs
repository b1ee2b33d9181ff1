//! Runs the command `corral bench`, and reports its results as a table, as JSON and as charts.

use std::path::Path;
use std::time::Instant;

use anyhow::{Context as _, Result};
use serde::Serialize;

use crate::benchmark::{Benchmark, Outcome};
use crate::measurements::{Measurements, SLICE};
use crate::options::{BenchOptions, Workload};
use crate::plot;
use crate::servers::Servers;
use crate::table::{self, Row};

/// The results as JSON.
#[derive(Debug, Serialize)]
struct Results<'a> {
    workload: String,
    mix: String,
    servers: Vec<&'a str>,
    /// Requests in flight on each connection.
    depth: u32,
    /// The requested rate per second, if the load had a fixed rate.
    rate: Option<f64>,
    /// Bytes of data in each znode.
    size: u32,
    znodes: u32,
    /// Time from the start of the program to the start of the measurement. Tools that observe the
    /// members use it to align their data.
    preparing_ms: f64,
    seconds: f64,
    rows: &'a [Row],
    /// Number of replies in each tenth of a second.
    answers_by_slice: &'a [u64],
    slice_ms: u64,
    /// The number of replies with each error code.
    refused: Vec<ErrorCount>,
    unanswered: u64,
    broken_connections: u64,
    /// The number of watch events.
    notifications: u64,
}

#[derive(Debug, Serialize)]
struct ErrorCount {
    code: i32,
    count: u64,
}

/// Runs the measurement and passes the report to `print`, even if its files cannot be written.
///
/// # Errors
/// If the servers cannot be reached, reject the preparation, or the results cannot be written.
pub fn run(options: &BenchOptions, servers: &Servers, print: impl Fn(String)) -> Result<()> {
    let started = Instant::now();
    let mut benchmark = Benchmark::prepare(options, servers)?;
    let outcome = benchmark.measure(|_| {});
    if let Ok(outcome) = &outcome {
        print(format_report(options, outcome));
    }

    // A failed cleanup does not invalidate the results.
    if let Some(root) = benchmark.root() {
        if options.keep {
            print(format!("the znodes are kept below {root}"));
        } else if let Err(error) = benchmark.clean_up() {
            print(format!("cannot delete all znodes below {root}: {error}; delete the rest by hand"));
        }
    }

    let Outcome { measurements, rows } = outcome?;
    if let Some(path) = &options.json {
        let results = results(options, servers, &measurements, &rows, started);
        let text = serde_json::to_string_pretty(&results).context("write the results as JSON")?;
        std::fs::write(path, text).with_context(|| format!("write {}", path.display()))?;
    }
    options.plots.iter().try_for_each(|directory| write_charts(directory, options, &measurements, &rows))
}

fn results<'a>(
    options: &'a BenchOptions,
    servers: &'a Servers,
    measurements: &'a Measurements,
    rows: &'a [Row],
    started: Instant,
) -> Results<'a> {
    Results {
        workload: format!("{:?}", options.workload).to_lowercase(),
        mix: options.mix().to_string(),
        servers: servers.names(),
        depth: options.depth,
        rate: options.rate,
        size: options.size,
        znodes: options.znodes,
        preparing_ms: measurements.start().saturating_duration_since(started).as_secs_f64() * 1e3,
        seconds: options.seconds.as_secs_f64(),
        rows,
        answers_by_slice: measurements.slices(),
        slice_ms: u64::try_from(SLICE.as_millis()).unwrap_or_default(),
        refused: measurements
            .errors_by_code
            .iter()
            .map(|(&code, &count)| ErrorCount { code, count })
            .collect(),
        unanswered: measurements.unanswered,
        broken_connections: measurements.broken_connections,
        notifications: measurements.events,
    }
}

fn write_charts(
    directory: &Path,
    options: &BenchOptions,
    measurements: &Measurements,
    rows: &[Row],
) -> Result<()> {
    std::fs::create_dir_all(directory).with_context(|| format!("create {}", directory.display()))?;
    let drawn = plot::latencies(&directory.join("latency.svg"), measurements)
        .and_then(|()| plot::throughput(&directory.join("throughput.svg"), measurements))
        .and_then(|()| match options.workload {
            Workload::Ladder => plot::ladder(&directory.join("ladder.svg"), rows),
            _ => Ok(()),
        });
    drawn.map_err(|error| anyhow::anyhow!("write charts to {}: {error}", directory.display()))
}

fn format_report(options: &BenchOptions, outcome: &Outcome) -> String {
    let mut lines = vec![table::table(&outcome.rows)];
    if options.workload == Workload::Idle {
        lines.push(format!("{} idle sessions", options.connections()));
    }
    lines.extend(outcome.errors());
    lines.join("\n")
}
