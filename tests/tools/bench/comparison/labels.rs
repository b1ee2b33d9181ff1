//! Formats the measured figures: their names, units and ranges.

use crate::scenarios::Figure;
use crate::summary::Spread;

/// Returns the name of a figure.
pub(crate) fn figure_name(figure: Figure) -> String {
    let name = match figure {
        Figure::Stale(pair) => return pair.to_string(),
        Figure::Rate => "per second",
        Figure::P50Us => "p50",
        Figure::P99Us => "p99",
        Figure::CpuPerMillion => "CPU time per million",
        Figure::Cpus => "busy cores",
        Figure::LoadCpus => "cores used by the load generator",
        Figure::Resident => "memory, largest member",
        Figure::ResidentPerZnode => "memory per znode",
        Figure::RestartMs => "restart of a member",
        Figure::Expired => "expired sessions",
        Figure::ReconnectMs => "until all are connected again",
        Figure::RateKept => "remaining throughput",
        Figure::P99Times => "p99, as a multiple of the undisturbed one",
        Figure::FollowerWriteUs => "write at a follower",
        Figure::LeaderWriteUs => "write at the leader",
        Figure::FollowerSyncUs => "`sync` at a follower",
        Figure::LeaderSyncUs => "`sync` at the leader",
        Figure::PauseMs => "median pause at the other members",
        Figure::LongestPauseMs => "longest pause at the other members",
        Figure::LeaderClientPauseMs => "median pause of the leader's client",
        Figure::Disconnects => "disconnects at the other members",
    };
    name.to_owned()
}

/// Formats a value with its unit.
pub(crate) fn format_value(figure: Figure, value: f64) -> String {
    match figure {
        Figure::Rate | Figure::Expired | Figure::Disconnects => thousands(value),
        Figure::P50Us | Figure::P99Us if value < 1e3 => format!("{value:.0} µs"),
        Figure::P50Us | Figure::P99Us => format!("{:.2} ms", value / 1e3),
        Figure::CpuPerMillion => format!("{value:.2} s"),
        Figure::Cpus => format!("{value:.3}"),
        Figure::LoadCpus => format!("{value:.2}"),
        Figure::Resident => mebibytes(value),
        Figure::ResidentPerZnode => format!("{value:.0} bytes"),
        Figure::FollowerWriteUs | Figure::LeaderWriteUs | Figure::FollowerSyncUs | Figure::LeaderSyncUs => {
            format_seconds(value / 1e6)
        }
        Figure::RestartMs
        | Figure::ReconnectMs
        | Figure::PauseMs
        | Figure::LongestPauseMs
        | Figure::LeaderClientPauseMs => format_seconds(value / 1e3),
        Figure::Stale(_) => format!("{:.1} %", value * 100.0),
        Figure::RateKept => format!("{:.0} %", value * 100.0),
        Figure::P99Times => format!("{value:.2}"),
    }
}

/// Formats the median, with minimum and maximum if they differ.
pub(crate) fn format_spread(figure: Figure, spread: Spread) -> String {
    format_spread_with(spread, |value| format_value(figure, value))
}

/// Like [`format_spread`], with any format of the values.
pub(crate) fn format_spread_with(
    Spread { median, min, max }: Spread,
    format: impl Fn(f64) -> String,
) -> String {
    let [median, min, max] = [median, min, max].map(format);
    if min == max { median } else { format!("{median} ({min}..{max})") }
}

/// Formats a time in seconds with a unit that suits it.
pub(crate) fn format_seconds(seconds: f64) -> String {
    match seconds {
        ..1e-3 => format!("{:.0} µs", seconds * 1e6),
        ..1.0 => format!("{:.1} ms", seconds * 1e3),
        _ => format!("{seconds:.2} s"),
    }
}

/// Formats a ratio, with more digits if it would otherwise be shown as zero.
pub(crate) fn format_ratio(ratio: f64) -> String {
    if ratio < 0.01 { format!("{ratio:.4}") } else { format!("{ratio:.2}") }
}

/// Formats a whole number with commas.
pub(crate) fn thousands(value: f64) -> String {
    let digits = format!("{value:.0}");
    let mut out = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            out.push(',');
        }
        out.push(digit);
    }
    out
}

fn mebibytes(bytes: f64) -> String {
    format!("{} MiB", thousands(bytes / f64::from(1 << 20)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_formatted_with_units() {
        assert_eq!(format_value(Figure::Rate, 1_234_567.4), "1,234,567");
        assert_eq!(format_value(Figure::Rate, 999.0), "999");
        assert_eq!(format_value(Figure::P99Us, 999.4), "999 µs");
        assert_eq!(format_value(Figure::P99Us, 12_345.0), "12.35 ms");
        assert_eq!(format_value(Figure::RateKept, 0.8), "80 %");
    }

    #[test]
    fn range_is_shown_only_if_values_differ() {
        let range = |median, min, max| format_spread(Figure::Rate, Spread { median, min, max });
        assert_eq!(range(5.0, 4.0, 1_000.0), "5 (4..1,000)");
        assert_eq!(range(5.0, 5.0, 5.0), "5");
    }
}
