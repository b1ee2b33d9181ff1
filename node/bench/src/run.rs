//! Runs one measurement: creates the znodes, applies the load, reports and cleans up.
//!
//! Most workloads send a mix of requests ([`load`]). The *ladder* repeats such a load with 1, 2, 4
//! and more connections. [`fanout`] measures watch events, and [`sessions`] opens and closes
//! sessions.

use std::net::{SocketAddr, ToSocketAddrs as _};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use indicatif::{ProgressBar, ProgressStyle};
use serde::Serialize;

use crate::client::ClientSettings;
use crate::load::{self, LoadParameters};
use crate::measurements::{Measurements, SLICE};
use crate::options::{BenchOptions, Workload};
use crate::table::{self, Row};
use crate::znodes::{self, Znodes};
use crate::{fanout, plot, sessions};

/// Refresh interval of the progress display.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// The results as JSON.
#[derive(Debug, Serialize)]
struct Results<'a> {
    workload: String,
    mix: String,
    servers: &'a [String],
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

/// The outcome of a workload.
struct Measured {
    measurements: Measurements,
    /// The rows of the result table.
    rows: Vec<Row>,
    /// Paths that the clients have created and not deleted.
    left_paths: Vec<String>,
}

/// Runs the measurement and passes the report to `print`, even if its files cannot be written.
///
/// # Errors
/// If the servers cannot be reached, reject the preparation, or the results cannot be written.
pub fn run(options: &BenchOptions, print: impl Fn(String)) -> Result<()> {
    let started = Instant::now();
    let supports_rate = !matches!(options.workload, Workload::Fanout | Workload::Sessions | Workload::Idle);
    if options.rate.is_some() && !supports_rate {
        bail!("`--rate` needs a workload that consists of requests, not fanout, sessions or idle");
    }

    let servers = resolve(&options.servers)?;
    let settings = ClientSettings {
        znodes: Znodes::new(options.znodes),
        mix: options.mix(),
        data: znodes::data(options.size),
        seed: options.seed,
    };

    let needs_znodes = !matches!(options.workload, Workload::Sessions | Workload::Idle);
    if needs_znodes {
        let bar = bar("create", 0);
        settings
            .znodes
            .create_all(servers[0], options.connections(), options.size, &bar)
            .with_context(|| format!("create the znodes below {}", settings.znodes.root()))?;
        bar.finish_and_clear();
    }

    let measured = measure(options, &servers, &settings);
    if let Ok(Measured { measurements, rows, .. }) = &measured {
        print(format_report(options, measurements, rows));
    }

    if needs_znodes {
        let left_paths = measured.as_ref().map_or(&[][..], |measured| &measured.left_paths[..]);
        clean_up(options, &servers, &settings.znodes, left_paths).into_iter().for_each(print);
    }

    let Measured { measurements, rows, .. } = measured?;
    if let Some(path) = &options.json {
        let results = results(options, &measurements, &rows, started);
        let text = serde_json::to_string_pretty(&results).context("write the results as JSON")?;
        std::fs::write(path, text).with_context(|| format!("write {}", path.display()))?;
    }
    options.plots.iter().try_for_each(|directory| write_charts(directory, options, &measurements, &rows))
}

/// Deletes the znodes, unless `--keep` is set. Returns a message for the user if any remain. A
/// failed cleanup does not invalidate the results.
fn clean_up(
    options: &BenchOptions,
    servers: &[SocketAddr],
    znodes: &Znodes,
    left_paths: &[String],
) -> Option<String> {
    let root = znodes.root();
    if options.keep {
        return Some(format!("the znodes are kept below {root}"));
    }

    let bar = bar("delete", 0);
    let deleted = znodes.delete_all(servers, left_paths, options.connections(), &bar);
    bar.finish_and_clear();
    deleted
        .err()
        .map(|error| format!("cannot delete all znodes below {root}: {error}; delete the rest by hand"))
}

fn measure(options: &BenchOptions, servers: &[SocketAddr], settings: &ClientSettings) -> Result<Measured> {
    let done = AtomicU64::new(0);
    let (measurements, left_paths) = match options.workload {
        Workload::Ladder => return measure_ladder(options, servers, settings, &done),
        Workload::Fanout => {
            let measurements =
                with_progress(options, &done, || fanout::run(servers, options, settings, &done))
                    .context("measure watch events")?;
            (measurements, Vec::new())
        }
        Workload::Sessions => {
            let measurements = with_progress(options, &done, || sessions::run(servers, options, &done))
                .context("open and close sessions")?;
            (measurements, Vec::new())
        }
        _ => {
            let mut parameters = LoadParameters::of(options, options.connections());
            if options.workload == Workload::Idle {
                parameters.depth = 0;
                parameters.rate = None;
            }
            let outcome = with_progress(options, &done, || load::run(servers, parameters, settings, &done))
                .context("run the load")?;
            (outcome.measurements, outcome.left_paths)
        }
    };

    let rows = table::rows(&measurements, options.connections(), options.seconds);
    Ok(Measured { measurements, rows, left_paths })
}

/// Runs the load once for each step of the ladder. The result has the rows and the errors of all
/// steps, and the other measurements of the last one.
fn measure_ladder(
    options: &BenchOptions,
    servers: &[SocketAddr],
    settings: &ClientSettings,
    done: &AtomicU64,
) -> Result<Measured> {
    let mut rows = Vec::new();
    let mut last = None::<Measurements>;
    for clients in ladder_steps(options.connections()) {
        let parameters = LoadParameters::of(options, clients);
        let mut outcome = with_progress(options, done, || load::run(servers, parameters, settings, done))
            .with_context(|| format!("measure with {clients} clients"))?;
        rows.extend(table::rows(&outcome.measurements, clients, options.seconds));

        // The clients of the next step use the same names.
        znodes::delete(servers, outcome.left_paths.into_iter(), &ProgressBar::hidden())
            .with_context(|| format!("delete the znodes of {clients} clients"))?;
        if let Some(before) = &last {
            outcome.measurements.add_errors(before);
        }
        last = Some(outcome.measurements);
    }

    let measurements = last.context("the number of connections is 0")?;
    Ok(Measured { measurements, rows, left_paths: Vec::new() })
}

/// Returns 1, 2, 4 … and finally `max`.
fn ladder_steps(max: u32) -> impl Iterator<Item = u32> {
    let below = std::iter::successors(Some(1_u32), |step| step.checked_mul(2));
    below.take_while(move |step| *step < max).chain([max])
}

/// Shows the progress while `work` runs. `work` counts its replies in `done`.
fn with_progress<T: Send>(options: &BenchOptions, done: &AtomicU64, work: impl FnOnce() -> T + Send) -> T {
    let total = options.warmup + options.seconds;
    let bar = bar("measure", u64::try_from(total.as_millis()).unwrap_or(u64::MAX));
    let finished = AtomicBool::new(false);

    std::thread::scope(|scope| {
        scope.spawn(|| {
            let started = Instant::now();
            let mut before = done.load(Ordering::Relaxed);
            while !finished.load(Ordering::SeqCst) {
                std::thread::park_timeout(PROGRESS_INTERVAL);
                let now = done.load(Ordering::Relaxed);
                let rate = now.saturating_sub(before) as f64 / PROGRESS_INTERVAL.as_secs_f64();
                before = now;
                bar.set_position(u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX));
                bar.set_message(format!("{rate:.0} replies/s"));
            }
            bar.finish_and_clear();
        });

        let result = work();
        finished.store(true, Ordering::SeqCst);
        result
    })
}

fn bar(what: &'static str, length: u64) -> ProgressBar {
    let style = ProgressStyle::with_template("{prefix:>10} {wide_bar} {percent:>3} %  {msg}");
    let bar = ProgressBar::new(length).with_prefix(what);
    match style {
        Ok(style) => bar.with_style(style),
        Err(_) => bar,
    }
}

fn resolve(servers: &[String]) -> Result<Vec<SocketAddr>> {
    let mut addresses = Vec::new();
    for server in servers {
        let address = server.to_socket_addrs().with_context(|| format!("resolve {server}"))?.next();
        addresses.push(address.with_context(|| format!("{server} has no address"))?);
    }

    if addresses.is_empty() {
        bail!("no server address given");
    }
    Ok(addresses)
}

fn results<'a>(
    options: &'a BenchOptions,
    measurements: &'a Measurements,
    rows: &'a [Row],
    started: Instant,
) -> Results<'a> {
    Results {
        workload: format!("{:?}", options.workload).to_lowercase(),
        mix: options.mix().to_string(),
        servers: &options.servers,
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

fn format_report(options: &BenchOptions, measurements: &Measurements, rows: &[Row]) -> String {
    let mut report = table::table(rows);
    if options.workload == Workload::Idle {
        report.push_str(&format!("\n{} idle sessions", options.connections()));
    }

    for (code, count) in &measurements.errors_by_code {
        report.push_str(&format!("\nerror code {code}: {count} replies"));
    }
    if measurements.broken_connections > 0 || measurements.unanswered > 0 {
        report.push_str(&format!(
            "\nfailed connections: {}; requests without a reply: {}",
            measurements.broken_connections, measurements.unanswered
        ));
    }
    report
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ladder_ends_at_the_given_number() {
        assert_eq!(ladder_steps(1).collect::<Vec<_>>(), [1]);
        assert_eq!(ladder_steps(8).collect::<Vec<_>>(), [1, 2, 4, 8]);
        assert_eq!(ladder_steps(1_000).last(), Some(1_000));
    }
}
