//! Formats numbers, times and user-supplied text for human readers.
use std::fmt::{self};

use machine::Millis;
pub(crate) use node_remote::text::rfc3339;
pub use node_remote::text::{visible, visible_json, visible_lines};

use super::Cell;

/// Formats a time for use in a sentence, as in `2026-03-01 09:14:02 UTC`.
pub fn time(time: Millis) -> String {
    format!("{} UTC", &Cell::Time(time).to_string()[..19])
}

/// Formats a duration, given in milliseconds, in a suitable unit.
pub(crate) fn millis(millis: Millis) -> String {
    Cell::millis(millis.max(0)).to_string()
}

/// Formats a duration, given in microseconds, in a suitable unit.
pub(crate) fn micros(micros: f32) -> String {
    Cell::Micros(micros).to_string()
}

/// A count with its noun, as in `1 watch` and `2 watches`.
pub(crate) fn counted(count: usize, noun: &str) -> String {
    let ending = if noun.ends_with("ch") || noun.ends_with("ss") { "es" } else { "s" };
    format!("{} {noun}{}", Cell::count(count), if count == 1 { "" } else { ending })
}

/// The heading that is displayed for a JSON key.
pub fn label(key: &str) -> String {
    // These keys are released and cannot change, but are too vague for a heading.
    let key = match key {
        "sync_ms" => "fsync",
        "log_sync_ms" => "log_fsync",
        "memory_bytes" | "state_bytes" => "data_size",
        "state_limit_bytes" => "data_size_limit",
        other => other,
    };

    key.trim_end_matches("_ms").trim_end_matches("_bytes").replace("_per_second", "/s").replace('_', " ")
}

/// A number with two or three significant digits.
fn rounded(value: f32) -> String {
    match value {
        0.0 => "0".to_owned(),
        ..0.995 => format!("{value:.2}"),
        ..9.95 => format!("{value:.1}"),
        _ => Cell::Count(value.round() as i64).to_string(),
    }
}

impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut scaled = |value: f32, units: &[(f32, &str)]| {
            let (size, unit) = units.iter().rfind(|(size, _)| value >= *size).unwrap_or(&units[0]);
            write!(f, "{} {unit}", rounded(value / size))
        };

        match self {
            Self::Bytes(bytes @ ..1_024) => write!(f, "{bytes} B"),
            Self::Bytes(bytes) => {
                scaled(*bytes as f32, &[(1_024.0, "KiB"), (1_048_576.0, "MiB"), (1_073_741_824.0, "GiB")])
            }
            Self::Micros(micros @ 0.5..99.5) => write!(f, "{micros:.0} µs"),
            Self::Micros(micros) => {
                scaled(*micros, &[(1e3, "ms"), (1e6, "s"), (6e7, "min"), (3.6e9, "h"), (8.64e10, "days")])
            }
            Self::Empty => f.write_str("-"),
            Self::Text(text) | Self::Path(text) | Self::Address(text) | Self::Link(text, _) => {
                f.write_str(text)
            }
            Self::State(text, _) => f.write_str(text),
            Self::Count(count @ -999..=999) => write!(f, "{count}"),
            Self::Count(count) => write!(f, "{},{:03}", Self::Count(count / 1_000), (count % 1_000).abs()),
            Self::Rate(rate) => f.write_str(&rounded(*rate)),
            Self::Time(time) => f.write_str(&rfc3339(*time).replace('T', " ").replace('Z', "")),
            Self::Zxid(zxid) => zxid.fmt(f),
            Self::Session(id) => id.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_a_unit_that_suits_them() {
        for (cell, text) in [
            (Cell::Count(-1_002_003), "-1,002,003"),
            (Cell::Bytes(1_023), "1023 B"),
            (Cell::Bytes(3 << 29), "1.5 GiB"),
            (Cell::Micros(4.0), "4 µs"),
            (Cell::Micros(420.0), "0.42 ms"),
            (Cell::Micros(12_400_000.0), "12 s"),
            (Cell::Rate(71_000.4), "71,000"),
            (Cell::Time(-5), "1970-01-01 00:00:00.000"),
            (Cell::Time(i64::MAX), "9999-12-31 23:59:59.999"),
        ] {
            assert_eq!(cell.to_string(), text);
        }
    }
}
