//! Generates the manual's tables of metrics from the `/metrics` page of a real leader.
//!
//! The leader of an ensemble reports every metric that a follower or a standalone member does. A
//! metric without a series, such as that of a certificate on a member without TLS, still has its
//! lines `# HELP` and `# TYPE`. The tables use only these lines, so they need no TLS and no quota.

use std::collections::BTreeMap;

use harness::manual::check_generated_part;
use harness::{Ensemble, EnsembleOptions, wait};

/// Gauges that a member reports only once it leads, and has measured its disks.
const LATE_GAUGES: [&str; 3] = ["leader_uptime", "corral_feature_level_supported", "corral_disk_free_bytes"];

/// What the `/metrics` page says about one metric.
struct Metric<'a> {
    kind: &'a str,
    help: &'a str,
}

/// Metrics by name.
type Metrics<'a> = BTreeMap<&'a str, Metric<'a>>;

#[test]
fn documentation_lists_every_metric() {
    // The default limit depends on the host, and a member without a limit has no gauge for it.
    let options = EnsembleOptions::members(3).with_admin().with_config_line("corral.memoryMaxMiB=204");
    let ensemble = Ensemble::start(&options);

    let (prometheus, mntr) = wait::until("a leader reported all its metrics", || {
        let leader = ensemble.leader()?;
        let prometheus = ensemble.page(leader, "/metrics");
        let mntr = ensemble.four_letter(leader, "mntr").ok()?;
        let is_complete =
            LATE_GAUGES.into_iter().all(|name| prometheus.contains(name) && mntr.contains(name));
        is_complete.then_some((prometheus, mntr))
    });

    check_generated_part("docs/reference/metrics.md", &tables(&parse(&prometheus), &mntr));
}

/// Reads the lines `# HELP name text` and `# TYPE name kind`, which come in pairs.
fn parse(prometheus: &str) -> Metrics<'_> {
    let helps = prometheus.lines().filter_map(|line| line.strip_prefix("# HELP "));
    let kinds = prometheus.lines().filter_map(|line| line.strip_prefix("# TYPE "));

    let mut metrics = Metrics::new();
    for (help_line, kind_line) in helps.zip(kinds) {
        let (name, help) = help_line.split_once(' ').expect("a metric has a help text");
        let (typed_name, kind) = kind_line.split_once(' ').expect("a metric has a type");
        assert_eq!(name, typed_name);
        metrics.insert(name, Metric { kind, help: help.trim_end_matches('.') });
    }
    metrics
}

/// One section each for Corral's metrics, those of the process, and those with ZooKeeper's names.
fn tables(metrics: &Metrics<'_>, mntr: &str) -> String {
    let mut corral_rows = Vec::new();
    let mut process_rows = Vec::new();
    let mut zookeeper_rows = Vec::new();

    for (name, Metric { kind, help }) in metrics {
        if name.starts_with("corral_") {
            let in_mntr = if is_in_mntr(name, mntr) { "yes" } else { "no" };
            corral_rows.push(format!("| `{name}` | {kind} | {in_mntr} | {help} |\n"));
        } else if name.starts_with("process_") {
            process_rows.push(format!("| `{name}` | {kind} | {help} |\n"));
        } else {
            zookeeper_rows.push(format!("| `{name}` | {kind} | {help} |\n"));
        }
    }

    format!(
        "## Corral's metrics\n\n\
         | metric | type | in `mntr` | meaning |\n|---|---|---|---|\n{corral}\n\
         ## Process metrics\n\n\
         | metric | type | meaning |\n|---|---|---|\n{process}\n\
         ## ZooKeeper's metrics\n\n\
         | metric | type | meaning |\n|---|---|---|\n{zookeeper}",
        corral = corral_rows.concat(),
        process = process_rows.concat(),
        zookeeper = zookeeper_rows.concat(),
    )
}

/// Whether `mntr` has one of Corral's metrics. It adds the prefix `zk_`, and omits `_total`.
fn is_in_mntr(name: &str, mntr: &str) -> bool {
    let line_start = format!("zk_{}\t", name.trim_end_matches("_total"));
    mntr.lines().any(|line| line.starts_with(&line_start))
}
