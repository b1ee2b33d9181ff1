//! Computes medians, ranges and ratios of the results.

use std::collections::{BTreeMap, BTreeSet};

use crate::results::{Results, Run, Side};
use crate::scenarios::{Figure, SCENARIOS, Scenario};

/// Median and range of the values of all runs.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Spread {
    pub(crate) median: f64,
    pub(crate) min: f64,
    pub(crate) max: f64,
}

impl Spread {
    /// Returns `None` if there are no values.
    pub(crate) fn of(mut values: Vec<f64>) -> Option<Self> {
        values.sort_by(f64::total_cmp);
        let min = *values.first()?;
        let max = *values.last()?;

        let half = values.len() / 2;
        let is_even = values.len().is_multiple_of(2);
        let median = if is_even { f64::midpoint(values[half - 1], values[half]) } else { values[half] };
        Some(Self { median, min, max })
    }
}

/// One figure of a scenario, for all servers.
#[derive(Clone, Debug)]
pub(crate) struct FigureSummary {
    pub(crate) scenario: &'static Scenario,
    pub(crate) figure: Figure,
    spreads: BTreeMap<Side, Spread>,
}

impl FigureSummary {
    /// Returns Corral's median divided by that of `other`.
    pub(crate) fn ratio(&self, other: Side) -> Option<f64> {
        let corral = self.of_server(Side::Corral)?.median;
        let other = self.of_server(other)?.median;
        (other > 0.0).then(|| corral / other)
    }

    /// Returns the values of one server.
    pub(crate) fn of_server(&self, side: Side) -> Option<Spread> {
        self.spreads.get(&side).copied()
    }
}

/// Returns the fsync delays of the results in milliseconds, in ascending order.
pub(crate) fn delays(results: &Results) -> Vec<f64> {
    let mut delays: Vec<f64> = results.takes.iter().map(|run| run.delay_ms).collect();
    delays.sort_by(f64::total_cmp);
    delays.dedup();
    delays
}

/// Returns the results of a scenario with this fsync delay.
pub(crate) fn runs<'a>(results: &'a Results, scenario: &Scenario, delay_ms: f64) -> Vec<&'a Run> {
    let id = scenario.id;
    results.takes.iter().filter(|run| run.row == id && run.delay_ms.total_cmp(&delay_ms).is_eq()).collect()
}

/// Returns the figures of all scenarios with this fsync delay.
pub(crate) fn summarize(results: &Results, delay_ms: f64) -> Vec<FigureSummary> {
    SCENARIOS
        .iter()
        .flat_map(|scenario| summarize_scenario(scenario, &runs(results, scenario, delay_ms)))
        .collect()
}

fn summarize_scenario(scenario: &'static Scenario, runs: &[&Run]) -> Vec<FigureSummary> {
    let spread = |side, figure| {
        let of_side = runs.iter().filter(|run| run.side == side);
        Spread::of(of_side.filter_map(|run| run.measured.figures.get(&figure).copied()).collect())
    };
    let summary = |figure| {
        let spreads = Side::ALL.into_iter().filter_map(|side| Some((side, spread(side, figure)?)));
        FigureSummary { scenario, figure, spreads: spreads.collect() }
    };

    let figures: BTreeSet<Figure> =
        runs.iter().flat_map(|run| run.measured.figures.keys().copied()).collect();
    figures.into_iter().map(summary).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::environment::Environment;
    use crate::results::Measured;

    fn results(scenario: &str, figure: Figure, zookeeper: &[f64], corral: &[f64]) -> Results {
        let run = |side, value: &f64| Run {
            row: scenario.into(),
            delay_ms: 0.0,
            turn: 1,
            side,
            measured: Measured { figures: BTreeMap::from([(figure, *value)]), ..Measured::default() },
        };
        let runs = zookeeper.iter().map(|value| run(Side::ZooKeeper, value));
        let runs = runs.chain(corral.iter().map(|value| run(Side::Corral, value))).collect();
        Results { about: Environment::default(), takes: runs, failures: Vec::new() }
    }

    fn ratio(zookeeper: &[f64], corral: &[f64]) -> Option<f64> {
        summarize(&results("set-32", Figure::Rate, zookeeper, corral), 0.0)[0].ratio(Side::ZooKeeper)
    }

    #[test]
    fn median_is_independent_of_order() {
        let spread = Spread::of(vec![9.0, 1.0, 4.0]);
        assert_eq!(spread, Some(Spread { median: 4.0, min: 1.0, max: 9.0 }));
        let spread = Spread::of(vec![4.0, 1.0, 2.0, 9.0]);
        assert_eq!(spread, Some(Spread { median: 3.0, min: 1.0, max: 9.0 }));
        assert_eq!(Spread::of(Vec::new()), None);
    }

    #[test]
    fn ratio_is_that_of_the_medians() {
        assert_eq!(ratio(&[90.0, 100.0, 500.0], &[1.0, 300.0, 310.0]), Some(3.0));
    }

    #[test]
    fn missing_results_have_no_ratio() {
        assert_eq!(ratio(&[100.0], &[]), None);
        assert_eq!(ratio(&[0.0], &[100.0]), None);
        assert!(summarize(&results("set-32", Figure::Rate, &[1.0], &[1.0]), 2.0).is_empty());
    }
}
