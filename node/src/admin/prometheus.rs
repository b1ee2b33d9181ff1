//! Writes the metrics of a member in Prometheus' text format.
//!
//! Metrics that ZooKeeper has keep ZooKeeper's names, without a suffix unless
//! `corral.metricsTotalSuffix` is set. Corral's own names begin with `corral_`, and their counters
//! end in `_total`.
use std::fmt::{self, Write as _};

use prometheus_client::encoding::{EncodeMetric, MetricEncoder, text};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{self, ConstGauge};
use prometheus_client::registry::Registry;

use super::gauges::{Gauge, GaugeValue, corral_gauges, prometheus_gauges, zookeeper_gauges};
use super::monitor::{divisor, escaped, prometheus_quantiles};
use super::report::Report;
use crate::metrics::{Detail, Distribution, Quantiles, Sample, Unit, Value};

/// The last line of the text format.
const END: &str = "# EOF\n";

/// The content type of the answer. OpenMetrics requires the suffix `_total` for counters; the older
/// text format does not.
pub(super) const fn content_type(report: &Report<'_>) -> &'static str {
    if report.config.metrics_total_suffix {
        "application/openmetrics-text; version=1.0.0; charset=utf-8"
    } else {
        "text/plain; version=0.0.4; charset=utf-8"
    }
}

/// All metrics with their current values. The registry is built for each request, because most
/// values are computed on request.
pub(super) fn metrics(report: &Report<'_>) -> String {
    let suffix = report.config.metrics_total_suffix;
    let (mut registry, mut summaries) = (Registry::default(), String::new());
    for gauge in zookeeper_gauges(report) {
        put_gauge(&mut registry, gauge);
    }
    for sample in &report.samples {
        put_sample(&mut registry, &mut summaries, sample, suffix);
    }
    for gauge in prometheus_gauges(report).into_iter().chain(corral_gauges(report)) {
        put_gauge(&mut registry, gauge);
    }
    let help = "CPU time of the process in seconds";
    registry.register("process_cpu_seconds", help, ConstCounter::new(report.host.cpu_seconds));
    for sample in &report.corral_samples {
        put_sample(&mut registry, &mut summaries, sample, true);
    }
    let mut out = String::new();
    // Writing to a String cannot fail.
    let _ = text::encode(&mut out, &registry);
    // Summaries are written by hand, because the library does not support them.
    out.truncate(out.len() - END.len());
    if !suffix {
        out = convert_to_text_format(&out);
    }
    out + &summaries + END
}

fn put_gauge(registry: &mut Registry, Gauge { name, help, value }: Gauge) {
    match value {
        GaugeValue::Integer(whole) => registry.register(name, help, ConstGauge::new(whole)),
        GaugeValue::Float(float) => registry.register(name, help, ConstGauge::new(float)),
    }
}

/// Registers a sample, or writes it to `summaries`. `suffix` selects whether the name of a counter
/// ends in `_total`.
fn put_sample(registry: &mut Registry, summaries: &mut String, sample: &Sample, suffix: bool) {
    let (name, help) = (sample.name, sample.help);
    match &sample.value {
        Value::Count(count) if suffix => registry.register(name, help, ConstCounter::new(*count)),
        Value::Count(count) => registry.register(name, help, UnsuffixedCounter(*count)),
        Value::LabelledCount { label, counts } => {
            let family = Family::<[(&'static str, &'static str); 1], Counter>::default();
            for (value, count) in counts {
                family.get_or_create(&[(*label, *value)]).inc_by(*count);
            }
            registry.register(name, help, family);
        }
        Value::KeyedCount(counts) => {
            let total = if suffix { "_total" } else { "" };
            let _ = writeln!(summaries, "# HELP {name} {help}.\n# TYPE {name} counter");
            for (key, count) in counts {
                let _ = writeln!(summaries, "{name}{total}{{key=\"{}\"}} {count}", escaped(key));
            }
        }
        Value::Level(level) => registry.register(name, help, ConstGauge::new(*level)),
        Value::KeyedLevel(levels) => {
            let family = Family::<[(&'static str, String); 1], gauge::Gauge>::default();
            for (key, level) in levels {
                family.get_or_create(&[("key", escaped(key))]).set(*level);
            }
            registry.register(name, help, family);
        }
        Value::Summary { unit, detail, distribution } => {
            let _ = write_summary(summaries, name, help, *unit, *detail, &[(None, *distribution)]);
        }
        Value::KeyedSummary { unit, distributions } => {
            let distributions: Vec<_> = distributions
                .iter()
                .map(|(key, distribution)| (Some(key.as_str()), (*distribution, Quantiles::default())))
                .collect();
            let _ = write_summary(summaries, name, help, *unit, Detail::Basic, &distributions);
        }
    }
}

/// Converts counters to the older text format. The library writes OpenMetrics, where a counter
/// `name` has samples `name_total`. In the older format both must have the same name.
fn convert_to_text_format(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for family in text.split_inclusive("# HELP ") {
        let name = family.split(' ').next().unwrap_or_default();
        if family.contains(&format!("\n{name}_total")) {
            let renamed = family.replacen(name, &format!("{name}_total"), 1);
            out += &renamed.replacen(&format!("# TYPE {name} "), &format!("# TYPE {name}_total "), 1);
        } else {
            out += family;
        }
    }
    out
}

/// A counter that is encoded without the suffix `_total`.
#[derive(Debug)]
struct UnsuffixedCounter(u64);

impl EncodeMetric for UnsuffixedCounter {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        encoder.encode_gauge(&i64::try_from(self.0).unwrap_or(i64::MAX))
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Counter
    }
}

/// Writes count, sum and quantiles of one summary, or count and sum for each key of a keyed one.
fn write_summary(
    out: &mut String,
    name: &str,
    help: &str,
    unit: Unit,
    detail: Detail,
    distributions: &[(Option<&str>, (Distribution, Quantiles))],
) -> fmt::Result {
    writeln!(out, "# HELP {name} {help}.\n# TYPE {name} summary")?;
    let shown = |amount: u64| in_unit(amount, unit);
    for (key, (distribution, quantiles)) in distributions {
        let Some(key) = key else {
            for (quantile, amount) in prometheus_quantiles(quantiles, detail) {
                // There is no median without values.
                let amount = if distribution.count == 0 { "NaN".to_owned() } else { shown(amount) };
                writeln!(out, "{name}{{quantile=\"{quantile}\"}} {amount}")?;
            }
            writeln!(out, "{name}_count {}\n{name}_sum {}", distribution.count, shown(distribution.sum))?;
            continue;
        };
        let key = escaped(key);
        writeln!(out, "{name}_count{{key=\"{key}\"}} {}", distribution.count)?;
        writeln!(out, "{name}_sum{{key=\"{key}\"}} {}", shown(distribution.sum))?;
    }
    Ok(())
}

/// Converts microseconds to milliseconds, the unit of ZooKeeper's metrics.
#[expect(clippy::cast_precision_loss, reason = "three decimals are enough")]
fn in_unit(amount: u64, unit: Unit) -> String {
    match unit {
        Unit::Plain => amount.to_string(),
        Unit::Micros => (amount as f64 / divisor(unit) as f64).to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::test_report::{ensemble, report};
    use consensus::Role;

    #[test]
    fn metrics_of_a_leader() {
        let text = metrics(&report(&ensemble(), Role::Leader));
        // Samples with labels have no fixed order.
        let mut lines: Vec<&str> = text.lines().collect();
        for labelled in lines.chunk_by_mut(|one, other| one.contains('{') == other.contains('{')) {
            if labelled[0].contains('{') {
                labelled.sort_unstable();
            }
        }
        insta::assert_snapshot!(lines.join("\n"));
    }
}
