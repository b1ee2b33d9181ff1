//! Writes the report as Markdown.

use std::fmt::Write as _;

use crate::environment::Environment;
use crate::labels::{figure_name, format_spread};
use crate::load::THREADS;
use crate::resource_table;
use crate::results::{Results, Side};
use crate::scenarios::SCENARIOS;
use crate::summary::{FigureSummary, delays, summarize};

/// Returns the report, with the section about applications and with links to these charts. Each
/// chart has a title and a path.
pub(crate) fn report(results: &Results, applications: Option<&str>, charts: &[(String, String)]) -> String {
    let mut out = String::from("# Comparison of Corral with other servers\n\n");
    out.push_str("[Measuring](README.md#what-make-compare-runs) describes the servers.\n\n");
    out.push_str(&header(&results.about));
    for delay_ms in delays(results) {
        let mut summaries = summarize(results, delay_ms);
        summaries.retain(|it| it.scenario.figures.contains(&it.figure));
        let _written = write!(out, "\n## {}\n\n", delay_heading(delay_ms));
        if delay_ms > 0.0 {
            out.push_str("Corral runs with `corral.overlapSyncs=true`.\n\n");
        }
        out.push_str("Medians of all runs, with minimum and maximum if there were several.\n\n");
        out.push_str(&table(&summaries));
        out.push_str(&resource_table::table(results, delay_ms));
    }
    if let Some(section) = applications {
        let _written = write!(out, "\n{section}");
    }
    if !charts.is_empty() {
        out.push_str("\n## Charts\n\n");
    }
    for (title, path) in charts {
        let _written = writeln!(out, "![{title}]({path})");
    }
    out.push_str(&omissions(results));
    out
}

fn header(environment: &Environment) -> String {
    let mut out = String::new();
    let mut line = |text: String| out.extend([&text, "\n"]);
    if environment.peer_tls {
        line("The members use TLS between each other, except in the loads `join` and `slow`.\n".into());
    }
    if environment.small {
        line("**A small run, as in the test suite: its figures mean nothing.**\n".into());
    }
    if environment.is_cold() {
        line(
            "**ZooKeeper was not warmed up**, so its figures are too low: its three JVMs were still \
             compiling code on the same cores. On two cores, it answered twice as many requests after \
             60 s of load as after 8 s.\n"
                .into(),
        );
    }
    if environment.is_debug() {
        line("**Corral is a debug build.**\n".into());
    }
    line(format!("* Measured on {}, commit {}", environment.date, environment.commit));
    line(format!(
        "* Machine: {}, {} cores, {:.1} GiB of memory, {}; it runs the three members and the load generator, \
         with one disk for all; load average before the start {}",
        environment.processor,
        environment.cores,
        environment.memory_gib,
        environment.kernel,
        environment.load_average
    ));
    line(format!("* Corral: {}", environment.corral));
    line(format!("* ZooKeeper: {}, {}", environment.zookeeper, environment.java));
    line(format!("* JVM options of each ZooKeeper member: `{}`", environment.jvm.join(" ")));
    if !environment.etcd.is_empty() {
        line(format!("* etcd: {}, with default settings and a gRPC load generator", environment.etcd));
    }
    line(
        "* ZooKeeper and Corral: `tickTime` 2000, `initLimit` 10, `syncLimit` 5, otherwise defaults; every write is \
         synced to disk"
            .into(),
    );
    line(format!(
        "* Runs of each load: up to {} with each server, in turn, with new members and empty disks; {} s measured \
         after a warm-up, which takes {} s for ZooKeeper",
        environment.turns, environment.seconds, environment.warmup
    ));
    line(format!(
        "* The load generator is `corral bench` with {THREADS} threads; if it uses as many cores, it is the \
         bottleneck"
    ));
    line(
        "* Values have 100 bytes; connections are spread over the members, beginning with a follower".into(),
    );
    out
}

fn delay_heading(delay_ms: f64) -> String {
    if delay_ms == 0.0 { "Disk at full speed".into() } else { format!("Each sync {delay_ms} ms slower") }
}

/// Returns the main table, with columns for the servers that have run.
fn table(summaries: &[FigureSummary]) -> String {
    let has_run = |side: &Side| summaries.iter().any(|summary| summary.of_server(*side).is_some());
    let sides = Side::ALL.into_iter().filter(has_run);
    let others = sides.clone().filter(|side| *side != Side::Corral);
    let names = sides.clone().map(|side| side.name().to_owned());
    let columns: Vec<String> =
        names.chain(others.clone().map(|it| format!("Corral / {}", it.name()))).collect();
    let mut out =
        format!("| load | figure | {} |\n|---|---|{}\n", columns.join(" | "), "---:|".repeat(columns.len()));
    for summary in summaries {
        let values =
            sides.clone().map(|side| summary.of_server(side).map(|it| format_spread(summary.figure, it)));
        let ratios = others.clone().map(|other| summary.ratio(other).map(|ratio| format!("{ratio:.2}")));
        let cells: Vec<String> =
            values.chain(ratios).map(|cell| cell.unwrap_or_else(|| "–".into())).collect();
        let (load, figure) = (summary.scenario.description, figure_name(summary.figure));
        let _written = writeln!(out, "| {load} | {figure} | {} |", cells.join(" | "));
    }
    out
}

/// Lists the scenarios that were not measured or failed.
fn omissions(results: &Results) -> String {
    let missing: Vec<&str> = SCENARIOS
        .iter()
        .filter(|scenario| results.takes.iter().all(|run| run.row != scenario.id))
        .map(|scenario| scenario.description)
        .collect();
    let mut out = String::new();
    if !missing.is_empty() {
        let _written = writeln!(out, "\nNot measured in this run: {}.", missing.join("; "));
    }
    if !results.failures.is_empty() {
        out.push_str("\nFailed, and not included in the medians:\n\n");
    }
    for failure in &results.failures {
        let _written = writeln!(out, "* {failure}");
    }
    out
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::resource_usage::MemberUsage;
    use crate::results::{Measured, Run};
    use crate::scenarios::Figure;

    fn run(row: &str, delay_ms: f64, turn: u32, side: Side, figures: &[(Figure, f64)]) -> Run {
        let member = |id, user_s, mebibytes: u64| MemberUsage {
            id,
            leads: id == 1,
            user_s,
            system_s: 0.5,
            resident_bytes: mebibytes << 20,
        };
        let measured = Measured {
            figures: figures.iter().copied().collect::<BTreeMap<_, _>>(),
            members: vec![member(1, 2.5, 300), member(2, 1.5, 200), member(3, 0.5, 100)],
            sync_mean_ms: Some(delay_ms + 0.5),
            ..Measured::default()
        };
        Run { row: row.into(), delay_ms, turn, side, measured }
    }

    #[test]
    fn report_of_a_full_run() {
        use Figure::{CpuPerMillion, P99Us, Rate, Resident, ResidentPerZnode};
        use Side::{Corral, Etcd, Floor, ZooKeeper};
        let set =
            |rate, p99, cpu| [(Rate, rate), (P99Us, p99), (CpuPerMillion, cpu), (Resident, 314_572_800.0)];
        let runs = vec![
            run("set-32x16", 0.0, 1, ZooKeeper, &set(20_000.0, 30_000.0, 60.0)),
            run("set-32x16", 0.0, 1, Corral, &set(110_000.0, 9_000.0, 12.0)),
            run("set-32x16", 0.0, 1, Etcd, &set(10_000.0, 90_000.0, 150.0)),
            run("set-32x16", 0.0, 1, Floor, &[(Rate, 420_000.0)]),
            run("set-32x16", 0.0, 2, ZooKeeper, &set(22_000.0, 33_000.0, 66.0)),
            run("set-32x16", 0.0, 2, Corral, &set(100_000.0, 900.0, 18.0)),
            run("set-32x16", 2.0, 1, ZooKeeper, &set(10_000.0, 30_000.0, 60.0)),
            run("set-32x16", 2.0, 1, Corral, &set(40_000.0, 12_000.0, 12.0)),
            run("tree", 0.0, 1, Corral, &[(Resident, 524_288_000.0), (ResidentPerZnode, 359.1)]),
        ];
        let environment = Environment {
            date: "2027-01-02 03:04 UTC".into(),
            processor: "A processor".into(),
            cores: 4,
            memory_gib: 15.6,
            kernel: "Linux 6.1".into(),
            load_average: "0.01".into(),
            commit: "0123456789".into(),
            corral: "corral 0.1.0".into(),
            zookeeper: "3.9.5-0".into(),
            java: "OpenJDK 17".into(),
            jvm: vec!["-Xmx2g".into()],
            etcd: "3.5.1".into(),
            turns: 2,
            seconds: 20.0,
            warmup: 15.0,
            small: false,
            peer_tls: false,
        };
        let failures = vec!["told-1000 with ZooKeeper, 0 ms, run 1: a watcher received no event".to_owned()];
        let charts = [("per second".to_owned(), "report/throughput-0ms.svg".to_owned())];
        insta::assert_snapshot!(report(
            &Results { about: environment, takes: runs, failures },
            None,
            &charts
        ));
    }

    #[test]
    fn report_warns_of_small_cold_and_debug_runs() {
        let environment = Environment {
            small: true,
            corral: "corral 0.1.0 (a debug build)".into(),
            ..Environment::default()
        };
        let text =
            report(&Results { about: environment, takes: Vec::new(), failures: Vec::new() }, None, &[]);
        for warning in ["**A small run", "**ZooKeeper was not warmed up**", "**Corral is a debug build.**"] {
            assert!(text.contains(warning), "the report lacks {warning}: {text}");
        }
    }
}
