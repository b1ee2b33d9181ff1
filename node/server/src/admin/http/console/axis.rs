//! Chooses the ticks of a plot's axes: round values in one unit, and round times.
use machine::Millis;
use node_explain::answer::Cell;

/// A value axis has at most this many steps.
const VALUE_STEPS_MAX: f64 = 5.0;

/// A time axis has at most this many steps, because more labels overlap on a phone.
const TIME_STEPS_MAX: Millis = 5;

/// The intervals that a time axis may use, in seconds.
const TIME_STEPS: [Millis; 11] = [2, 5, 10, 15, 30, 60, 120, 180, 300, 600, 900];

/// A mark on an axis.
pub(super) struct Tick {
    /// The distance from the start of the axis, in percent.
    pub(super) position: f64,
    pub(super) label: String,
}

/// Returns the ticks from 0 up to the first one at or above `highest`, and the value of that top
/// tick. `with_unit` converts a value to a [`Cell`], whose variant determines the unit.
pub(super) fn values(highest: f32, with_unit: fn(f32) -> Cell) -> (Vec<Tick>, f32) {
    // The units to choose from, each with its size.
    let units: &[(f64, &str)] = match with_unit(0.0) {
        Cell::Bytes(_) => &[(1.0, " B"), (1_024.0, " KiB"), (1_048_576.0, " MiB"), (1_073_741_824.0, " GiB")],
        Cell::Micros(_) => &[(1.0, " µs"), (1e3, " ms"), (1e6, " s")],
        Cell::Rate(_) => &[(1.0, "/s"), (1e3, "k/s"), (1e6, "M/s")],
        _ => &[(1.0, ""), (1e3, "k"), (1e6, "M")],
    };

    // Counts have no fractions, and a plot without values still needs an axis.
    let highest = f64::from(highest).max(VALUE_STEPS_MAX);
    let (size, unit) = units.iter().rfind(|(size, _)| highest >= *size).unwrap_or(&units[0]);

    // The step is the first of 1, 2, 5 or 10 times a power of ten that needs few enough ticks.
    let step_min = highest / size / VALUE_STEPS_MAX;
    let power = 10_f64.powf(step_min.log10().floor());
    let round = [1.0, 2.0, 5.0].map(|factor| factor * power).into_iter().find(|step| *step >= step_min);
    let step = round.unwrap_or(10.0 * power);
    let steps = (highest / size / step).ceil();

    let ticks = (0..=steps as u8).map(f64::from).map(|at| Tick {
        position: at / steps * 100.0,
        label: if at == 0.0 { "0".to_owned() } else { format!("{}{unit}", (at * step) as f32) },
    });
    (ticks.collect(), (steps * step * size) as f32)
}

/// Returns ticks at round times from `first` to `last`. Labels show seconds only if the ticks are
/// less than a minute apart.
pub(super) fn times(first: Millis, last: Millis) -> Vec<Tick> {
    let span = (last - first).max(1);
    let step = TIME_STEPS.iter().map(|seconds| seconds * 1_000).find(|step| span / step < TIME_STEPS_MAX);
    let step = step.unwrap_or(span);

    let label_length = if step < 60_000 { "00:00:00" } else { "00:00" }.len();
    // A tick stands at each multiple of the step between `first` and `last`.
    let ticks = ((first + step - 1) / step..=last / step).map(|at| Tick {
        position: (at * step - first) as f64 / span as f64 * 100.0,
        label: clock(at * step)[..label_length].to_owned(),
    });
    ticks.collect()
}

/// The time of day, as in `09:14:02`.
pub(super) fn clock(time: Millis) -> String {
    Cell::Time(time).to_string()[11..19].to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labels(ticks: &[Tick]) -> String {
        Vec::from_iter(ticks.iter().map(|tick| tick.label.as_str())).join(", ")
    }

    #[test]
    fn values_are_round_in_their_unit_and_cover_the_highest() {
        let [rate, micros, bytes, count]: [fn(f32) -> Cell; 4] =
            [Cell::Rate, Cell::Micros, |value| Cell::Bytes(value as u64), |value| Cell::Count(value as i64)];

        for (highest, cell, expected, top) in [
            (0.0, rate, "0, 1/s, 2/s, 3/s, 4/s, 5/s", 5.0),
            (71_000.0, rate, "0, 20k/s, 40k/s, 60k/s, 80k/s", 8e4),
            (130.0, micros, "0, 50 µs, 100 µs, 150 µs", 150.0),
            (1_000.0, micros, "0, 0.2 ms, 0.4 ms, 0.6 ms, 0.8 ms, 1 ms", 1_000.0),
            (1_100.0, micros, "0, 0.5 ms, 1 ms, 1.5 ms", 1_500.0),
            (2e7, micros, "0, 5 s, 10 s, 15 s, 20 s", 2e7),
            (9e7, bytes, "0, 20 MiB, 40 MiB, 60 MiB, 80 MiB, 100 MiB", 104_857_600.0),
            (1.0, count, "0, 1, 2, 3, 4, 5", 5.0),
            (6.0, count, "0, 2, 4, 6", 6.0),
        ] {
            let (ticks, found) = values(highest, cell);
            assert_eq!((labels(&ticks).as_str(), found), (expected, top));
        }
    }

    #[test]
    fn every_span_has_several_round_times() {
        assert_eq!(labels(&times(7_000, 65_000)), "00:00:15, 00:00:30, 00:00:45, 00:01:00");
        assert_eq!(labels(&times(20_000, 3_600_000)), "00:15, 00:30, 00:45, 01:00");
        for seconds in 8..3_600 {
            let ticks = times(7_000, 7_000 + seconds * 1_000);
            assert!((2..=5).contains(&ticks.len()), "{seconds} s: {}", labels(&ticks));
            assert!(ticks.iter().all(|tick| (0.0..=100.0).contains(&tick.position)), "{seconds} s");
        }
    }
}
