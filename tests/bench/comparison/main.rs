//! Compares Corral with Apache ZooKeeper, etcd and the floor of the machine, under the same loads.
//!
//! `comparison --turns 3` measures every scenario with each server in turn, and repeats that. It
//! writes all results to `report/results.json`, draws charts, and writes `REPORT.md` with medians
//! and ratios. `--report-from` recreates the report from a results file.
#![allow(clippy::print_stdout, reason = "a program that prints what it measured")]

mod conntrack;
mod crowd;
mod ensemble;
mod environment;
mod etcd;
mod floor;
mod labels;
mod large_tree;
mod load;
mod many_watches;
mod measure;
mod member_join;
mod noisy_neighbor;
mod plots;
mod report;
mod resource_table;
mod resource_usage;
mod results;
mod scenarios;
mod slow_disk;
mod summary;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::Parser;
use indicatif::{ProgressBar, ProgressStyle};

use environment::Environment;
use measure::Scale;
use results::{Results, Run, Side};
use scenarios::{SCENARIOS, Scenario};

/// Directory of the charts and results, beside the report.
const REPORT_DIRECTORY: &str = "report";

/// Compares Corral with Apache ZooKeeper, etcd and the floor of the machine, under the same loads.
#[derive(Debug, Parser)]
struct Arguments {
    /// Scenarios to measure. Default: all
    #[arg(long, value_delimiter = ',', value_parser = scenarios::SCENARIOS.map(|row| row.id))]
    rows: Vec<String>,
    /// Servers to measure
    #[arg(long, value_delimiter = ',', default_value = "zookeeper,etcd,corral,floor")]
    sides: Vec<Side>,
    /// Number of measurements of each scenario with each server. Without --rows, scenarios about
    /// memory and disturbances are measured once
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    turns: u32,
    /// Duration of a measurement in seconds. Default: 10, or 0.5 with --small
    #[arg(long)]
    seconds: Option<f64>,
    /// Duration of ZooKeeper's warm-up in seconds; the other servers get at most 3. Default: 30, or
    /// 0.2 with --small
    #[arg(long)]
    warmup: Option<f64>,
    /// Additional time of each disk sync in milliseconds. All scenarios are repeated with each
    /// value. Those that wait for no sync run only without a delay
    #[arg(long, value_delimiter = ',', default_value = "0")]
    delays: Vec<f64>,
    /// Use TLS between the members of ZooKeeper and of Corral, in the scenarios with `corral bench`
    #[arg(long)]
    peer_tls: bool,
    /// Reduce all sizes and durations, for tests
    #[arg(long)]
    small: bool,
    /// Directory for the report
    #[arg(long, default_value = concat!(env!("CARGO_MANIFEST_DIR"), "/bench"))]
    out: PathBuf,
    /// Write the report from this results file, without measuring
    #[arg(long)]
    report_from: Option<PathBuf>,
    /// Be a process that holds this many sessions at --servers, for another run of this program
    #[arg(long, hide = true, requires = "servers")]
    hold_sessions: Option<usize>,
    #[arg(long, hide = true, value_delimiter = ',')]
    servers: Vec<SocketAddr>,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    if let Some(sessions) = arguments.hold_sessions {
        return crowd::hold_sessions(sessions, &arguments.servers);
    }
    let folder = arguments.out.join(REPORT_DIRECTORY);
    std::fs::create_dir_all(&folder).with_context(|| format!("create {}", folder.display()))?;
    let results = match &arguments.report_from {
        Some(path) => Results::read(path)?,
        None => measure(&arguments, &folder.join("results.json"))?,
    };
    let charts = plots::draw_all(&folder, &results)?.into_iter();
    let charts: Vec<_> = charts.map(|(title, file)| (title, format!("{REPORT_DIRECTORY}/{file}"))).collect();
    let path = arguments.out.join("REPORT.md");
    let text = report::report(&results, &charts);
    std::fs::write(&path, text).with_context(|| format!("write {}", path.display()))?;
    println!("{}", path.display());
    let failed = arguments.report_from.is_none() && !results.failures.is_empty();
    ensure!(!failed, "measurements failed: {}", results.failures.join("; "));
    Ok(())
}

/// Runs all measurements. The results file is updated after each one.
fn measure(arguments: &Arguments, file: &Path) -> Result<Results> {
    let seconds = |given: Option<f64>, default, small| {
        Duration::try_from_secs_f64(given.unwrap_or(if arguments.small { small } else { default }))
    };
    let scale = Scale {
        seconds: seconds(arguments.seconds, 10.0, 0.5).context("invalid --seconds")?,
        warmup: seconds(arguments.warmup, 30.0, 0.2).context("invalid --warmup")?,
        small: arguments.small,
    };
    let steps = planned_runs(arguments)?;
    let (measured, warmup_s) = (scale.seconds.as_secs_f64(), scale.warmup.as_secs_f64());
    let environment = Environment::collect(arguments.turns, measured, warmup_s, arguments.small)?;
    let environment = Environment { peer_tls: arguments.peer_tls, ..environment };
    let mut results = Results { about: environment, takes: Vec::new(), failures: Vec::new() };
    let bar = progress_bar(steps.len() as u64);
    for (scenario, delay_ms, turn, side) in steps {
        bar.set_message(format!("{} with {}, run {turn}", scenario.id, side.name()));
        let delay = Duration::try_from_secs_f64(delay_ms / 1e3).context("invalid --delays")?;
        // A run takes long, so continue after an error and report it at the end.
        match measure::measure(scenario, side, delay, scale, &mut results.about) {
            Ok(None) => {}
            Ok(Some(measured)) => {
                bar.suspend(|| println!("{}", format_run(scenario, delay_ms, turn, side, &measured)));
                results.takes.push(Run { row: scenario.id.to_owned(), delay_ms, turn, side, measured });
            }
            Err(error) => {
                let why =
                    format!("{} with {}, {delay_ms} ms, run {turn}: {error:#}", scenario.id, side.name());
                bar.suspend(|| println!("failed: {why}"));
                results.failures.push(why);
            }
        }
        results.write(file)?;
        bar.inc(1);
    }
    bar.finish_and_clear();
    Ok(results)
}

/// Returns the measurements in order. The servers take turns in each scenario, so that temporary
/// load on the machine affects all of them.
fn planned_runs(arguments: &Arguments) -> Result<Vec<(&'static Scenario, f64, u32, Side)>> {
    let wanted: Vec<&Scenario> = match &arguments.rows[..] {
        [] => SCENARIOS.iter().collect(),
        named => named.iter().filter_map(|id| scenarios::find(id)).collect(),
    };
    let mut steps = Vec::new();
    for delay_ms in &arguments.delays {
        for scenario in wanted.iter().filter(|scenario| scenario.waits_for_syncs || *delay_ms == 0.0) {
            let is_repeated = scenario.measures_speed() || !arguments.rows.is_empty();
            for turn in 1..=if is_repeated { arguments.turns } else { 1 } {
                steps.extend(arguments.sides.iter().map(|side| (*scenario, *delay_ms, turn, *side)));
            }
        }
    }
    ensure!(!steps.is_empty(), "these scenarios wait for no sync; add 0 to --delays");
    Ok(steps)
}

fn format_run(
    scenario: &Scenario,
    delay_ms: f64,
    turn: u32,
    side: Side,
    measured: &results::Measured,
) -> String {
    let figures = measured.figures.iter();
    let figures = figures.map(|(figure, value)| {
        format!("{} {}", labels::figure_name(*figure), labels::format_value(*figure, *value))
    });
    let figures: Vec<String> = figures.collect();
    format!("{:<13} {delay_ms} ms, run {turn}, {:<9}: {}", scenario.id, side.name(), figures.join("; "))
}

fn progress_bar(steps: u64) -> ProgressBar {
    let bar = ProgressBar::new(steps);
    match ProgressStyle::with_template("{pos}/{len} {wide_bar} {eta_precise} left  {msg}") {
        Ok(style) => bar.with_style(style),
        Err(_) => bar,
    }
}
