//! Tests that the manual and the README have the stored figures. `make bless` writes them.
//!
//! `make compare ARGS=--store` saves its results as JSON files in the repository. These tests
//! format them as tables, and compare those with the marked blocks of the pages. A *row* is one
//! load, and `takes` has all single measurements.

use std::fmt::Write as _;
use std::path::Path;

use crate::applications::{self, Turn};
use crate::environment::Environment;
use crate::labels::thousands;
use crate::results::{Measurement, Results, Run, Side};
use crate::scenarios::{Figure, SCENARIOS, Scenario, Workload};
use crate::store::{self, MANUAL_RESULTS, method_options};
use crate::summary::summarize;
use crate::tables::table;

/// The table of the rows that take longest. Only these rows may be missing.
const LARGE_LOADS: &str = "large loads";

#[test]
fn manual_has_the_stored_figures() {
    let scenarios = stored::<Run>();
    let loads = stored::<Turn>();

    check_page("docs/reference/benchmarks.md", |page| {
        replace_block(page, "machine", &machine(&scenarios.about));
        replace_block(page, "method", &method(&scenarios.about, ""));
        for name in ["throughput", "watchers", "memory", LARGE_LOADS] {
            replace_block(page, name, &scenario_table(&scenarios, name));
        }
        let method = method(&loads.about, "--rows applications ");
        replace_block(page, "applications", &format!("{}\n{method}", applications::table(&loads)));
    });
}

#[test]
fn readme_has_the_stored_figures() {
    let results = stored::<Run>();
    let summaries = summarize(&results, 0.0);
    let medians = |row: &str, figure| {
        let summary = summaries.iter().find(|summary| summary.scenario.id == row && summary.figure == figure);
        [Side::ZooKeeper, Side::Corral].map(|side| summary.expect(row).of_server(side).expect(row).median)
    };
    let rates = medians("set-32x16", Figure::Rate).map(|rate| thousands((rate / 100.0).round() * 100.0));
    let sizes =
        medians("tree", Figure::Resident).map(|bytes| format!("{:.1} GiB", bytes / f64::from(1 << 30)));

    let caveats = [
        (results.about.turns == 1, ", single run"),
        (!results.about.is_quiet(), ", busy machine"),
        (results.about.is_cold(), ", cold JVMs"),
    ];
    let caveats: String = caveats.iter().filter(|(applies, _)| *applies).map(|(_, text)| *text).collect();

    check_page("README.md", |page| {
        for (label, [zookeeper, corral]) in [
            ("| writes per second, 512 in flight", rates),
            ("| memory of the largest member with 1.46 million znodes of 100 bytes", sizes),
        ] {
            replace_between(page, label, "\n", &format!("{caveats} | {zookeeper} | {corral} |"));
        }
    });
}

/// A row in which Corral is behind must not disappear because a run has left it out.
#[test]
fn stored_results_compare_all_rows_of_one_build() {
    let scenarios = stored::<Run>();
    let loads = stored::<Turn>();
    assert_eq!(scenarios.about.corral, loads.about.corral);

    let required = SCENARIOS.iter().filter(|scenario| table_of(scenario) != LARGE_LOADS);
    let mut missing: Vec<&str> = required.map(|scenario| scenario.id).collect();
    missing.extend(applications::ROWS.iter().map(|row| row.id));
    missing.retain(|row| !is_compared(&scenarios, row) && !is_compared(&loads, row));
    assert!(missing.is_empty(), "run `make compare` with --store --rows {}", missing.join(","));
}

fn is_compared<T: Measurement>(results: &Results<T>, row: &str) -> bool {
    let has_run = |side| results.takes.iter().any(|take| take.row() == row && take.side() == side);
    has_run(Side::ZooKeeper) && has_run(Side::Corral)
}

fn stored<T: Measurement>() -> Results<T> {
    store::read(Path::new(MANUAL_RESULTS)).unwrap().expect("`make compare ARGS=--store` stores the results")
}

fn table_of(scenario: &Scenario) -> &'static str {
    match scenario.workload {
        Workload::Bench { workload: "fanout", .. } | Workload::FanoutWithObservers { .. } => "watchers",
        Workload::Bench { workload: "idle", .. } | Workload::LargeTree { .. } => "memory",
        Workload::Bench { .. } => "throughput",
        _ => LARGE_LOADS,
    }
}

fn scenario_table(results: &Results, name: &str) -> String {
    let mut summaries = summarize(results, 0.0);
    summaries.retain(|summary| table_of(summary.scenario) == name);
    summaries.retain(|summary| summary.scenario.figures.contains(&summary.figure));

    let mut missing = String::new();
    for scenario in SCENARIOS.iter().filter(|scenario| table_of(scenario) == name) {
        if results.takes.iter().all(|run| run.row != scenario.id) {
            let _written = writeln!(missing, "* `{}`: {}", scenario.id, scenario.description);
        }
    }

    let mut paragraphs = Vec::new();
    if !summaries.is_empty() {
        paragraphs.push(table(&summaries));
    }
    if !missing.is_empty() {
        paragraphs.push(format!("These rows of `make compare` have no figures:\n\n{missing}"));
    }
    paragraphs.join("\n")
}

fn machine(about: &Environment) -> String {
    let Environment { processor, cores, memory_gib, etcd, .. } = about;
    let zookeeper = about.zookeeper.split('-').next().unwrap_or_default();
    let etcd = if etcd.is_empty() { String::new() } else { format!(", and etcd is version {etcd}") };
    format!(
        "The machine has {cores} cores ({processor}) and {memory_gib:.1} GiB of memory.\n\
         ZooKeeper is version {zookeeper}{etcd}.\n"
    )
}

fn method(about: &Environment, rows: &str) -> String {
    let mut out = format!("The command is `make compare ARGS=\"{rows}{}\"`.\n", method_options(about));
    let _written = match about.turns {
        1 => writeln!(out, "**Each figure is from a single run.**"),
        turns => writeln!(out, "Each figure is the median of {turns} runs, with their range in parentheses."),
    };
    let _written = if about.is_quiet() {
        writeln!(out, "The machine was quiet at the start.")
    } else {
        writeln!(out, "**The machine was busy**, with a load average of {} at the start.", about.load_average)
    };
    if about.is_cold() {
        out.push_str("**The warm-up is too short for the JVMs**, so ZooKeeper can do better.\n");
    }
    out
}

fn replace_block(page: &mut String, name: &str, text: &str) {
    replace_between(page, &format!("<!-- make bless: {name} -->"), "<!-- end -->", &format!("\n\n{text}\n"));
}

fn replace_between(page: &mut String, opening: &str, closing: &str, text: &str) {
    let start = page.find(opening).unwrap_or_else(|| panic!("the page lacks `{opening}`")) + opening.len();
    let length = page[start..].find(closing).unwrap_or_else(|| panic!("`{opening}` has no end"));
    page.replace_range(start..start + length, text);
}

/// Checks that `generate` does not change the page. Under `make bless`, it writes the page instead.
fn check_page(name: &str, generate: impl FnOnce(&mut String)) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(name);
    let written = std::fs::read_to_string(&path).unwrap();
    let mut generated = written.clone();
    generate(&mut generated);

    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        std::fs::write(&path, generated).unwrap();
    } else {
        assert!(written == generated, "{name} differs from the stored results: run `make bless`");
    }
}
