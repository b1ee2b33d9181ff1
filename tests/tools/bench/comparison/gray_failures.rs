//! Runs the main rows of the table of faults several times, and summarizes them.
//!
//! The trials are those of `make failover`, in `bench/fault_table`. They need root.

use std::fmt::Write as _;
use std::process::Command;

use anyhow::{Context as _, Result};
use harness::corral_binary;
use serde::{Deserialize, Serialize};

use crate::environment::Environment;
use crate::labels::format_spread_with;
use crate::results::{Measurement, Results, Side, read_json};
use crate::store::ResultStore;
use crate::summary::Spread;
use crate::tables::table_head;

/// The name that selects all rows.
pub(crate) const GROUP: &str = "gray-failures";

/// The names of the rows in the table of faults, and their descriptions.
pub(crate) const ROWS: [(&str, &str); 6] = [
    ("frozen.leader", "the leader is frozen"),
    ("isolated.leader", "the leader is cut off from the other members"),
    ("loss-10%.leader", "10 % of the leader's packets are lost"),
    ("outbound-closed.leader", "the leader cannot open connections to the other members"),
    ("gaps-3s.all", "all links between members fail for 3 s of every 12 s"),
    ("fsync-2s.all+kill", "each fsync takes 2 s longer, and the leader is killed"),
];

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/bench/fault_table/run.sh");
const SESSION_TIMEOUT_S: &str = "10";

/// Trials that run at the same time. They mostly wait for timeouts.
const JOBS: &str = "4";

/// One turn of a row with one server.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Trial {
    row: String,
    side: Side,
    outcome: Outcome,
}

impl Measurement for Trial {
    const FILE: &str = "gray_failures.json";

    fn row(&self) -> &str {
        &self.row
    }

    fn side(&self) -> Side {
        self.side
    }
}

/// The fields of `Result` in `trial.py` that the table shows. Times are in seconds.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Outcome {
    pause_of_others: f64,
    pause_of_all: f64,
    dead_lock_of_all: f64,
    expired: u32,
    lost: u32,
}

/// Measures all rows with both servers. The results file is updated after each turn.
pub(crate) fn measure(about: Environment, store: &ResultStore) -> Result<Results<Trial>> {
    let (programs, _) = harness::build_directory()?;
    let output = programs.with_file_name("fault-table");
    let names = ROWS.map(|(name, _)| name.replace('+', r"\+"));
    let pattern = format!("^({})$", names.join("|"));

    let mut results = Results { about, takes: Vec::new(), failures: Vec::new() };
    for turn in 1..=results.about.turns {
        let status = Command::new(SCRIPT)
            .args(["--rows", &pattern, "--timeouts", SESSION_TIMEOUT_S, "--jobs", JOBS, "--output"])
            .arg(&output)
            .env("CORRAL_BIN", corral_binary()?)
            .status()
            .context("run the table of faults")?;
        // The figures are kept even then, so that a bad turn does not vanish from the results.
        if !status.success() {
            results.failures.push(format!("the table of faults, run {turn}: {status}"));
        }

        for (row, _) in ROWS {
            for side in [Side::ZooKeeper, Side::Corral] {
                let server = side.name().to_lowercase();
                match read_json(&output.join(format!("{row}.{SESSION_TIMEOUT_S}.{server}/result.json"))) {
                    Ok(outcome) => results.takes.push(Trial { row: row.into(), side, outcome }),
                    Err(error) => results.failures.push(format!("{row}, run {turn}: {error:#}")),
                }
            }
        }
        store.save(&results)?;
    }
    Ok(results)
}

/// Returns the medians as a table in Markdown, and then the harm that all trials have done.
pub(crate) fn table(results: &Results<Trial>) -> String {
    let mut out =
        table_head(&["fault", "server"], &["pause of others", "pause of all", "dead client's lock"]);
    for (row, description) in ROWS {
        for (side, fault) in [(Side::ZooKeeper, description), (Side::Corral, "")] {
            let cell = |figure: fn(&Outcome) -> f64| {
                let trials = results.takes.iter().filter(|trial| trial.row == row && trial.side == side);
                let spread = Spread::of(trials.map(|trial| figure(&trial.outcome)).collect());
                spread
                    .map_or("–".into(), |spread| format_spread_with(spread, |time| format!("{time:.1} s")))
            };
            let cells = [
                cell(|outcome| outcome.pause_of_others),
                cell(|outcome| outcome.pause_of_all),
                cell(|outcome| outcome.dead_lock_of_all),
            ];
            let _written = writeln!(out, "| {fault} | {} | {} |", side.name(), cells.join(" | "));
        }
    }

    out.push('\n');
    out.push_str(&table_head(
        &["all trials together"],
        &["lost writes", "living clients that lost their session"],
    ));
    for side in [Side::ZooKeeper, Side::Corral] {
        let outcomes = results.takes.iter().filter(|trial| trial.side == side).map(|trial| trial.outcome);
        let lost: u32 = outcomes.clone().map(|outcome| outcome.lost).sum();
        let expired: u32 = outcomes.map(|outcome| outcome.expired).sum();
        let _written = writeln!(out, "| {} | {lost} | {expired} |", side.name());
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_has_medians_of_times_and_sums_of_harm() {
        let trial = |pause_of_all, expired| {
            let outcome =
                Outcome { pause_of_others: 0.3, pause_of_all, dead_lock_of_all: 14.0, expired, lost: 0 };
            Trial { row: "frozen.leader".into(), side: Side::Corral, outcome }
        };
        let takes = vec![trial(9.0, 0), trial(6.0, 2), trial(7.0, 0)];

        let table = table(&Results { about: Environment::default(), takes, failures: Vec::new() });
        assert!(table.contains("|  | Corral | 0.3 s | 7.0 s (6.0 s..9.0 s) | 14.0 s |"), "{table}");
        assert!(table.ends_with("| ZooKeeper | 0 | 0 |\n| Corral | 0 | 2 |\n"), "{table}");
    }
}
