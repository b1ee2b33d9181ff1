//! Draws the console's time-series plots as SVG.
//!
//! All plots of a page share a time axis and a vertical cursor, which `cursor.js` moves. Each text
//! that follows the cursor has an attribute `data-values`, with its values for all times separated
//! by `|`. Positions are percentages of the plot's size, and `y` grows downwards.
//!
//! The colours come from the style sheet, so that they follow the theme.
use maud::{Markup, html};
use node_explain::answer::{Cell, Plot, Plots};
use node_explain::format::label;

use super::axis::{self, Tick};

/// The number of line colours in the style sheet.
const COLOURS: usize = 5;

/// Draws all plots of a page.
pub(super) fn plots(all: &Plots) -> Markup {
    let times: Vec<String> = all.times.iter().copied().map(axis::clock).collect();
    let first = all.times.first().copied().unwrap_or_default();
    let last = all.times.last().copied().unwrap_or_default();
    let time_span = (last - first).max(1) as f32;
    let election_positions: Vec<f32> =
        all.elections.iter().map(|time| (time - first) as f32 / time_span * 100.0).collect();
    let time_ticks = axis::times(first, last);

    html! {
        p.caveat {
            "Values at " span data-values=(times.join("|")) { (newest(&times)) }
            " UTC. Move the pointer or press the arrow keys. A dashed line marks an election."
        }
        div.plots tabindex="0" role="group" aria-label="Plots" {
            @for one in &all.plots { (plot(one, &time_ticks, &election_positions)) }
        }
    }
}

/// Draws one plot with its title and legend. Each of its lines has a name and a value for each
/// time.
fn plot(plot: &Plot, time_ticks: &[Tick], election_positions: &[f32]) -> Markup {
    // `with_unit` converts a number to a `Cell`, which prints it with its unit.
    let Plot { name, cell: with_unit, lines } = plot;
    let highest =
        lines.iter().flat_map(|(_, values)| values.iter().flatten()).fold(0.0, |max, value| value.max(max));
    let (value_ticks, top) = axis::values(highest, *with_unit);

    html! { figure {
        figcaption { (label(name)) small { "highest " (with_unit(highest)) } }
        svg.plot role="img" aria-label=(label(name)) {
            (grid(&value_ticks, time_ticks))
            // Only this part is stretched to the size of the plot, because text would be distorted.
            svg viewBox="0 0 100 100" preserveAspectRatio="none" {
                g {
                    @for x in election_positions.iter().map(|x| x.clamp(0.0, 100.0)) {
                        line.election x1=(x) x2=(x) y1="0" y2="100" {}
                    }
                }
                @for (number, (_, values)) in lines.iter().enumerate() {
                    path class={ "line" (number % COLOURS) } d=(path(values, top)) {}
                }
                line.cursor x1="100" x2="100" y1="0" y2="100" {}
            }
        }
        (legend(lines, *with_unit))
    } }
}

/// Draws a grid line and a label for each tick of both axes.
fn grid(value_ticks: &[Tick], time_ticks: &[Tick]) -> Markup {
    let percent = |position: f64| format!("{position:.1}%");

    html! {
        g.values { @for tick in value_ticks {
            @let y = percent(100.0 - tick.position);
            line x1="0" x2="100%" y1=(y) y2=(y) {}
            text x="-8" y=(y) { (tick.label) }
        } }
        g.times { @for tick in time_ticks {
            @let x = percent(tick.position);
            line x1=(x) x2=(x) y1="0" y2="100%" {}
            text x=(x) y="100%" dy="18" { (tick.label) }
        } }
    }
}

/// Lists the name of each line, with its value at the cursor.
fn legend(lines: &[(String, Vec<Option<f32>>)], with_unit: fn(f32) -> Cell) -> Markup {
    let format_all = |values: &[Option<f32>]| {
        Vec::from_iter(values.iter().map(|value| Cell::from(value.map(with_unit)).to_string()))
    };

    html! {
        p.legend { @for (number, (name, values)) in lines.iter().enumerate() {
            @let texts = format_all(values);
            span class={ "line" (number % COLOURS) } {
                (name) " " b data-values=(texts.join("|")) { (newest(&texts)) }
            }
        } }
    }
}

/// The text to show until the cursor is moved.
fn newest(texts: &[String]) -> &str {
    texts.last().map_or("", String::as_str)
}

/// Draws a small plot without axes, which links to the full plots.
pub(super) fn sparkline(name: &str, values: &[Option<f32>]) -> Markup {
    let top = values.iter().flatten().fold(1.0, |max, value| value.max(max));
    html! { a href="#series" aria-label={ (label(name)) " in the last 5 minutes" } title="Last 5 minutes" {
        svg.sparkline viewBox="0 0 100 100" preserveAspectRatio="none" aria-hidden="true" {
            path d=(path(values, top)) {}
        }
    } }
}

/// Returns the SVG path of a line, with gaps where values are missing. An isolated value becomes a
/// dot. `top` is the value at the upper edge of the plot.
fn path(values: &[Option<f32>], top: f32) -> String {
    let step = 100.0 / values.len().saturating_sub(1).max(1) as f32;
    let point = |(at, value): (usize, &Option<f32>)| {
        let x = at as f32 * step;
        let y = 100.0 - (*value)? / top * 100.0;
        // `L` continues the line. `M` begins a new one, and `h0` makes its first point visible.
        Some(if at > 0 && values[at - 1].is_some() {
            format!("L{x:.1} {y:.1}")
        } else {
            format!("M{x:.1} {y:.1}h0")
        })
    };
    values.iter().enumerate().filter_map(point).collect()
}
