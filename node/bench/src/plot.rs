//! Draws the results of a benchmark as SVG charts.

use std::path::Path;

use hdrhistogram::Histogram;
use plotters::coord::Shift;
use plotters::prelude::*;

use crate::measurements::{Measurements, SLICE};
use crate::table::Row;

/// Width and height of a chart, in pixels.
const SIZE: (u32, u32) = (900, 500);

/// Latencies are recorded in nanoseconds, and drawn in microseconds.
const NANOS_PER_MICRO: f64 = 1e3;

/// The bottom of the latency chart, whose logarithmic axis cannot show zero.
const SHARE_MIN: f64 = 1e-5;

/// Extends an axis beyond its highest value.
const HEADROOM: f64 = 1.1;

/// Any error of the chart library.
type ChartError = Box<dyn std::error::Error + Send + Sync>;

/// Draws the latency distribution of each request type: the share of requests that took longer.
pub(crate) fn latencies(path: &Path, measurements: &Measurements) -> Result<(), ChartError> {
    let all: Vec<(&str, &Histogram<u64>)> =
        measurements.latencies().map(|(kind, histogram)| (kind.name(), histogram)).collect();
    let longest_ns = all.iter().map(|(_, histogram)| histogram.max()).max().unwrap_or(1);
    let shortest_ns = all.iter().map(|(_, histogram)| histogram.min()).min().unwrap_or(1).max(1);
    let longest = longest_ns as f64 / NANOS_PER_MICRO;
    let shortest = shortest_ns as f64 / NANOS_PER_MICRO;

    let area = white_canvas(path)?;
    let mut chart = chart_builder(&area, "Latency")
        .build_cartesian_2d((shortest..longest * HEADROOM).log_scale(), (SHARE_MIN..1.0).log_scale())?;
    chart.configure_mesh().x_desc("µs").y_desc("share of requests that took longer").draw()?;

    for (index, (name, histogram)) in all.into_iter().enumerate() {
        let points = histogram.iter_recorded().map(|step| {
            let longer = 1.0 - step.quantile_iterated_to();
            (step.value_iterated_to() as f64 / NANOS_PER_MICRO, longer.max(SHARE_MIN))
        });
        let style = Palette99::pick(index).stroke_width(2);
        chart
            .draw_series(LineSeries::new(points, style))?
            .label(name)
            .legend(move |(x, y)| PathElement::new([(x, y), (x + 18, y)], style));
    }

    chart.configure_series_labels().border_style(BLACK).background_style(WHITE).draw()?;
    area.present()?;
    Ok(())
}

/// Draws the number of replies over time.
pub(crate) fn throughput(path: &Path, measurements: &Measurements) -> Result<(), ChartError> {
    let slice_seconds = SLICE.as_secs_f64();
    let points: Vec<(f64, f64)> = (0..)
        .map(|slice| f64::from(slice) * slice_seconds)
        .zip(measurements.slices().iter().map(|count| *count as f64 / slice_seconds))
        .collect();
    draw_line_chart(path, "Throughput", ("s", "answers/s"), &points)
}

/// Draws throughput against the number of clients, which the `ladder` workload raises step by step.
pub(crate) fn ladder(path: &Path, rows: &[Row]) -> Result<(), ChartError> {
    let points: Vec<(f64, f64)> = rows
        .iter()
        .filter(|row| row.kind == "all")
        .map(|row| (f64::from(row.connections), row.rate))
        .collect();
    draw_line_chart(path, "Throughput by clients", ("clients", "answers/s"), &points)
}

/// Draws a chart with one line. `axes` has the labels of the x and y axes.
fn draw_line_chart(
    path: &Path,
    title: &str,
    axes: (&str, &str),
    points: &[(f64, f64)],
) -> Result<(), ChartError> {
    let right = points.last().map_or(1.0, |(x, _)| *x).max(1e-3);
    let top = points.iter().map(|(_, y)| *y).fold(1.0, f64::max);

    let area = white_canvas(path)?;
    let mut chart = chart_builder(&area, title).build_cartesian_2d(0.0..right, 0.0..top * HEADROOM)?;
    chart.configure_mesh().x_desc(axes.0).y_desc(axes.1).draw()?;
    chart.draw_series(LineSeries::new(points.iter().copied(), Palette99::pick(0).stroke_width(2)))?;
    area.present()?;
    Ok(())
}

fn white_canvas(path: &Path) -> Result<DrawingArea<SVGBackend<'_>, Shift>, ChartError> {
    let area = SVGBackend::new(path, SIZE).into_drawing_area();
    area.fill(&WHITE)?;
    Ok(area)
}

fn chart_builder<'a, 'b>(
    area: &'a DrawingArea<SVGBackend<'b>, Shift>,
    title: &str,
) -> ChartBuilder<'a, 'b, SVGBackend<'b>> {
    let mut builder = ChartBuilder::on(area);
    builder.caption(title, ("sans-serif", 20)).margin(12).x_label_area_size(42).y_label_area_size(78);
    builder
}
