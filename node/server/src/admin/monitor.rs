//! Flattens all metrics into names and numbers, for `mntr` and the AdminServer's `monitor`.
//!
//! These formats have no labels or metric types, so one [`Sample`] may become several names:
//!
//! | sample | names |
//! |---|---|
//! | a counter (`Count`) or a gauge (`Level`) | `NAME` |
//! | a *keyed* one, which has a value for each key | `KEY_NAME` |
//! | a *summary* of a distribution | `avg_NAME`, `min_NAME`, `max_NAME`, `cnt_NAME`, `sum_NAME` |
//! | an *advanced* summary | also `p50_NAME`, `p95_NAME`, `p99_NAME`, `p999_NAME` |
//!
//! See `proto/protocol.md`, "Kinds and naming".
use node_telemetry::metrics::{Detail, Distribution, Quantiles, Sample, Unit, Value};

use super::gauges::{Gauge, GaugeValue, corral_gauges, integer, zookeeper_gauges};
use super::report::Report;

/// All metrics by name: first ZooKeeper's gauges, counters and summaries, then Corral's own.
pub(super) fn all_metrics(report: &Report<'_>) -> Vec<(String, GaugeValue)> {
    let mut all = Vec::new();
    let named = |Gauge { name, value, .. }| (name.to_owned(), value);

    all.extend(zookeeper_gauges(report).into_iter().map(named));
    report.samples.iter().for_each(|sample| put_sample(&mut all, sample));

    // With the Prometheus provider, ZooKeeper reports only the Prometheus names. Corral reports
    // both sets, because its monitors may read the others.
    if report.config.metrics.is_some() {
        all.extend(report.samples.iter().flat_map(with_prometheus_names));
    }

    all.extend(corral_gauges(report).into_iter().map(named));
    // Skip keyed metrics: in ZooKeeper's format their names would begin with the key instead of
    // `corral_`.
    let corral_samples =
        report.corral_samples.iter().filter(|sample| !matches!(sample.value, Value::KeyedLevel(_)));
    corral_samples.for_each(|sample| put_sample(&mut all, sample));
    all
}

fn put_sample(all: &mut Vec<(String, GaugeValue)>, sample: &Sample) {
    let name = sample.name;
    match &sample.value {
        Value::Count(count) => all.push((name.to_owned(), integer(*count))),
        Value::LabelledCount { counts, .. } => {
            all.push((name.to_owned(), integer(counts.iter().map(|(_, count)| count).sum())));
        }
        Value::KeyedCount(counts) => {
            all.extend(counts.iter().map(|(key, count)| (format!("{key}_{name}"), integer(*count))));
        }
        Value::Level(level) => all.push((name.to_owned(), GaugeValue::Integer(*level))),
        Value::KeyedLevel(levels) => {
            all.extend(
                levels.iter().map(|(key, level)| (format!("{key}_{name}"), GaugeValue::Integer(*level))),
            );
        }
        Value::Summary { unit, detail, distribution: (distribution, quantiles) } => {
            put_distribution(all, name, *unit, distribution);
            if *detail == Detail::Advanced {
                put_quantiles(all, name, *unit, quantiles);
            }
        }
        Value::KeyedSummary { unit, distributions } => {
            for (key, distribution) in distributions {
                put_distribution(all, &format!("{key}_{name}"), *unit, distribution);
            }
        }
    }
}

/// The values of a sample that ZooKeeper's Prometheus provider names differently.
fn with_prometheus_names(Sample { name, value, .. }: &Sample) -> Vec<(String, GaugeValue)> {
    let totals = |label: &str, unit: Unit, distribution: &Distribution| {
        [("count", distribution.count), ("sum", distribution.sum / divisor(unit))]
            .map(|(suffix, amount)| (format!("{name}_{suffix}{label}"), integer(amount)))
    };
    let keyed = |key: &str, value| (format!("{name}{}", key_label(key)), value);

    match value {
        Value::Count(_) | Value::LabelledCount { .. } | Value::Level(_) => Vec::new(),
        Value::KeyedCount(counts) => counts.iter().map(|(key, count)| keyed(key, integer(*count))).collect(),
        Value::KeyedLevel(levels) => {
            levels.iter().map(|(key, level)| keyed(key, GaugeValue::Integer(*level))).collect()
        }
        Value::Summary { unit, detail, distribution: (distribution, quantiles) } => {
            prometheus_quantiles(quantiles, *detail)
                .map(|(quantile, amount)| {
                    (format!("{name}{{quantile=\"{quantile}\"}}"), integer(amount / divisor(*unit)))
                })
                .chain(totals("", *unit, distribution))
                .collect()
        }
        Value::KeyedSummary { unit, distributions } => distributions
            .iter()
            .flat_map(|(key, distribution)| totals(&key_label(key), *unit, distribution))
            .collect(),
    }
}

/// The quantiles of the Prometheus provider. As in ZooKeeper, a basic summary has only the median.
pub(super) fn prometheus_quantiles(
    quantiles: &Quantiles,
    detail: Detail,
) -> impl Iterator<Item = (&str, u64)> {
    let all = [("0.5", quantiles.p50), ("0.9", quantiles.p90), ("0.99", quantiles.p99)];
    all.into_iter().take(if detail == Detail::Advanced { all.len() } else { 1 })
}

/// The label of a keyed metric, in braces. The key is escaped, because it may be a znode's name.
pub(super) fn key_label(key: &str) -> String {
    let escaped = key.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
    format!("{{key=\"{escaped}\"}}")
}

fn put_distribution(
    all: &mut Vec<(String, GaugeValue)>,
    name: &str,
    unit: Unit,
    distribution: &Distribution,
) {
    let divisor = divisor(unit);
    #[expect(clippy::cast_precision_loss, reason = "the divisor is 1 or 1,000")]
    all.push((format!("avg_{name}"), GaugeValue::Float(distribution.mean() / divisor as f64)));
    for (prefix, amount) in [("min", distribution.min_or_zero()), ("max", distribution.max)] {
        all.push((format!("{prefix}_{name}"), integer(amount / divisor)));
    }
    all.push((format!("cnt_{name}"), integer(distribution.count)));
    all.push((format!("sum_{name}"), integer(distribution.sum / divisor)));
}

fn put_quantiles(all: &mut Vec<(String, GaugeValue)>, name: &str, unit: Unit, quantiles: &Quantiles) {
    let Quantiles { p50, p90: _, p95, p99, p999 } = *quantiles;
    for (prefix, amount) in [("p50", p50), ("p95", p95), ("p99", p99), ("p999", p999)] {
        all.push((format!("{prefix}_{name}"), integer(amount / divisor(unit))));
    }
}

/// The divisor that converts from the measured unit to the unit that operators see.
pub(super) const fn divisor(unit: Unit) -> u64 {
    match unit {
        Unit::Micros => 1_000,
        Unit::Plain => 1,
    }
}
