//! Writes the table of growth, and flags the factors that are too large.
//!
//! Each load runs at two sizes, the second with ten times the work. A *factor* is the cost at the
//! larger size divided by that at the smaller one.

use std::fmt::Write as _;

use super::GrowthResults;
use super::trial::TrialUsage;
use crate::labels::{format_seconds, thousands};
use crate::results::Side;

/// The largest factors that count as linear growth. CPU time gets more room, because a larger state
/// misses the processor's caches more often.
const CPU_FACTOR_MAX: f64 = 15.0;
const MEMORY_FACTOR_MAX: f64 = 11.0;

const HEADER: [&str; 10] = [
    "row",
    "sizes",
    "server",
    "CPU time",
    "factor",
    "growth of memory",
    "factor",
    "time, larger size",
    "CPU time / ZooKeeper's",
    "time / ZooKeeper's",
];

/// Returns the table as Markdown.
pub(crate) fn section(results: &GrowthResults) -> String {
    let mut out = format!(
        "## Growth\n\n{}\n\nThe larger size is ten times the work. CPU time and memory are those of all \
         three members. A factor above {CPU_FACTOR_MAX} for CPU time or above {MEMORY_FACTOR_MAX} for \
         memory is flagged. \
         The ratios are those of the larger size.\n\n| {} |\n|---|---|---|{}\n",
        results.about.summary(),
        HEADER.join(" | "),
        "---:|".repeat(HEADER.len() - 3)
    );

    let mut notes = Vec::new();
    for (dimension, used) in &results.dimensions {
        let id = dimension.id;
        let description = dimension.description;
        let sizes = dimension.sizes(results.about.small).map(|size| thousands(size as f64)).join(" → ");
        for (side, usage) in used {
            let zookeeper = if *side == Side::Corral { used.get(&Side::ZooKeeper) } else { None };
            let ratios = zookeeper.map_or_else(|| "– | –".into(), |other| format_ratios(usage[1], other[1]));
            let server = side.name();
            let cells = cells(*usage).join(" | ");
            let _written =
                writeln!(out, "| `{id}` | {sizes} {description} | {server} | {cells} | {ratios} |");
            if usage.iter().any(|trial| trial.leader_changed) {
                notes.push(format!("{id} with {server}: the leader changed"));
            }
        }
    }

    notes.extend(results.failures.iter().map(|failure| format!("Failed: {failure}")));
    if !notes.is_empty() {
        let _written = writeln!(out, "\n* {}", notes.join("\n* "));
    }
    out
}

/// Formats what one server used at both sizes.
pub(super) fn format_usage(usage: [TrialUsage; 2]) -> String {
    let [cpu, cpu_factor, memory, memory_factor, time] = cells(usage);
    format!("CPU time {cpu}, factor {cpu_factor}; memory {memory}, factor {memory_factor}; time {time}")
}

fn cells([smaller, larger]: [TrialUsage; 2]) -> [String; 5] {
    let mebibytes = |usage: TrialUsage| usage.memory_bytes / f64::from(1 << 20);
    [
        format!("{} → {}", format_seconds(smaller.cpu_s), format_seconds(larger.cpu_s)),
        format_factor(smaller.cpu_s, larger.cpu_s, CPU_FACTOR_MAX),
        format!("{:.1} → {:.1} MiB", mebibytes(smaller), mebibytes(larger)),
        format_factor(smaller.memory_bytes, larger.memory_bytes, MEMORY_FACTOR_MAX),
        format_seconds(larger.elapsed_s),
    ]
}

fn format_factor(smaller: f64, larger: f64, max: f64) -> String {
    match larger / smaller {
        _ if smaller <= 0.0 => "–".into(),
        factor if factor > max => format!("**{factor:.1}, above {max}**"),
        factor => format!("{factor:.1}"),
    }
}

fn format_ratios(corral: TrialUsage, zookeeper: TrialUsage) -> String {
    format!("{:.2} | {:.2}", corral.cpu_s / zookeeper.cpu_s, corral.elapsed_s / zookeeper.elapsed_s)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn factors_above_their_limits_are_flagged() {
        let factors = |cpu_s, memory_bytes| {
            let smaller = TrialUsage { elapsed_s: 1.0, cpu_s: 1.0, memory_bytes: 1.0, leader_changed: false };
            let [_, cpu, _, memory, _] = cells([smaller, TrialUsage { cpu_s, memory_bytes, ..smaller }]);
            [cpu, memory]
        };
        assert_eq!(factors(15.0, 11.0), ["15.0", "11.0"]);
        assert_eq!(factors(15.1, 11.1), ["**15.1, above 15**", "**11.1, above 11**"]);
    }
}
