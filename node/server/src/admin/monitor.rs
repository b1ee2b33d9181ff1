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

use super::gauges::{GaugeValue, corral_gauges, integer, zookeeper_gauges};
use super::report::Report;

/// Receives one metric. Its name comes in parts, which spares hundreds of allocations.
type Put<'a> = dyn FnMut(&[&str], GaugeValue) + 'a;

/// Visits all metrics: first ZooKeeper's gauges, counters and summaries, then Corral's own.
pub(super) fn visit_metrics(report: &Report<'_>, put: &mut Put<'_>) {
    zookeeper_gauges(report).into_iter().for_each(|gauge| put(&[gauge.name], gauge.value));
    report.samples.iter().for_each(|sample| put_sample(put, sample));

    // With the Prometheus provider, ZooKeeper reports only the Prometheus names. Corral reports
    // both sets, because its monitors may read the others.
    if report.config.metrics.is_some() {
        report.samples.iter().flat_map(with_prometheus_names).for_each(|(name, value)| put(&[&name], value));
    }

    corral_gauges(report).into_iter().for_each(|gauge| put(&[gauge.name], gauge.value));
    // Skip keyed metrics: in ZooKeeper's format their names would begin with the key instead of
    // `corral_`.
    let corral_samples =
        report.corral_samples.iter().filter(|sample| !matches!(sample.value, Value::KeyedLevel(_)));
    corral_samples.for_each(|sample| put_sample(put, sample));
}

fn put_sample(put: &mut Put<'_>, sample: &Sample) {
    let name = sample.name;
    match &sample.value {
        Value::Count(count) => put(&[name], integer(*count)),
        Value::LabelledCount { counts, .. } => {
            put(&[name], integer(counts.iter().map(|(_, count)| count).sum()));
        }
        Value::KeyedCount(counts) => {
            counts.iter().for_each(|(key, count)| put(&[key, "_", name], integer(*count)));
        }
        Value::Level(level) => put(&[name], GaugeValue::Integer(*level)),
        Value::KeyedLevel(levels) => {
            levels.iter().for_each(|(key, level)| put(&[key, "_", name], GaugeValue::Integer(*level)));
        }
        Value::Summary { unit, detail, distribution: (distribution, quantiles) } => {
            put_distribution(put, name, *unit, distribution);
            if *detail == Detail::Advanced {
                put_quantiles(put, name, *unit, quantiles);
            }
        }
        Value::KeyedSummary { unit, distributions } => {
            for (key, distribution) in distributions {
                put_distribution(put, &format!("{key}_{name}"), *unit, distribution);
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

fn put_distribution(put: &mut Put<'_>, name: &str, unit: Unit, distribution: &Distribution) {
    let divisor = divisor(unit);
    #[expect(clippy::cast_precision_loss, reason = "the divisor is 1 or 1,000")]
    put(&["avg_", name], GaugeValue::Float(distribution.mean() / divisor as f64));
    put(&["min_", name], integer(distribution.min_or_zero() / divisor));
    put(&["max_", name], integer(distribution.max / divisor));
    put(&["cnt_", name], integer(distribution.count));
    put(&["sum_", name], integer(distribution.sum / divisor));
}

fn put_quantiles(put: &mut Put<'_>, name: &str, unit: Unit, quantiles: &Quantiles) {
    let Quantiles { p50, p90: _, p95, p99, p999 } = *quantiles;
    for (prefix, amount) in [("p50_", p50), ("p95_", p95), ("p99_", p99), ("p999_", p999)] {
        put(&[prefix, name], integer(amount / divisor(unit)));
    }
}

/// The divisor that converts from the measured unit to the unit that operators see.
pub(super) const fn divisor(unit: Unit) -> u64 {
    match unit {
        Unit::Micros => 1_000,
        Unit::Plain => 1,
    }
}
