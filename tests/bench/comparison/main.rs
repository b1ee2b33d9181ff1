//! Compares Corral with Apache ZooKeeper, etcd and the floor of the machine, under the same loads.
//!
//! `comparison --turns 3` measures every scenario with each server in turn, and repeats that. It
//! writes all results to `report/results.json`, draws charts, and writes `REPORT.md` with medians
//! and ratios. `--report-from` recreates the report from a results file.
//!
//! The loads of [`applications`] have their own results file and section of the report. The rows of
//! [`growth`] run only on request, and their table is only printed.
#![allow(clippy::print_stdout, reason = "a program that prints what it measured")]

mod applications;
mod client;
mod conntrack;
mod counters;
mod crowd;
mod ensemble;
mod environment;
mod etcd;
mod floor;
mod growth;
mod labels;
mod large_tree;
mod load;
mod many_watches;
mod measure;
mod member_join;
mod plots;
mod report;
mod resource_table;
mod resource_usage;
mod results;
mod scenarios;
mod selection;
mod slow_disk;
mod summary;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::Parser;
use clap::builder::PossibleValuesParser;
use indicatif::{ProgressBar, ProgressStyle};

use environment::Environment;
use measure::Scale;
use results::{Results, Run, Side, read_json, write_json};
use scenarios::Scenario;
use selection::Selection;

/// Directory of the charts and results, beside the report.
const REPORT_DIRECTORY: &str = "report";

/// Compares Corral with Apache ZooKeeper, etcd and the floor of the machine, under the same loads.
#[derive(Debug, Parser)]
struct Arguments {
    /// Rows to measure. `applications` and `growth` stand for all rows of their kind. Default: all
    /// except those of `growth`
    #[arg(long, value_delimiter = ',', value_parser = PossibleValuesParser::new(Selection::names()))]
    rows: Vec<String>,
    /// Servers to measure
    #[arg(long, value_delimiter = ',', default_value = "zookeeper,etcd,corral,floor")]
    sides: Vec<Side>,
    /// Number of measurements of each scenario with each server. Without --rows, scenarios about
    /// memory and disturbances are measured once
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    turns: u32,
    /// Duration of a measurement in seconds. Default: 10, and 2 for `applications`; less with
    /// --small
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
    #[arg(long, default_value = concat!(env!("CARGO_MANIFEST_DIR"), "/../bench"))]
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
    if let Some(file) = &arguments.report_from {
        return write_report(&arguments.out, file);
    }
    let selection = Selection::of(&arguments.rows);
    let folder = arguments.out.join(REPORT_DIRECTORY);
    let file = folder.join("results.json");
    let failures = measure_selection(&arguments, &selection, &file)?;
    // A run of the applications alone adds its section to the earlier results of the scenarios.
    if selection.is_in_report() && file.exists() {
        write_report(&arguments.out, &file)?;
    }
    ensure!(failures.is_empty(), "measurements failed: {}", failures.join("; "));
    Ok(())
}

/// Writes the report from this results file, and from that of the applications beside it.
fn write_report(out: &Path, file: &Path) -> Result<()> {
    let results: Results = read_json(file)?;
    let applications = Some(file.with_file_name(applications::RESULTS_FILE)).filter(|it| it.exists());
    let applications = applications.as_deref().map(read_json).transpose()?;
    let section = applications.as_ref().map(applications::section);
    let folder = out.join(REPORT_DIRECTORY);
    create_directory(&folder)?;
    let charts = plots::draw_all(&folder, &results)?.into_iter();
    let charts: Vec<_> = charts.map(|(title, file)| (title, format!("{REPORT_DIRECTORY}/{file}"))).collect();
    let path = out.join("REPORT.md");
    let text = report::report(&results, section.as_deref(), &charts);
    std::fs::write(&path, text).with_context(|| format!("write {}", path.display()))?;
    println!("{}", path.display());
    Ok(())
}

fn create_directory(path: &Path) -> Result<()> {
    std::fs::create_dir_all(path).with_context(|| format!("create {}", path.display()))
}

/// Runs all measurements, and returns those that failed.
fn measure_selection(arguments: &Arguments, selection: &Selection, file: &Path) -> Result<Vec<String>> {
    let seconds = |given: Option<f64>, default, small| {
        Duration::try_from_secs_f64(given.unwrap_or(if arguments.small { small } else { default }))
    };
    let scale = Scale {
        seconds: seconds(arguments.seconds, 10.0, 0.5).context("invalid --seconds")?,
        warmup: seconds(arguments.warmup, 30.0, 0.2).context("invalid --warmup")?,
        small: arguments.small,
    };
    let (measured, warmup_s) = (scale.seconds.as_secs_f64(), scale.warmup.as_secs_f64());
    let environment = Environment::collect(arguments.turns, measured, warmup_s, arguments.small)?;
    let compared = [Side::ZooKeeper, Side::Corral].into_iter();
    let compared: Vec<Side> = compared.filter(|side| arguments.sides.contains(side)).collect();
    ensure!(
        !compared.is_empty() || !selection.scenarios.is_empty(),
        "these rows run only with Corral and ZooKeeper; add one of them to --sides"
    );
    create_directory(&arguments.out.join(REPORT_DIRECTORY))?;

    let mut failures = Vec::new();
    if !selection.scenarios.is_empty() {
        let about = Environment { peer_tls: arguments.peer_tls, ..environment.clone() };
        failures.extend(measure_scenarios(arguments, &selection.scenarios, scale, about, file)?.failures);
    }
    if !selection.applications.is_empty() && !compared.is_empty() {
        let scale = Scale { seconds: seconds(arguments.seconds, 2.0, 0.2)?, ..scale };
        let about = Environment { seconds: scale.seconds.as_secs_f64(), ..environment.clone() };
        let file = file.with_file_name(applications::RESULTS_FILE);
        let results = applications::measure(&selection.applications, &compared, scale, about, &file)?;
        println!("\n{}", applications::section(&results));
        failures.extend(results.failures);
    }
    if !selection.dimensions.is_empty() && !compared.is_empty() {
        let results = growth::measure(&selection.dimensions, &compared, environment);
        println!("\n{}", growth::section(&results));
        failures.extend(results.failures);
    }
    Ok(failures)
}

/// Measures these scenarios. The results file is updated after each measurement.
fn measure_scenarios(
    arguments: &Arguments,
    scenarios: &[&'static Scenario],
    scale: Scale,
    about: Environment,
    file: &Path,
) -> Result<Results> {
    let steps = planned_runs(arguments, scenarios)?;
    let mut results = Results { about, takes: Vec::new(), failures: Vec::new() };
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
        write_json(&results, file)?;
        bar.inc(1);
    }
    bar.finish_and_clear();
    Ok(results)
}

/// Returns the measurements in order. The servers take turns in each scenario, so that temporary
/// load on the machine affects all of them.
fn planned_runs(
    arguments: &Arguments,
    wanted: &[&'static Scenario],
) -> Result<Vec<(&'static Scenario, f64, u32, Side)>> {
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
