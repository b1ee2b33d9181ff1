//! Draws charts of the results.

use std::path::Path;

use hdrhistogram::Histogram;
use plotters::coord::Shift;
use plotters::prelude::*;

use crate::measurements::{Measurements, SLICE};
use crate::table::Row;

const SIZE: (u32, u32) = (900, 500);

/// Any error of the chart library.
type ChartError = Box<dyn std::error::Error + Send + Sync>;

/// Draws the latency distribution of each request type: the share of requests that took longer.
pub(crate) fn latencies(path: &Path, measurements: &Measurements) -> Result<(), ChartError> {
    let all: Vec<(&str, &Histogram<u64>)> =
        measurements.latencies().map(|(kind, histogram)| (kind.name(), histogram)).collect();
    let longest = all.iter().map(|(_, histogram)| histogram.max()).max().unwrap_or(1) as f64 / 1e3;
    let shortest = all.iter().map(|(_, histogram)| histogram.min()).min().unwrap_or(1).max(1) as f64 / 1e3;

    let area = area(path)?;
    let mut chart = builder(&area, "Latency")
        .build_cartesian_2d((shortest..longest * 1.1).log_scale(), (1e-5..1.0).log_scale())?;
    chart.configure_mesh().x_desc("µs").y_desc("share of requests that took longer").draw()?;

    for (index, (name, histogram)) in all.into_iter().enumerate() {
        let points = histogram.iter_recorded().map(|step| {
            let longer = 1.0 - step.quantile_iterated_to();
            (step.value_iterated_to() as f64 / 1e3, longer.max(1e-5))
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
    line(path, "Throughput", ("s", "answers/s"), &points)
}

/// Draws throughput against the number of clients.
pub(crate) fn ladder(path: &Path, rows: &[Row]) -> Result<(), ChartError> {
    let points: Vec<(f64, f64)> = rows
        .iter()
        .filter(|row| row.kind == "all")
        .map(|row| (f64::from(row.connections), row.rate))
        .collect();
    line(path, "Throughput by clients", ("clients", "answers/s"), &points)
}

fn line(path: &Path, title: &str, axes: (&str, &str), points: &[(f64, f64)]) -> Result<(), ChartError> {
    let right = points.last().map_or(1.0, |(x, _)| *x).max(1e-3);
    let top = points.iter().map(|(_, y)| *y).fold(1.0, f64::max);

    let area = area(path)?;
    let mut chart = builder(&area, title).build_cartesian_2d(0.0..right, 0.0..top * 1.1)?;
    chart.configure_mesh().x_desc(axes.0).y_desc(axes.1).draw()?;
    chart.draw_series(LineSeries::new(points.iter().copied(), Palette99::pick(0).stroke_width(2)))?;
    area.present()?;
    Ok(())
}

fn area(path: &Path) -> Result<DrawingArea<SVGBackend<'_>, Shift>, ChartError> {
    let area = SVGBackend::new(path, SIZE).into_drawing_area();
    area.fill(&WHITE)?;
    Ok(area)
}

fn builder<'a, 'b>(
    area: &'a DrawingArea<SVGBackend<'b>, Shift>,
    title: &str,
) -> ChartBuilder<'a, 'b, SVGBackend<'b>> {
    let mut builder = ChartBuilder::on(area);
    builder.caption(title, ("sans-serif", 20)).margin(12).x_label_area_size(42).y_label_area_size(78);
    builder
}
