//! Writes the results of the scenarios as tables in Markdown.

use std::fmt::Write as _;

use crate::labels::{figure_name, format_ratio, format_spread};
use crate::results::{Results, Side};
use crate::scenarios::Figure;
use crate::summary::{FigureSummary, delays, summarize};

/// The cell of a figure that was not measured.
const MISSING: &str = "–";

/// Returns what a run prints at its end: a table for each delay of the fsyncs.
pub(crate) fn section(results: &Results) -> String {
    let mut out = format!("## Scenarios\n\n{}\n", results.about.summary());
    for delay_ms in delays(results) {
        if delay_ms > 0.0 {
            let _written = writeln!(out, "\nEach fsync is {delay_ms} ms slower:");
        }
        let mut summaries = summarize(results, delay_ms);
        summaries.retain(|summary| summary.scenario.figures.contains(&summary.figure));
        let _written = write!(out, "\n{}", table(&summaries));
    }

    for failure in &results.failures {
        let _written = writeln!(out, "\nFailed, and not in the medians: {failure}");
    }
    out
}

/// Returns a table with a line for each figure, and a column for each server that has run.
pub(crate) fn table(summaries: &[FigureSummary]) -> String {
    let has_run = |side: &Side| summaries.iter().any(|summary| summary.of_server(*side).is_some());
    let sides: Vec<Side> = Side::ALL.into_iter().filter(has_run).collect();
    let peers: Vec<Side> = [Side::ZooKeeper, Side::OtherBuild].into_iter().filter(has_run).collect();
    let ratios: Vec<String> = peers.iter().map(|peer| format!("Corral / {}", peer.name())).collect();
    let names = sides.iter().map(|side| side.name());
    let columns: Vec<&str> = names.chain(ratios.iter().map(String::as_str)).collect();

    let mut out = table_head(&["load", "figure"], &columns);
    let mut previous_row = None;
    for summary in summaries {
        let FigureSummary { scenario, figure, .. } = *summary;
        let load = if previous_row == Some(scenario.id) { "" } else { scenario.description };
        previous_row = Some(scenario.id);

        let _written = write!(out, "| {load} | {}", figure_name(figure));
        if figure == Figure::CpuPerMillion {
            let _written = write!(out, " {}", scenario.cpu_unit);
        }
        for side in &sides {
            let value = summary.of_server(*side).map(|spread| format_spread(figure, spread));
            let _written = write!(out, " | {}", value.as_deref().unwrap_or(MISSING));
        }
        for peer in &peers {
            let ratio = summary.ratio(*peer).map(format_ratio);
            let _written = write!(out, " | {}", ratio.as_deref().unwrap_or(MISSING));
        }
        out.push_str(" |\n");
    }
    out
}

/// Returns the first two lines of a table with these columns of text and of numbers.
pub(crate) fn table_head(texts: &[&str], numbers: &[&str]) -> String {
    let names = [texts, numbers].concat().join(" | ");
    format!("| {names} |\n|{}{}\n", "---|".repeat(texts.len()), "---:|".repeat(numbers.len()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::environment::Environment;
    use crate::results::{Measured, Run};

    #[test]
    fn table_has_medians_ranges_and_gaps() {
        let run = |side, figure, value| {
            let measured = Measured { figures: [(figure, value)].into(), ..Measured::default() };
            Run { row: "set-1".into(), delay_ms: 0.0, turn: 1, side, measured }
        };
        let takes = vec![
            run(Side::ZooKeeper, Figure::Rate, 400.0),
            run(Side::Corral, Figure::Rate, 100.0),
            run(Side::Corral, Figure::Rate, 300.0),
            run(Side::Corral, Figure::P99Us, 900.0),
        ];
        let results = Results { about: Environment::default(), takes, failures: Vec::new() };

        insta::assert_snapshot!(table(&summarize(&results, 0.0)), @r"
        | load | figure | ZooKeeper | Corral | Corral / ZooKeeper |
        |---|---|---:|---:|---:|
        | set, 1 client, one at a time | per second | 400 | 200 (100..300) | 0.50 |
        |  | p99 | – | 900 µs | – |
        ");
    }
}
