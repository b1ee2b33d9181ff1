//! Runs the main rows of the table of faults several times, and summarizes them.
//!
//! The trials are those of the table of faults, in `bench/fault_table`. They need root.

use std::process::Command;

use anyhow::{Context as _, Result};
use harness::corral_binary;
use serde_json::Value;

use crate::figure::{Figure, Unit};
use crate::results::{Run, Side, Spread, values};
use crate::table::{MISSING, table_head};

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

/// The times of a trial: their names, and their fields in the `Result` of `trial.py`.
const TIMES: [(&str, &str); 3] = [
    ("pause of others", "pause_of_others"),
    ("pause of all", "pause_of_all"),
    ("dead client's lock", "dead_lock_of_all"),
];

/// The same for its losses.
const LOSSES: [(&str, &str); 2] =
    [("lost writes", "lost"), ("living clients that lost their session", "expired")];

const SIDES: [Side; 2] = [Side::ZooKeeper, Side::Corral];

/// Measures all rows with both servers. A table in which Corral is too far behind is added to
/// `failures`, but its figures are kept, so that a bad run does not vanish from the results.
pub(crate) fn measure(times: u32, failures: &mut Vec<String>) -> Result<Vec<Run>> {
    let (programs, _) = harness::build_directory()?;
    let output = programs.with_file_name("fault-table");
    let names = ROWS.map(|(name, _)| name.replace('+', r"\+"));
    let pattern = format!("^({})$", names.join("|"));

    let mut runs = Vec::new();
    for number in 1..=times {
        let status = Command::new(SCRIPT)
            .args(["--rows", &pattern, "--timeouts", SESSION_TIMEOUT_S, "--jobs", JOBS, "--output"])
            .arg(&output)
            .env("CORRAL_BIN", corral_binary()?)
            .status()
            .context("run the table of faults")?;
        if !status.success() {
            failures.push(format!("the table of faults, run {number}: {status}"));
        }

        for (row, _) in ROWS {
            for side in SIDES {
                let trial = format!("{row}.{SESSION_TIMEOUT_S}.{}", side.name().to_lowercase());
                let result = std::fs::read(output.join(&trial).join("result.json"));
                let figures = figures(&result.with_context(|| format!("read the result of {trial}"))?)?;
                runs.push(Run { row: row.into(), side, figures });
            }
        }
    }
    Ok(runs)
}

/// Parses the result of a trial.
fn figures(json: &[u8]) -> Result<Vec<Figure>> {
    let result: Value = serde_json::from_slice(json)?;
    let figure = |(name, field): (&str, &str), unit| {
        let value = result[field].as_f64().with_context(|| format!("{result} lacks {field}"))?;
        Ok(Figure::new(name, unit, value))
    };

    let times = TIMES.into_iter().map(|time| figure(time, Unit::Seconds));
    times.chain(LOSSES.into_iter().map(|loss| figure(loss, Unit::Count))).collect()
}

/// Returns the medians as a table in Markdown, and then the losses of all trials together.
pub(crate) fn table(runs: &[Run]) -> String {
    let mut out = table_head(&["fault", "server"], &TIMES.map(|(name, _)| name));
    for (row, description) in ROWS {
        for (side, fault) in SIDES.into_iter().zip([description, ""]) {
            let cells = TIMES.map(|(name, _)| match Spread::of(values(runs, row, side, name)) {
                Some(spread) => spread.format(|seconds| format!("{seconds:.1} s")),
                None => MISSING.into(),
            });
            out += &format!("| {fault} | {} | {} |\n", side.name(), cells.join(" | "));
        }
    }

    out += &format!("\n{}", table_head(&["all trials together"], &LOSSES.map(|(name, _)| name)));
    for side in SIDES {
        let sum = |name| ROWS.iter().flat_map(|(row, _)| values(runs, row, side, name)).sum::<f64>() as u64;
        let cells = LOSSES.map(|(name, _)| sum(name).to_string());
        out += &format!("| {} | {} |\n", side.name(), cells.join(" | "));
    }
    out
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn table_has_medians_of_times_and_sums_of_losses() {
        let runs = [(9.0, 0), (6.0, 2), (7.0, 0)].map(|(pause, expired)| {
            let result = json!({
                "pause_of_others": 0.3, "pause_of_all": pause, "dead_lock_of_all": 14.0,
                "expired": expired, "lost": 0,
            });
            let figures = figures(result.to_string().as_bytes()).unwrap();
            Run { row: "frozen.leader".into(), side: Side::Corral, figures }
        });

        let table = table(&runs);
        assert!(table.contains("|  | Corral | 0.3 s | 7.0 s (6.0 s..9.0 s) | 14.0 s |"), "{table}");
        assert!(table.ends_with("| ZooKeeper | 0 | 0 |\n| Corral | 0 | 2 |\n"), "{table}");
    }
}
