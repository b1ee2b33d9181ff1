//! Measures the members each hour, plots the figures, and finds those that grow.
//!
//! The soak test simulates a month. A figure has a *trend*, which fails the test, if its median
//! over the last week is clearly above that over the second week.

use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, ensure};
use harness::Ensemble;
use plotters::prelude::*;

/// By how much the median of the last week may exceed that of the second week.
const GROWTH_MAX: f64 = 0.1;

const MEMORY: Figure = Figure { name: "memory, MiB", slack: 0 };
/// The speed of a shared machine changes by half within an hour. So the members are compared with
/// those of an ensemble that is less than a day old, and that makes the same writes right after.
const CPU_TIME: Figure = Figure { name: "CPU time of a write, % of young members", slack: 0 };
/// The number of blocking threads differs from one start of a member to the next.
const THREADS: Figure = Figure { name: "threads", slack: 8 };
/// A leader has more connections, and the clients move.
const DESCRIPTORS: Figure = Figure { name: "other descriptors", slack: 12 };
/// The state grows and shrinks by whole files.
const DISK: Figure = Figure { name: "other files, MiB", slack: 64 };
/// The log grows to its limit and then loses half, which can take weeks. So it is judged by its
/// bound, and the other figures leave out its files.
const LOG: Figure = Figure { name: "log, MiB", slack: 0 };

/// Twice the default of `corral.logMaxMiB`.
const LOG_BYTES_MAX: u64 = 2 << 30;

/// The series of a figure that is summed over the members.
const ALL_MEMBERS: usize = 0;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Figure {
    name: &'static str,
    /// Additional growth that does not count as a trend.
    slack: u8,
}

/// Times in days, with their values.
type Series = Vec<(f64, f64)>;

/// The series of each figure and member.
#[derive(Default)]
pub(crate) struct Trends(BTreeMap<Figure, BTreeMap<usize, Series>>);

impl Trends {
    /// Measures the running members. It fails if one has ended by itself.
    pub(crate) fn sample(&mut self, time: f64, ensemble: &Ensemble) {
        for (id, pid) in ensemble.ids().filter_map(|id| Some((id, ensemble.pid(id)?))) {
            self.add(MEMORY, id, time, ensemble.memory_mib(id) as f64);
            self.add(THREADS, id, time, ensemble.process_figure(id, "status", "Threads") as f64);

            let data = ensemble.directory(id).join("data");
            let log = data.join("log");
            let descriptors = entries(format!("/proc/{pid}/fd")).count();
            self.add(DESCRIPTORS, id, time, descriptors.saturating_sub(entries(&log).count()) as f64);

            let log_bytes = file_bytes(&log);
            assert!(log_bytes <= LOG_BYTES_MAX, "the log of member {id} has {log_bytes} bytes");
            self.add(LOG, id, time, (log_bytes >> 20) as f64);
            self.add(DISK, id, time, (file_bytes(&data).saturating_sub(log_bytes) >> 20) as f64);
        }
    }

    /// Adds the CPU time that the same writes have taken in the old and in the young ensemble.
    pub(crate) fn add_cpu_times(&mut self, time: f64, old: Duration, young: Duration) {
        self.add(CPU_TIME, ALL_MEMBERS, time, 100.0 * old.div_duration_f64(young));
    }

    /// Prints the medians of the second and of the last week, and fails if one has grown.
    pub(crate) fn check(&self, days: u32) -> Result<()> {
        let mut grown = Vec::new();
        for (Figure { name, slack }, members) in self.0.iter().filter(|(figure, _)| **figure != LOG) {
            for (member, series) in members {
                let second = median(series, &(7.0..14.0));
                let last = median(series, &(f64::from(days - 7)..f64::from(days)));
                println!("{name:40} {:12} second week {second:7.1}, last week {last:7.1}", label(*member));
                if last > second * (1.0 + GROWTH_MAX) + f64::from(*slack) {
                    grown.push(format!("{name} of {}", label(*member)));
                }
            }
        }

        ensure!(grown.is_empty(), "these figures have grown: {}", grown.join("; "));
        Ok(())
    }

    /// Draws one chart for each figure.
    pub(crate) fn plot(&self, file: &Path) -> Result<()> {
        let page = SVGBackend::new(file, (1_000, 1_200)).into_drawing_area();
        page.fill(&WHITE)?;

        for (area, (figure, members)) in page.split_evenly((self.0.len(), 1)).iter().zip(&self.0) {
            let (days, top) = members
                .values()
                .flatten()
                .fold((1.0, 1.0), |max, point| (point.0.max(max.0), point.1.max(max.1)));
            let mut chart = ChartBuilder::on(area)
                .caption(figure.name, ("sans-serif", 18))
                .margin(10)
                .x_label_area_size(30)
                .y_label_area_size(50)
                .build_cartesian_2d(0.0..days, 0.0..top * 1.1)?;
            chart.configure_mesh().disable_mesh().x_desc("day").draw()?;

            for (member, series) in members {
                let colour = [BLACK, BLUE, RED, GREEN][*member];
                chart
                    .draw_series(LineSeries::new(series.iter().copied(), colour))?
                    .label(label(*member))
                    .legend(move |(x, y)| Circle::new((x + 9, y), 4, colour.filled()));
            }
            chart.configure_series_labels().position(SeriesLabelPosition::LowerRight).draw()?;
        }
        Ok(page.present()?)
    }

    fn add(&mut self, figure: Figure, member: usize, time: f64, value: f64) {
        self.0.entry(figure).or_default().entry(member).or_default().push((time, value));
    }
}

/// The CPU time that all members spend during this `work`.
pub(crate) fn cpu_time(ensemble: &Ensemble, work: impl FnOnce()) -> Duration {
    let before = cpu_nanos(ensemble);
    work();
    let after = cpu_nanos(ensemble);
    let spent = after.iter().filter_map(|(thread, nanos)| nanos.checked_sub(*before.get(thread)?));
    Duration::from_nanos(spent.sum())
}

fn label(member: usize) -> String {
    if member == ALL_MEMBERS { "all members".to_owned() } else { format!("member {member}") }
}

fn median(series: &Series, days: &Range<f64>) -> f64 {
    let mut values: Vec<_> =
        series.iter().filter(|(time, _)| days.contains(time)).map(|(_, value)| *value).collect();
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// The CPU time of each thread of the members, except for those of the hourly comparison.
fn cpu_nanos(ensemble: &Ensemble) -> BTreeMap<u32, u64> {
    let threads = ensemble.ids().filter_map(|id| harness::process::threads(ensemble.pid(id)?)).flatten();
    let counted = threads.filter(|thread| !["digest", "snapshot"].contains(&thread.name.as_str()));
    counted.map(|thread| (thread.id, thread.cpu_time.as_nanos() as u64)).collect()
}

fn file_bytes(path: &Path) -> u64 {
    path.metadata().map_or(0, |file| file.len()) + entries(path).map(|entry| file_bytes(&entry)).sum::<u64>()
}

/// Files and threads come and go, so errors are ignored.
fn entries(directory: impl AsRef<Path>) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}

#[test]
fn steady_growth_is_a_trend_and_a_weekly_rhythm_is_not() {
    for (mib_per_day, is_flat) in [(0.0, true), (2.0, false)] {
        let mut trends = Trends::default();
        for day in (0..30).map(f64::from) {
            trends.add(MEMORY, 1, day, 200.0 + 10.0 * (day % 7.0) + mib_per_day * day);
        }
        assert_eq!(trends.check(30).is_ok(), is_flat);
    }
}
