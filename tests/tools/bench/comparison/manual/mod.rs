//! Tests that the manual and the README have the stored figures. `make bless` writes them.
//!
//! `make benchmarks` saves its results as JSON files in the repository. These tests format them as
//! tables and as a [`chart`], and compare those with the marked blocks of the pages. A *row* is one
//! load, and `takes` has all single measurements.

mod chart;

use std::path::Path;

use crate::applications::{self, Turn};
use crate::environment::Environment;
use crate::gray_failures::{self, Trial};
use crate::labels::{format_value, thousands};
use crate::results::{Measurement, Results, Run, Side};
use crate::scenarios::{Figure, Scenario, Workload};
use crate::selection::{PUBLISHED, Selection};
use crate::store::{self, MANUAL_RESULTS};
use crate::summary::{FigureSummary, summarize};
use crate::tables::table;

#[test]
fn manual_has_the_stored_figures() {
    let scenarios = stored::<Run>();

    check_page("docs/reference/benchmarks.md", |page| {
        replace_block(page, "method", &method(&scenarios.about));
        for name in ["throughput", "tls", "latency", "watchers", "memory", "failover"] {
            replace_block(page, name, &scenario_table(&scenarios, name));
        }
        replace_block(page, "applications", &applications::table(&stored()));
        replace_block(page, "gray failures", &gray_failures::table(&stored()));
    });
    check_page("docs/reference/benchmarks.svg", |page| *page = chart::draw(&scenarios, &stored()).unwrap());
}

#[test]
fn readme_has_the_stored_figures() {
    let results = stored::<Run>();
    let medians = |row, figure| {
        let summary = summary_of(&results, row, figure);
        [Side::ZooKeeper, Side::Corral].map(|side| summary.of_server(side).expect(row).median)
    };
    let formatted = |row, figure| medians(row, figure).map(|value| format_value(figure, value));

    let pauses = medians("leader-kills", Figure::PauseMs).map(|millis| format!("{} ms", thousands(millis)));
    let rates = medians("set-32x16", Figure::Rate).map(|rate| thousands((rate / 100.0).round() * 100.0));
    check_page("README.md", |page| {
        for (label, [zookeeper, corral]) in [
            ("| pause for writers after the leader is killed", pauses),
            ("| writes per second, 512 in flight", rates),
            (
                "| write at a follower, 40 ms between members",
                formatted("latency-40", Figure::FollowerWriteUs),
            ),
            ("| memory of a member with 1.46 million znodes", formatted("tree", Figure::Resident)),
        ] {
            replace_between(page, label, "\n", &format!(" | {zookeeper} | {corral} |"));
        }
    });
}

/// A row in which Corral is behind must not disappear because a run has left it out.
#[test]
fn stored_results_compare_all_rows_of_one_build_with_a_warm_zookeeper() {
    let scenarios = stored::<Run>();
    let loads = stored::<Turn>();
    let faults = stored::<Trial>();
    assert_eq!([&loads.about.checksum, &faults.about.checksum], [&scenarios.about.checksum; 2]);
    assert!(scenarios.about.is_quiet() && !scenarios.about.is_cold());

    let published = Selection::of(PUBLISHED);
    let mut missing: Vec<&str> = published.scenarios.iter().map(|scenario| scenario.id).collect();
    missing.extend(published.applications.iter().map(|row| row.id));
    missing.extend(gray_failures::ROWS.map(|(name, _)| name));
    missing.retain(|row| {
        !is_compared(&scenarios, row) && !is_compared(&loads, row) && !is_compared(&faults, row)
    });
    assert!(missing.is_empty(), "the stored results lack {}: run `make benchmarks`", missing.join(", "));
}

fn is_compared<T: Measurement>(results: &Results<T>, row: &str) -> bool {
    let has_run = |side| results.takes.iter().any(|take| take.row() == row && take.side() == side);
    has_run(Side::ZooKeeper) && has_run(Side::Corral)
}

fn stored<T: Measurement>() -> Results<T> {
    store::read(Path::new(MANUAL_RESULTS)).unwrap().expect("`make benchmarks` stores the results")
}

fn summary_of(results: &Results, row: &str, figure: Figure) -> FigureSummary {
    let mut summaries = summarize(results, 0.0).into_iter();
    summaries.find(|summary| summary.scenario.id == row && summary.figure == figure).expect(row)
}

fn table_of(scenario: &Scenario) -> &'static str {
    match scenario.workload {
        Workload::Bench { workload: "fanout", .. } | Workload::FanoutWithObservers { .. } => "watchers",
        Workload::Bench { workload: "idle", .. } | Workload::LargeTree { .. } => "memory",
        Workload::Tls(_) => "tls",
        Workload::SingleWrites { .. } => "latency",
        Workload::LeaderKills { .. } => "failover",
        _ => "throughput",
    }
}

fn scenario_table(results: &Results, name: &str) -> String {
    let mut summaries = summarize(results, 0.0);
    summaries.retain(|summary| table_of(summary.scenario) == name);
    summaries.retain(|summary| summary.scenario.figures.contains(&summary.figure));
    table(&summaries)
}

fn method(about: &Environment) -> String {
    let Environment { processor, cores, memory_gib, turns, seconds, warmup, .. } = about;
    let zookeeper = about.zookeeper.split('-').next().unwrap_or_default();
    format!(
        "* The machine has {cores} cores ({processor}) and {memory_gib:.1} GiB of memory.\n\
         * The servers take turns. Each figure is the median of {turns} turns, with their range in \
         parentheses.\n\
         * A turn under load lasts {seconds} s. ZooKeeper {zookeeper} runs with `-Xmx2g`, and is warmed \
         up for {warmup} s first.\n"
    )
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
