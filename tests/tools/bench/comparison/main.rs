//! Compares Corral with Apache ZooKeeper and etcd under the same loads.
//!
//! It also measures the [`floor`], a mock ensemble that shows the lowest cost that the machine
//! allows. A *row* is one load, a *side* one of the compared servers, and a *turn* one measurement
//! of a row with a side.
//!
//! `comparison --turns 3` measures every scenario with each server in turn, and repeats that. It
//! prints medians and ratios. With `--store`, it measures the rows of the manual, and
//! [stores](store) the results from which `make bless` generates its tables and its chart.
//!
//! The loads of [`applications`] and the [`gray_failures`] have their own results files and tables.
//! The rows of [`growth`] run only on request, and their table is only printed.
#![allow(clippy::print_stdout, reason = "a program that prints what it measured")]

mod applications;
mod client;
mod conntrack;
mod counters;
mod ensemble;
mod environment;
mod etcd;
mod floor;
mod gray_failures;
mod growth;
mod labels;
mod load;
#[cfg(test)]
mod manual;
mod measure;
mod resource_usage;
mod results;
mod scenarios;
mod selection;
mod store;
mod summary;
mod tables;
mod workloads;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::Parser;
use clap::builder::PossibleValuesParser;
use indicatif::{ProgressBar, ProgressStyle};

use applications::Turn;
use environment::Environment;
use gray_failures::Trial;
use measure::{Scale, Series, Shared};
use results::{Measurement as _, Results, Run, Side, read_json};
use scenarios::Scenario;
use selection::{PUBLISHED, Selection};
use store::{MANUAL_RESULTS, ResultStore};
use workloads::many_sessions;

/// Compares Corral with Apache ZooKeeper, etcd and the floor of the machine, under the same loads.
#[derive(Debug, Parser)]
struct Arguments {
    /// Rows to measure. `applications` and `growth` stand for all rows of their kind. Default: all
    /// except `growth` and `gray-failures`, or with --store those of the manual
    #[arg(long, value_delimiter = ',', value_parser = PossibleValuesParser::new(Selection::names()))]
    rows: Vec<String>,
    /// Servers to measure
    #[arg(long, value_delimiter = ',', default_value = "zookeeper,etcd,corral,floor")]
    sides: Vec<Side>,
    /// Another binary of Corral to measure in the scenarios, such as the one before a change
    #[arg(long)]
    other_build: Option<PathBuf>,
    /// Number of measurements of each scenario with each server. Without --rows and --store,
    /// scenarios about memory and disturbances are measured once
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    turns: u32,
    /// Duration of a measurement in seconds. Default: 10, and 2 for `applications`; less with
    /// --small
    #[arg(long)]
    seconds: Option<f64>,
    /// Duration of ZooKeeper's warm-up in seconds; the other servers get at most 3. Default: 80, or
    /// 0.2 with --small
    #[arg(long)]
    warmup: Option<f64>,
    /// Additional time of each disk sync in milliseconds. All scenarios are repeated with each
    /// value. Those that wait for no sync run only without a delay
    #[arg(long, value_delimiter = ',', default_value = "0")]
    delays: Vec<f64>,
    /// Use TLS between the members of ZooKeeper and of Corral, in the scenarios
    #[arg(long)]
    peer_tls: bool,
    /// Reduce all sizes and durations, for tests
    #[arg(long)]
    small: bool,
    /// Store the results for the manual. That needs a quiet machine, at least three turns, and the
    /// same build as the rows that are already stored
    #[arg(long, conflicts_with_all = ["small", "peer_tls", "delays", "other_build", "report_from"])]
    store: bool,
    /// Write the results into the directory `report` of this directory
    #[arg(long)]
    out: Option<PathBuf>,
    /// Print the tables of this results file, without measuring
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
        return many_sessions::hold_sessions(sessions, &arguments.servers);
    }
    if let Some(file) = &arguments.report_from {
        return print_tables(file);
    }

    let store = choose_store(&arguments)?;
    let is_for_manual = arguments.store && arguments.rows.is_empty();
    let selection = if is_for_manual { Selection::of(PUBLISHED) } else { Selection::of(&arguments.rows) };
    let failures = measure_selection(&arguments, &selection, &store)?;
    ensure!(failures.is_empty(), "measurements failed: {}", failures.join("; "));
    Ok(())
}

/// Prints the tables of this results file, and of the applications' results file next to it.
fn print_tables(file: &Path) -> Result<()> {
    println!("{}", tables::section(&read_json(file)?));

    let applications_file = file.with_file_name(Turn::FILE);
    if applications_file.exists() {
        println!("{}", applications::section(&read_json(&applications_file)?));
    }
    Ok(())
}

fn choose_store(arguments: &Arguments) -> Result<ResultStore> {
    let directory = arguments.out.as_ref().map(|out| out.join("report"));
    if arguments.store {
        let has_both = [Side::ZooKeeper, Side::Corral].iter().all(|side| arguments.sides.contains(side));
        ensure!(has_both, "the manual compares Corral with ZooKeeper; name both in --sides");
        return Ok(ResultStore::Manual(directory.unwrap_or_else(|| MANUAL_RESULTS.into())));
    }

    let Some(directory) = directory else { return Ok(ResultStore::Nowhere) };
    if let Ok(manual) = Path::new(MANUAL_RESULTS).canonicalize() {
        let is_manual = directory.canonicalize().is_ok_and(|directory| directory == manual);
        ensure!(!is_manual, "--out has the results of the manual; add --store, or name another directory");
    }
    Ok(ResultStore::Trial(directory))
}

/// Runs all measurements, and returns those that failed.
fn measure_selection(
    arguments: &Arguments,
    selection: &Selection,
    store: &ResultStore,
) -> Result<Vec<String>> {
    let seconds = |given: Option<f64>, default, small| {
        Duration::try_from_secs_f64(given.unwrap_or(if arguments.small { small } else { default }))
    };
    let scale = Scale {
        seconds: seconds(arguments.seconds, 10.0, 0.5).context("invalid --seconds")?,
        warmup: seconds(arguments.warmup, 80.0, 0.2).context("invalid --warmup")?,
        small: arguments.small,
    };
    let application_scale = Scale { seconds: seconds(arguments.seconds, 2.0, 0.2)?, ..scale };

    let measured_s = scale.seconds.as_secs_f64();
    let warmup_s = scale.warmup.as_secs_f64();
    let mut environment = Environment::collect(arguments.turns, measured_s, warmup_s, arguments.small)?;
    if arguments.store {
        environment.busy_cores = Some(environment::measure_busy_cores()?);
    }
    let about_scenarios = Environment { peer_tls: arguments.peer_tls, ..environment.clone() };
    let about_applications =
        Environment { seconds: application_scale.seconds.as_secs_f64(), ..environment.clone() };

    // Check all preconditions before the first measurement, because a run can take hours.
    let compared = [Side::ZooKeeper, Side::Corral].into_iter();
    let compared: Vec<Side> = compared.filter(|side| arguments.sides.contains(side)).collect();
    ensure!(
        !compared.is_empty() || !selection.scenarios.is_empty(),
        "these rows run only with Corral and ZooKeeper; add one of them to --sides"
    );
    if !selection.scenarios.is_empty() {
        store.check::<Run>(&about_scenarios)?;
    }
    if !selection.applications.is_empty() {
        store.check::<Turn>(&about_applications)?;
    }
    if selection.has_gray_failures {
        store.check::<Trial>(&environment)?;
    }

    let mut failures = Vec::new();
    if !selection.scenarios.is_empty() {
        let results = measure_scenarios(arguments, &selection.scenarios, scale, about_scenarios, store)?;
        println!("\n{}", tables::section(&results));
        failures.extend(results.failures);
    }
    if !selection.applications.is_empty() && !compared.is_empty() {
        let rows = &selection.applications;
        let results = applications::measure(rows, &compared, application_scale, about_applications, store)?;
        println!("\n{}", applications::section(&results));
        failures.extend(results.failures);
    }
    if selection.has_gray_failures {
        let results = gray_failures::measure(environment.clone(), store)?;
        println!("\n## Gray failures\n\n{}", gray_failures::table(&results));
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
    store: &ResultStore,
) -> Result<Results> {
    let rows = planned_rows(arguments, scenarios)?;
    let runs: usize = rows.iter().map(|(scenario, _)| planned_runs(arguments, scenario).len()).sum();
    let bar = progress_bar(runs as u64);

    let mut shared = Shared::new(scale, arguments.other_build.clone());
    let mut results = Results { about, takes: Vec::new(), failures: Vec::new() };
    for (scenario, delay_ms) in rows {
        let delay = Duration::try_from_secs_f64(delay_ms / 1e3).context("invalid --delays")?;
        let mut series = Series::new(scenario, delay, &mut shared);

        for (turn, side) in planned_runs(arguments, scenario) {
            bar.set_message(format!("{} with {}, run {turn}", scenario.id, side.name()));
            // A run takes long, so continue after an error and report it at the end.
            match series.measure(side, &mut results.about) {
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
            store.save(&results)?;
            bar.inc(1);
        }
    }

    bar.finish_and_clear();
    Ok(results)
}

/// Returns each scenario with each delay that matters for it, in milliseconds.
fn planned_rows<'a>(arguments: &Arguments, wanted: &[&'a Scenario]) -> Result<Vec<(&'a Scenario, f64)>> {
    let mut rows = Vec::new();
    for delay_ms in &arguments.delays {
        let affected = wanted.iter().filter(|scenario| scenario.waits_for_syncs || *delay_ms == 0.0);
        rows.extend(affected.map(|scenario| (*scenario, *delay_ms)));
    }
    ensure!(!rows.is_empty(), "these scenarios wait for no sync; add 0 to --delays");
    Ok(rows)
}

/// Returns the turns of a scenario in order. The servers alternate, so that temporary load on the
/// machine affects all of them.
fn planned_runs(arguments: &Arguments, scenario: &Scenario) -> Vec<(u32, Side)> {
    let is_repeated = scenario.measures_speed() || arguments.store || !arguments.rows.is_empty();
    let turns = if is_repeated { arguments.turns } else { 1 };

    let mut sides = arguments.sides.clone();
    sides.extend(arguments.other_build.as_ref().map(|_| Side::OtherBuild));
    (1..=turns).flat_map(|turn| sides.iter().map(move |side| (turn, *side))).collect()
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

#[cfg(test)]
mod tests {
    use super::*;

    fn store_of(options: &[&str]) -> Result<ResultStore> {
        choose_store(&Arguments::try_parse_from([&["comparison"], options].concat())?)
    }

    #[test]
    fn options_of_trials_cannot_reach_the_manual() {
        assert!(matches!(store_of(&["--store"]), Ok(ResultStore::Manual(_))));
        for option in ["--small", "--peer-tls", "--delays=2", "--other-build=corral", "--sides=corral"] {
            assert!(matches!(store_of(&[option]), Ok(ResultStore::Nowhere)), "{option}");
            store_of(&["--store", option]).unwrap_err();
        }
        store_of(&["--out", &format!("{MANUAL_RESULTS}/..")]).unwrap_err();
    }

    #[test]
    fn run_for_the_manual_repeats_the_long_rows_too() {
        let arguments = Arguments::parse_from(["comparison", "--store"]);
        let runs = planned_runs(&arguments, scenarios::find("tree").unwrap());
        assert_eq!(runs.len(), 3 * arguments.sides.len());
    }
}
