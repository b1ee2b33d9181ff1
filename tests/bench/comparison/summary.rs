//! Computes medians, ranges and ratios of the results, and checks the goals.

use crate::results::{Results, Run, Side};
use crate::scenarios::{Figure, Goal, GoalTarget, SCENARIOS, Scenario};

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
        let (min, max) = (*values.first()?, *values.last()?);
        let (half, is_even) = (values.len() / 2, values.len().is_multiple_of(2));
        let median = if is_even { f64::midpoint(values[half - 1], values[half]) } else { values[half] };
        Some(Self { median, min, max })
    }
}

/// One figure of a scenario, for both servers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FigureSummary {
    pub(crate) scenario: &'static Scenario,
    pub(crate) figure: Figure,
    pub(crate) zookeeper: Option<Spread>,
    pub(crate) corral: Option<Spread>,
    pub(crate) goal: Option<Goal>,
}

impl FigureSummary {
    /// Returns Corral's median divided by ZooKeeper's.
    pub(crate) fn ratio(&self) -> Option<f64> {
        let (corral, zookeeper) = (self.corral?.median, self.zookeeper?.median);
        (zookeeper > 0.0).then(|| corral / zookeeper)
    }

    /// Whether the goal was reached. `None` without a goal or a value.
    pub(crate) fn reached(&self) -> Option<bool> {
        let goal = self.goal?;
        let value = match goal.target {
            GoalTarget::Ratio => self.ratio()?,
            GoalTarget::CorralMedian => self.corral?.median,
        };
        Some(goal.bound.is_met_by(value))
    }

    /// Returns the values of one server.
    pub(crate) fn of_server(&self, side: Side) -> Option<Spread> {
        match side {
            Side::ZooKeeper => self.zookeeper,
            Side::Corral => self.corral,
        }
    }
}

/// Returns the sync delays of the results in milliseconds, in ascending order.
pub(crate) fn delays(results: &Results) -> Vec<f64> {
    let mut delays: Vec<f64> = results.takes.iter().map(|run| run.delay_ms).collect();
    delays.sort_by(f64::total_cmp);
    delays.dedup();
    delays
}

/// Returns the results of a scenario with this sync delay.
pub(crate) fn runs<'a>(results: &'a Results, scenario: &Scenario, delay_ms: f64) -> Vec<&'a Run> {
    let id = scenario.id;
    results.takes.iter().filter(|run| run.row == id && run.delay_ms.total_cmp(&delay_ms).is_eq()).collect()
}

/// Returns the figures of all scenarios with this sync delay. Those with goals come first in each
/// scenario.
pub(crate) fn summarize(results: &Results, delay_ms: f64) -> Vec<FigureSummary> {
    SCENARIOS
        .iter()
        .flat_map(|scenario| summarize_scenario(scenario, &runs(results, scenario, delay_ms)))
        .collect()
}

fn summarize_scenario(scenario: &'static Scenario, runs: &[&Run]) -> Vec<FigureSummary> {
    if runs.is_empty() {
        return Vec::new();
    }
    let spread = |side, figure| {
        let of_side = runs.iter().filter(|run| run.side == side);
        Spread::of(of_side.filter_map(|run| run.measured.figures.get(&figure).copied()).collect())
    };
    let summary = |figure, goal| FigureSummary {
        scenario,
        figure,
        zookeeper: spread(Side::ZooKeeper, figure),
        corral: spread(Side::Corral, figure),
        goal,
    };
    let mut others: Vec<Figure> = runs.iter().flat_map(|run| run.measured.figures.keys().copied()).collect();
    others.sort_unstable();
    others.dedup();
    others.retain(|figure| scenario.goals.iter().all(|goal| goal.figure != *figure));
    let goals = scenario.goals.iter().map(|goal| summary(goal.figure, Some(*goal)));
    goals.chain(others.into_iter().map(|figure| summary(figure, None))).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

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

    /// Checks the ratio of a figure, and whether its first goal was reached.
    #[track_caller]
    fn check(
        scenario: &str,
        figure: Figure,
        zookeeper: &[f64],
        corral: &[f64],
        expected: (Option<f64>, Option<bool>),
    ) {
        let summaries = summarize(&results(scenario, figure, zookeeper, corral), 0.0);
        let summary = summaries.iter().find(|summary| summary.figure == figure).expect("a line");
        assert_eq!((summary.ratio(), summary.reached()), expected);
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
    fn rate_goals_are_minimums_and_latency_goals_maximums() {
        let (rate, p50) = (Figure::Rate, Figure::P50Us);
        check("set-32", rate, &[90.0, 100.0, 500.0], &[1.0, 300.0, 310.0], (Some(3.0), Some(true)));
        check("set-32", rate, &[100.0], &[299.0], (Some(2.99), Some(false)));
        check("set-1", p50, &[100.0], &[70.0], (Some(0.7), Some(true)));
        check("set-1", p50, &[100.0], &[71.0], (Some(0.71), Some(false)));
        // The rate of a single client has no goal.
        check("set-1", rate, &[100.0], &[50.0], (Some(0.5), None));
    }

    #[test]
    fn absolute_goals_need_no_zookeeper_result() {
        check("tree", Figure::ResidentPerZnode, &[], &[400.0], (None, Some(true)));
        check("tree", Figure::ResidentPerZnode, &[100.0], &[401.0], (Some(4.01), Some(false)));
        check("join", Figure::RateKept, &[], &[0.79], (None, Some(false)));
    }

    #[test]
    fn missing_results_reach_no_goal() {
        check("set-32", Figure::Rate, &[100.0], &[], (None, None));
        check("set-32", Figure::Rate, &[0.0], &[100.0], (None, None));
        assert!(summarize(&results("set-32", Figure::Rate, &[1.0], &[1.0]), 2.0).is_empty());
    }
}
