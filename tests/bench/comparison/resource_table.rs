//! Writes the report's table of CPU time and memory.

use std::fmt::Write as _;

use crate::labels::format_spread;
use crate::resource_usage::{MemberUsage, total_cpu_s};
use crate::results::{Measured, Results, Side};
use crate::scenarios::{Figure, SCENARIOS, Scenario};
use crate::summary::{Spread, runs};

const HEADER: [&str; 10] = [
    "load",
    "per million",
    "server",
    "CPU: all members",
    "CPU: leader",
    "CPU: follower",
    "memory: leader",
    "memory: follower",
    "cores used by the load generator",
    "log sync",
];

/// Returns the table for one sync delay, with a line for each scenario and server.
pub(crate) fn table(results: &Results, delay_ms: f64) -> String {
    let mut out =
        String::from("\nCPU time (user and system) per million operations, resident memory at the end, and ");
    out.push_str("mean duration of a log sync as the members report it (ZooKeeper in whole milliseconds). ");
    out.push_str("The values of followers are means.\n\n");
    let _written = writeln!(out, "| {} |\n|---|---|---|{}", HEADER.join(" | "), "---:|".repeat(7));
    SCENARIOS.iter().for_each(|scenario| out.push_str(&scenario_rows(results, scenario, delay_ms)));
    out
}

fn scenario_rows(results: &Results, scenario: &Scenario, delay_ms: f64) -> String {
    let (scenario_runs, mut out) = (runs(results, scenario, delay_ms), String::new());
    // The members of the floor are no processes of their own.
    for side in [Side::ZooKeeper, Side::Etcd, Side::Corral] {
        let of_side: Vec<_> = scenario_runs.iter().filter(|run| run.side == side).collect();
        if of_side.is_empty() {
            continue;
        }
        let spread_of = |of: &dyn Fn(&Measured) -> Option<f64>| {
            Spread::of(of_side.iter().filter_map(|run| of(&run.measured)).collect())
        };
        let used = |leads| {
            spread_of(&|it| {
                Some(mean_by_role(&it.members, leads, MemberUsage::cpu_s)? * per_million_factor(it)?)
            })
        };
        let resident =
            |leads| spread_of(&|it| mean_by_role(&it.members, leads, |it| it.resident_bytes as f64));
        let shown =
            |figure, of: Option<Spread>| of.map_or_else(|| "–".into(), |it| format_spread(figure, it));
        let cpu = |of| shown(Figure::CpuPerMillion, of);
        let memory = |of| shown(Figure::Resident, of);
        let _written = writeln!(
            out,
            "| {} | {} | {} | {} | {} | {} | {} | {} | {} | {} |",
            scenario.description,
            scenario.cpu_unit,
            side.name(),
            cpu(spread_of(&|it| Some(total_cpu_s(&it.members) * per_million_factor(it)?))),
            cpu(used(true)),
            cpu(used(false)),
            memory(resident(true)),
            memory(resident(false)),
            shown(Figure::LoadCpus, spread_of(&|it| it.figures.get(&Figure::LoadCpus).copied())),
            shown(Figure::P50Us, spread_of(&|it| it.sync_mean_ms.map(|millis| millis * 1e3))),
        );
    }
    out
}

/// Returns the factor that converts CPU time into CPU time per million operations.
fn per_million_factor(measured: &Measured) -> Option<f64> {
    let million = measured.figures.get(&Figure::CpuPerMillion)?;
    Some(million / total_cpu_s(&measured.members).max(f64::MIN_POSITIVE))
}

/// Returns the mean of a value, either of the leader or of the followers.
fn mean_by_role(members: &[MemberUsage], leads: bool, of: impl Fn(&MemberUsage) -> f64) -> Option<f64> {
    let values: Vec<f64> = members.iter().filter(|member| member.leads == leads).map(of).collect();
    (!values.is_empty()).then(|| values.iter().sum::<f64>() / values.len() as f64)
}
