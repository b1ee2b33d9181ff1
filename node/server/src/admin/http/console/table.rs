//! Renders a table as HTML, with the attributes that `table.js` needs to sort and resize it.
use maud::{Markup, html};
use node_explain::answer::{Cell, Table};
use node_explain::format::label;

use super::html::cell;

/// Text longer than this may wrap. Ids, addresses and times are shorter.
const UNBROKEN_CHARS_MAX: usize = 24;

/// Renders the table, or a note if it is empty.
pub(super) fn table(table: &Table) -> Markup {
    // The heading of each column, and whether it contains numbers.
    let columns = table.columns.iter().enumerate();
    let columns: Vec<_> = columns.map(|(at, key)| (label(key), table.has_numbers(at))).collect();

    html! {
        @if table.rows.is_empty() { p.caveat { "None." } } @else {
            div.table data-name=(table.name) {
                @if table.is_excerpt {
                    p.caveat.excerpt {
                        "Only these " (Cell::Count(table.rows.len() as i64))
                        " rows are sorted, not the whole list."
                    }
                }
                div.scroll tabindex="0" role="group" aria-label=(label(table.name)) { table {
                    thead { tr { @for (name, is_number) in &columns {
                        @if name.is_empty() { td {} } @else {
                            th.number[*is_number] scope="col" { button type="button" { (name) } }
                        }
                    } } }
                    tbody { @for row in &table.rows { (table_row(row, &columns)) } }
                } }
            }
        }
    }
}

fn table_row(row: &[Cell], columns: &[(String, bool)]) -> Markup {
    html! {
        tr { @for (value, (name, is_number)) in row.iter().zip(columns) {
            @let is_long = value.to_string().chars().nth(UNBROKEN_CHARS_MAX).is_some();
            td.number[*is_number].long[is_long] data-label=(name) data-sort=[sort_key(value)] {
                (cell(value))
            }
        } }
    }
}

/// The key to sort a cell by, if it differs from the cell's text. Empty cells have an empty key.
fn sort_key(cell: &Cell) -> Option<String> {
    Some(match cell {
        Cell::Empty => String::new(),
        // The worst state comes first.
        Cell::State(text, tone) => format!("{} {text}", u8::MAX - *tone as u8),
        Cell::Count(count) => count.to_string(),
        Cell::Bytes(bytes) => bytes.to_string(),
        Cell::Rate(value) | Cell::Micros(value) => value.to_string(),
        Cell::Zxid(zxid) => zxid.get().to_string(),
        Cell::Session(id) => id.to_wire().cast_unsigned().to_string(),
        Cell::Text(_) | Cell::Time(_) | Cell::Path(_) | Cell::Address(_) | Cell::Link(..) => return None,
    })
}
