//! Renders an answer as text for a terminal.
use comfy_table::CellAlignment;
use comfy_table::presets::NOTHING;

use super::format::{label, visible, visible_lines};
use super::{Answer, Block, Cell, Conclusion, Table};

impl Answer {
    /// The answer as paragraphs and tables. Terminal control characters are escaped.
    pub fn text(&self) -> String {
        let mut parts = Vec::from_iter(self.conclusion.iter().flat_map(conclusion));
        if let Some(old_state) = self.source.old_state {
            // `corral status` prints its verdict first, because that explains why the state is
            // stale.
            let position = usize::from(self.command == ["status"]).min(parts.len());
            parts.insert(position, old_state.to_string());
        }

        for block in self.flat_blocks() {
            match block {
                Block::Table(table) if table.rows.is_empty() && self.conclusion.is_some() => {}
                Block::Table(table) => parts.push(format!("{}\n{}", heading(table.name), columns(table))),
                Block::Fields { name, fields } => {
                    let rows = fields.iter().map(|(key, cell)| vec![label(key), cell.to_string()]);
                    parts.push(format!("{}\n{}", heading(name), aligned(rows, |_| false)));
                }
                Block::Code { name, text } => {
                    parts.push(format!("{}\n{}", heading(name), visible_lines(text)));
                }
                Block::Tiles(_) | Block::Plots(_) | Block::Panel(_) | Block::Tree(_) => {}
                Block::Links(_) | Block::Choices(..) | Block::Form(_) => {}
            }
        }

        let next = self.cursor().map(|after| format!("Next page: --after {after}"));
        let notes = Vec::from_iter(self.caveats().into_iter().chain(next).map(|note| visible(&note)));
        parts.extend((!notes.is_empty()).then(|| notes.join("\n")));
        parts.join("\n\n") + "\n"
    }

    /// Sentences that say what is missing from the answer.
    pub fn caveats(&self) -> Vec<String> {
        let missing = self.source.missing.iter();
        let missing = missing.map(|(member, reason)| format!("Could not query member {member}: {reason}."));

        let partial = self
            .source
            .is_partial
            .then(|| "The search reached its limit, so the result is incomplete.".to_owned());
        // `corral status` already reports missing members in its table.
        missing
            .filter(|_| self.command != ["status"])
            .chain(partial)
            .chain(self.source.omissions.clone())
            .collect()
    }
}

fn conclusion(Conclusion { text, evidence, advice, .. }: &Conclusion) -> Vec<String> {
    let mut parts = vec![visible(text)];

    if !evidence.is_empty() {
        let has_times = evidence.iter().any(|fact| fact.time.is_some());
        let rows = evidence.iter().map(|fact| {
            let time = has_times.then(|| Cell::from(fact.time.map(Cell::Time)).to_string());
            time.into_iter().chain([fact.source().to_owned(), fact.text.clone()]).collect()
        });
        parts.push(format!(
            "Evidence{}\n{}",
            if has_times { " (UTC)" } else { "" },
            aligned(rows, |_| false)
        ));
    }

    if !advice.is_empty() {
        parts.push(format!(
            "What to do\n{}",
            aligned(advice.iter().map(|line| vec![line.clone()]), |_| false)
        ));
    }
    parts
}

fn heading(name: &str) -> String {
    let label = label(name);
    label[..1].to_uppercase() + &label[1..]
}

fn columns(table: &Table) -> String {
    if table.rows.is_empty() {
        return "  none".to_owned();
    }

    // An unnamed column contains only links, which a terminal cannot show.
    let shown: Vec<usize> = (0..table.columns.len()).filter(|at| !table.columns[*at].is_empty()).collect();
    let header = shown.iter().map(|at| label(&table.columns[*at]).to_uppercase()).collect();
    let rows = table.rows.iter().map(|row| shown.iter().map(|at| row[*at].to_string()).collect());
    aligned([header].into_iter().chain(rows), |column| table.has_numbers(shown[column]))
}

fn aligned(rows: impl Iterator<Item = Vec<String>>, is_number: impl Fn(usize) -> bool) -> String {
    let mut table = comfy_table::Table::new();
    table.load_style(NOTHING).add_rows(rows.map(|row| Vec::from_iter(row.iter().map(|text| visible(text)))));

    for (at, column) in table.column_iter_mut().enumerate() {
        column.set_padding((2, 0));
        column.set_cell_alignment(if is_number(at) { CellAlignment::Right } else { CellAlignment::Left });
    }
    table.trim_fmt()
}
