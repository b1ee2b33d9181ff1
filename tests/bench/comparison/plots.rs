//! Draws the figures as charts.
//!
//! Each scenario has a line for each server, with a point at the median, from minimum to maximum.

use std::path::Path;

use anyhow::{Context as _, Result};
use plotters::coord::Shift;
use plotters::prelude::*;
use plotters::style::text_anchor::{HPos, Pos, VPos};

use crate::labels::{figure_name, format_value};
use crate::results::{Results, Side};
use crate::scenarios::Figure;
use crate::summary::{FigureSummary, Spread, delays, summarize};

/// The figures that get a chart, and their file names.
const CHARTS: [(Figure, &str); 4] = [
    (Figure::Rate, "throughput"),
    (Figure::P99Us, "p99"),
    (Figure::CpuPerMillion, "processors"),
    (Figure::Resident, "memory"),
];

/// The colour of each server, and the height of its line within a row.
const LINES: [(Side, RGBColor, f64); 4] = [
    (Side::ZooKeeper, RED, 0.8),
    (Side::Etcd, RGBColor(0, 130, 70), 0.6),
    (Side::Corral, BLUE, 0.4),
    (Side::Floor, RGBColor(120, 120, 120), 0.2),
];

const WIDTH: u32 = 900;

/// Height of a scenario, and of the space above and below all of them.
const ROW_HEIGHT: u32 = 60;
const MARGIN_HEIGHT: u32 = 160;

/// Height of the legend below the scenarios, in rows.
const LEGEND_ROWS: f64 = 1.4;

/// Width of the descriptions of the scenarios, and the characters and the height of one line.
const NAMES_WIDTH: u32 = 230;
const LINE_CHARACTERS: usize = 32;
const LINE_HEIGHT: i32 = 14;

/// Error type of the drawing library.
type DrawingError = Box<dyn std::error::Error + Send + Sync>;

/// Draws all charts into this folder. Returns their titles and file names.
pub(crate) fn draw_all(folder: &Path, results: &Results) -> Result<Vec<(String, String)>> {
    let mut charts = Vec::new();
    for delay_ms in delays(results) {
        let summaries = summarize(results, delay_ms);
        for (figure, stem) in CHARTS {
            let of_figure: Vec<&FigureSummary> =
                summaries.iter().filter(|summary| summary.figure == figure).collect();
            if of_figure.is_empty() {
                continue;
            }
            let slower =
                if delay_ms == 0.0 { String::new() } else { format!(", each sync {delay_ms} ms slower") };
            let title = format!("{}{slower}", figure_name(figure));
            let file = format!("{stem}-{delay_ms}ms.svg");
            let path = folder.join(&file);
            draw_chart(&path, &title, figure, &of_figure)
                .map_err(|error| anyhow::anyhow!("{error}"))
                .with_context(|| format!("draw {}", path.display()))?;
            charts.push((title, file));
        }
    }
    Ok(charts)
}

fn draw_chart(
    path: &Path,
    title: &str,
    figure: Figure,
    summaries: &[&FigureSummary],
) -> Result<(), DrawingError> {
    let rows = u32::try_from(summaries.len())?;
    let area = SVGBackend::new(path, (WIDTH, rows * ROW_HEIGHT + MARGIN_HEIGHT)).into_drawing_area();
    area.fill(&WHITE)?;
    let spreads =
        || summaries.iter().flat_map(|summary| Side::ALL.map(|side| summary.of_server(side))).flatten();
    let least = spreads().map(|it| it.min).fold(f64::INFINITY, f64::min).max(1e-3);
    let greatest = spreads().map(|it| it.max).fold(least, f64::max);
    let mut chart = ChartBuilder::on(&area)
        .caption(title, ("sans-serif", 20))
        .margin(12)
        .margin_left(NAMES_WIDTH)
        .x_label_area_size(42)
        .build_cartesian_2d((least / 1.5..greatest * 2.5).log_scale(), -LEGEND_ROWS..f64::from(rows))?;
    let label = |it: &f64| format_value(figure, *it);
    chart.configure_mesh().disable_y_mesh().x_label_formatter(&label).draw()?;
    for (side, colour, height) in LINES {
        let mut points = Vec::new();
        for (index, summary) in (1..=rows).zip(summaries) {
            let Some(spread) = summary.of_server(side) else { continue };
            let y = f64::from(rows - index) + height;
            let from_to = vec![(spread.min.max(least), y), (spread.max.max(least), y)];
            chart.draw_series([PathElement::new(from_to, colour.stroke_width(2))])?;
            points.push((spread, y));
        }
        if points.is_empty() {
            continue;
        }
        let small = ("sans-serif", 11).into_font().color(&colour).pos(Pos::new(HPos::Left, VPos::Center));
        let text = |(spread, y): &(Spread, f64)| {
            EmptyElement::at((spread.max.max(least), *y))
                + Text::new(format_value(figure, spread.median), (9, 0), small.clone())
        };
        chart.draw_series(points.iter().map(text))?;
        let point =
            |(spread, y): &(Spread, f64)| Circle::new((spread.median.max(least), *y), 4, colour.filled());
        chart
            .draw_series(points.iter().map(point))?
            .label(side.name())
            .legend(move |(x, y)| Circle::new((x + 9, y), 4, colour.filled()));
    }
    chart
        .configure_series_labels()
        .position(SeriesLabelPosition::LowerRight)
        .border_style(BLACK)
        .background_style(WHITE)
        .draw()?;
    draw_names(&area, summaries, |index| chart.backend_coord(&(greatest, f64::from(rows - index) - 0.5)).1)?;
    area.present()?;
    Ok(())
}

/// Writes the descriptions of the scenarios beside their lines.
fn draw_names(
    area: &DrawingArea<SVGBackend<'_>, Shift>,
    summaries: &[&FigureSummary],
    height: impl Fn(u32) -> i32,
) -> Result<(), DrawingError> {
    let style = ("sans-serif", 12).into_font().color(&BLACK).pos(Pos::new(HPos::Right, VPos::Center));
    for (index, summary) in (0..).zip(summaries) {
        let lines = wrap(summary.scenario.description);
        let top = height(index) - (i32::try_from(lines.len())? - 1) * LINE_HEIGHT / 2;
        for (number, line) in (0..).zip(lines) {
            let at = (i32::try_from(NAMES_WIDTH)? - 8, top + number * LINE_HEIGHT);
            area.draw(&Text::new(line, at, style.clone()))?;
        }
    }
    Ok(())
}

/// Breaks a text into lines, between its words.
fn wrap(text: &str) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split(' ') {
        match lines.last_mut() {
            Some(line) if line.len() + word.len() < LINE_CHARACTERS => line.extend([" ", word]),
            _ => lines.push(word.to_owned()),
        }
    }
    lines
}
