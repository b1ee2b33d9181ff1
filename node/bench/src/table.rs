//! Summarizes the results as a table.

use std::time::Duration;

use comfy_table::presets::UTF8_BORDERS_ONLY;
use comfy_table::{CellAlignment, Table};
use hdrhistogram::Histogram;
use serde::Serialize;

use crate::measurements::{Measurements, SLICE};
use crate::mix::SampleKind;

/// One row of the results, also in the JSON file. Latencies are in microseconds.
#[derive(Clone, Debug, Serialize)]
pub struct Row {
    /// Request type, or `all`.
    pub(crate) kind: String,
    /// Number of open connections.
    pub(crate) connections: u32,
    /// Number of replies.
    pub(crate) answers: u64,
    /// Replies per second.
    pub rate: f64,
    pub(crate) mean_us: f64,
    /// Median latency.
    pub p50_us: f64,
    pub(crate) p90_us: f64,
    /// Latency that 99 % of the replies do not exceed.
    pub p99_us: f64,
    pub(crate) p999_us: f64,
    pub(crate) max_us: f64,
}

/// Returns a row for each request type, and one for all if there are several.
pub(crate) fn rows(measurements: &Measurements, connections: u32, seconds: Duration) -> Vec<Row> {
    let row_of = |kind: &str, latencies: &Histogram<u64>, rate: f64| {
        let at = |quantile| latencies.value_at_quantile(quantile) as f64 / 1e3;
        Row {
            kind: kind.to_owned(),
            connections,
            answers: latencies.len(),
            rate,
            mean_us: latencies.mean() / 1e3,
            p50_us: at(0.5),
            p90_us: at(0.9),
            p99_us: at(0.99),
            p999_us: at(0.999),
            max_us: latencies.max() as f64 / 1e3,
        }
    };

    // Replies after the end belong to requests sent before it. They count for latency, not for
    // throughput.
    let whole_slices = u32::try_from(seconds.as_millis() / SLICE.as_millis()).unwrap_or(u32::MAX).max(1);
    let in_time: u64 = measurements.slices().iter().take(whole_slices as usize).sum();
    let all = measurements.all();
    // Converts a number of replies to a rate: the share that arrived in time, divided by that time.
    let rate_per_reply = in_time as f64 / all.len().max(1) as f64 / (SLICE * whole_slices).as_secs_f64();

    let mut rows: Vec<Row> = measurements
        .latencies()
        .map(|(kind, latencies)| row_of(kind.name(), latencies, latencies.len() as f64 * rate_per_reply))
        .collect();

    // A total over all watch events and the last event of each change would be meaningless.
    let is_fanout = rows.iter().any(|row| row.kind == SampleKind::LastWatchEvent.name());
    if rows.len() != 1 && !is_fanout {
        rows.push(row_of("all", &all, all.len() as f64 * rate_per_reply));
    }
    rows
}

/// Formats the rows as a table.
pub(crate) fn table(rows: &[Row]) -> String {
    let mut table = Table::new();
    table.load_style(UTF8_BORDERS_ONLY);
    table.set_header(["request", "clients", "answers", "per s", "mean", "p50", "p90", "p99", "p99.9", "max"]);

    for row in rows {
        table.add_row([
            row.kind.clone(),
            row.connections.to_string(),
            row.answers.to_string(),
            format!("{:.0}", row.rate),
            time(row.mean_us),
            time(row.p50_us),
            time(row.p90_us),
            time(row.p99_us),
            time(row.p999_us),
            time(row.max_us),
        ]);
    }

    for column in table.column_iter_mut().skip(1) {
        column.set_cell_alignment(CellAlignment::Right);
    }
    table.to_string()
}

fn time(microseconds: f64) -> String {
    match microseconds {
        us if us < 1e3 => format!("{us:.0} µs"),
        us if us < 1e5 => format!("{:.2} ms", us / 1e3),
        us => format!("{:.0} ms", us / 1e3),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    #[test]
    fn summarizes_latency_by_kind_and_in_total() {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let mut measurements = Measurements::new(start);
        for millis in 1..=100 {
            measurements.record_reply(SampleKind::Get, at(0), at(millis), 0);
        }
        measurements.record_reply(SampleKind::Set, at(0), at(950), 0);
        // After the end.
        measurements.record_reply(SampleKind::Set, at(0), at(1_050), 0);

        let rows = rows(&measurements, 8, Duration::from_secs(1));
        let summary: Vec<_> =
            rows.iter().map(|row| (row.kind.as_str(), row.answers, row.p50_us.round())).collect();

        assert_eq!(summary[0].0, "get");
        assert_eq!((summary[1].0, summary[1].1), ("set", 2));
        assert_eq!((summary[2].0, summary[2].1), ("all", 102));
        assert!((rows[2].rate - 101.0).abs() < 0.01, "{}", rows[2].rate);
        assert!((summary[0].2 - 50_000.0).abs() < 100.0, "{}", summary[0].2);
        insta::assert_snapshot!(table(&rows));
    }

    #[test]
    fn rate_does_not_depend_on_whole_slices() {
        let start = Instant::now();
        let mut measurements = Measurements::new(start);
        for millis in 0..250 {
            measurements.record_reply(SampleKind::Get, start, start + Duration::from_millis(millis), 0);
        }

        let rate = rows(&measurements, 1, Duration::from_millis(250))[0].rate;
        assert!((rate - 1_000.0).abs() < 0.01, "{rate}");
    }
}
