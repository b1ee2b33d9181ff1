//! Writes the results of the application loads as a Markdown table.
//!
//! Each load is measured in several numbered *turns* with each server. A cell has the median over
//! the turns, and their range. A ratio is taken between the two turns with the same number.

use std::fmt::Write as _;

use super::{ApplicationResults, Cost, Costs, ROWS, Row, Turn};
use crate::labels::{format_ratio, format_seconds, format_spread_with, thousands};
use crate::results::Side;
use crate::summary::Spread;
use crate::tables::table_head;

/// Returns what a run prints at its end.
pub(crate) fn section(results: &ApplicationResults) -> String {
    format!("## Loads of applications\n\n{}\n\n{}", results.about.summary(), table(results))
}

/// Returns the costs as Markdown. Each ratio compares consecutive turns.
pub(crate) fn table(results: &ApplicationResults) -> String {
    let mut out = table_head(&["load", "cost"], &["ZooKeeper", "Corral", "Corral / ZooKeeper"]);
    let mut notes = Vec::new();

    for row in &ROWS {
        let [zookeeper, corral] = [Side::ZooKeeper, Side::Corral].map(|side| {
            let turns = turns_of(results, row.id, side);
            let changes = turns.iter().filter(|turn| turn.costs.leader_changed).count();
            let runs = turns.len();
            if changes > 0 {
                notes.push(format!(
                    "{} with {}: the leader changed in {changes} of {runs} runs",
                    row.id,
                    side.name()
                ));
            }
            turns
        });
        if !zookeeper.is_empty() || !corral.is_empty() {
            out.extend(row.costs.iter().map(|cost| line(row, *cost, &zookeeper, &corral)));
        }
    }

    notes.extend(results.failures.iter().map(|failure| format!("Failed, and not in the medians: {failure}")));
    if !notes.is_empty() {
        let _written = writeln!(out, "\n* {}", notes.join("\n* "));
    }
    out
}

/// Returns the ratio of the times that the table shows for a row.
#[cfg(test)]
pub(crate) fn time_ratio(results: &ApplicationResults, row: &str) -> Option<f64> {
    let [zookeeper, corral] = [Side::ZooKeeper, Side::Corral].map(|side| turns_of(results, row, side));
    Some(Spread::of(ratios(Cost::Time, &zookeeper, &corral))?.median)
}

fn turns_of<'a>(results: &'a ApplicationResults, row: &str, side: Side) -> Vec<&'a Turn> {
    results.takes.iter().filter(|turn| turn.row == row && turn.side == side).collect()
}

/// Returns Corral's cost divided by ZooKeeper's, for each turn that both servers have finished.
fn ratios(cost: Cost, zookeeper: &[&Turn], corral: &[&Turn]) -> Vec<f64> {
    let value = |turn: &Turn| turn.costs.figures.get(&cost).copied();
    let ratio = |turn: &&Turn| {
        let other = zookeeper.iter().find(|other| other.number == turn.number)?;
        Some(value(turn)? / value(other).filter(|divisor| *divisor > 0.0)?)
    };
    corral.iter().filter_map(ratio).collect()
}

/// Formats the costs of one turn.
pub(super) fn format_costs(row: &Row, costs: &Costs) -> String {
    let shown = costs.figures.iter().filter(|(cost, _)| row.costs.contains(cost));
    let shown = shown.map(|(cost, value)| format!("{} {}", cost_name(*cost), format_cost(*cost, *value)));
    shown.chain(costs.leader_changed.then(|| "the leader changed".to_owned())).collect::<Vec<_>>().join("; ")
}

fn line(row: &Row, cost: Cost, zookeeper: &[&Turn], corral: &[&Turn]) -> String {
    let value = |turn: &&Turn| turn.costs.figures.get(&cost).copied();
    let values =
        |turns: &[&Turn]| cell(turns.iter().filter_map(value).collect(), |amount| format_cost(cost, amount));

    let ratios = cell(ratios(cost, zookeeper, corral), format_ratio);
    let cells = [cost_name(cost), &values(zookeeper), &values(corral), &ratios].join(" | ");
    format!("| {} | {cells} |\n", row.description)
}

fn cell(values: Vec<f64>, format: impl Fn(f64) -> String) -> String {
    Spread::of(values).map_or_else(|| "–".into(), |spread| format_spread_with(spread, format))
}

fn cost_name(cost: Cost) -> &'static str {
    match cost {
        Cost::Time => "time",
        Cost::Cpu => "CPU time",
        Cost::Written => "written to disk",
        Cost::LongestRead => "longest read of another client",
        Cost::LongestWrite => "longest write of another client",
    }
}

fn format_cost(cost: Cost, value: f64) -> String {
    if cost == Cost::Written { format!("{} kB", thousands(value / 1e3)) } else { format_seconds(value) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::environment::Environment;

    #[test]
    fn ratio_is_the_median_of_turns_that_both_servers_finished() {
        let turn = |number, side, cpu| Turn {
            row: "watch-paced".into(),
            number,
            side,
            costs: Costs { figures: [(Cost::Cpu, cpu)].into(), leader_changed: number == 3 },
        };
        let turns = vec![
            turn(1, Side::ZooKeeper, 1.0),
            turn(1, Side::Corral, 2.0),
            turn(2, Side::Corral, 8.0),
            turn(2, Side::ZooKeeper, 2.0),
            turn(3, Side::Corral, 9.0),
        ];

        let text = section(&ApplicationResults {
            about: Environment::default(),
            takes: turns,
            failures: Vec::new(),
        });
        let expected = "| 1.50 s (1.00 s..2.00 s) | 8.00 s (2.00 s..9.00 s) | 3.00 (2.00..4.00) |\n\n\
                        * watch-paced with Corral: the leader changed in 1 of 3 runs\n";
        assert!(text.ends_with(expected), "{text}");
    }
}
