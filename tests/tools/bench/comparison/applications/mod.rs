//! Measures the loads of typical applications, on Corral and ZooKeeper.
//!
//! Each load is one *row* of the table. The other scenarios get new members for each run, but these
//! rows share one ensemble of each server, because their trees and the warm-up of the JVMs take
//! longer than their measurements. The servers alternate: a *turn* measures one row with one
//! server, and begins when the members are idle. Every figure is a cost, so Corral is behind where
//! its ratio is above 1.
//!
//! `rows` defines the loads, `testbed` measures one of them on one ensemble, `probe_client`
//! measures how long another client waits meanwhile, and `section` writes the table.

mod probe_client;
mod rows;
mod section;
mod testbed;

use std::collections::BTreeMap;

use anyhow::Result;
use serde::{Deserialize, Serialize};

pub(crate) use rows::{ROWS, Row};
pub(crate) use section::section;
#[cfg(test)]
pub(crate) use section::{table, time_ratio};
use testbed::Testbed;

use crate::environment::Environment;
use crate::measure::Scale;
use crate::results::{Measurement, Results, Side};
use crate::store::ResultStore;

/// The name that selects all rows.
pub(crate) const GROUP: &str = "applications";

/// The results of all rows.
pub(crate) type ApplicationResults = Results<Turn>;

/// One measurement of a row with one server.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Turn {
    row: String,
    /// Begins with 1.
    number: u32,
    side: Side,
    #[serde(flatten)]
    costs: Costs,
}

impl Measurement for Turn {
    const FILE: &str = "applications.json";

    fn row(&self) -> &str {
        &self.row
    }

    fn side(&self) -> Side {
        self.side
    }
}

/// What a load has cost.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Costs {
    figures: BTreeMap<Cost, f64>,
    leader_changed: bool,
}

/// A figure of a load. Times are in seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Cost {
    /// Elapsed time of an operation.
    Time,
    /// CPU time of all members for an operation.
    Cpu,
    /// Bytes that all members write to disk for an operation.
    Written,
    /// Longest read of another client at the same member.
    LongestRead,
    /// Longest write of another client at another member.
    LongestWrite,
}

/// Measures these rows. The results file is updated after each turn.
pub(crate) fn measure(
    rows: &[&Row],
    sides: &[Side],
    scale: Scale,
    mut about: Environment,
    store: &ResultStore,
) -> Result<ApplicationResults> {
    let mut testbeds = Vec::new();
    for side in sides {
        let mut testbed = Testbed::start(*side, scale.for_side(*side), &mut about)?;
        rows::warm_up(&mut testbed)?;
        testbeds.push((*side, testbed));
    }

    let mut results = ApplicationResults { about, takes: Vec::new(), failures: Vec::new() };
    for row in rows {
        // Turn 0 does not count. It creates the row's znodes, and the JVMs compile its code.
        for number in 0..=results.about.turns {
            for (side, testbed) in &mut testbeds {
                testbed.is_warming_up = number == 0;
                let name = format!("{} with {}, run {number}", row.id, side.name());
                match (row.load)(testbed) {
                    Ok(_) if number == 0 => {}
                    Ok(costs) => {
                        println!("{name}: {}", section::format_costs(row, &costs));
                        results.takes.push(Turn { row: row.id.to_owned(), number, side: *side, costs });
                    }
                    Err(error) => {
                        println!("failed: {name}: {error:#}");
                        results.failures.push(format!("{name}: {error:#}"));
                    }
                }
                store.save(&results)?;
            }

            // Alternate the order, so that neither server always runs second.
            testbeds.reverse();
        }
    }
    Ok(results)
}
