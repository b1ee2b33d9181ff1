//! Writes the medians and ratios of the runs as a table in Markdown.

use crate::figure::Unit;
use crate::results::{Run, Side, Spread, ratio, values};
use crate::rows;

/// The cell of a figure that was not measured.
pub(crate) const MISSING: &str = "–";

/// Returns a table with a line for each figure of these rows whose name `is_shown`, and with
/// columns for the servers that have run them.
pub(crate) fn table(runs: &[Run], ids: &[&str], is_shown: impl Fn(&str) -> bool) -> String {
    let has_run = |side: &Side| runs.iter().any(|run| run.side == *side && ids.contains(&run.row.as_str()));
    let sides = Vec::from_iter(Side::ALL.into_iter().filter(has_run));
    let peers = Vec::from_iter(sides.iter().copied().filter(|side| *side != Side::Corral));

    let mut columns = Vec::from_iter(sides.iter().map(|side| side.name().to_owned()));
    columns.extend(peers.iter().map(|peer| format!("Corral / {}", peer.name())));
    let mut out = table_head(&["load", "figure"], &Vec::from_iter(columns.iter().map(String::as_str)));

    for id in ids {
        let mut description = rows::find(id).description;
        for (name, unit) in figures_of(runs, id).into_iter().filter(|(name, _)| is_shown(name)) {
            let spreads = sides.iter().map(|side| Spread::of(values(runs, id, *side, name)));
            let medians = spreads.map(|spread| Some(spread?.format(|value| unit.format(value))));
            let ratios = peers.iter().map(|peer| Some(format!("{:.2}", ratio(runs, id, *peer, name)?)));
            let cells = Vec::from_iter(medians.chain(ratios).map(|cell| cell.unwrap_or(MISSING.into())));

            out += &format!("| {description} | {name} | {} |\n", cells.join(" | "));
            description = "";
        }
    }
    out
}

/// Returns the first two lines of a table with these columns of text and of numbers.
pub(crate) fn table_head(texts: &[&str], numbers: &[&str]) -> String {
    let names = [texts, numbers].concat().join(" | ");
    format!("| {names} |\n|{}{}\n", "---|".repeat(texts.len()), "---:|".repeat(numbers.len()))
}

/// Returns the name and unit of each figure that a run of this row has.
fn figures_of<'a>(runs: &'a [Run], id: &str) -> Vec<(&'a str, Unit)> {
    let mut found = Vec::new();
    for figure in runs.iter().filter(|run| run.row == id).flat_map(|run| &run.figures) {
        let key = (figure.name.as_str(), figure.unit);
        if !found.contains(&key) {
            found.push(key);
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::figure::Figure;

    #[test]
    fn table_has_medians_their_ratios_and_gaps() {
        let runs = [
            (Side::ZooKeeper, "per second", 400.0),
            (Side::Corral, "per second", 100.0),
            (Side::Corral, "per second", 300.0),
            (Side::Corral, "disconnects", 9.0),
            (Side::Corral, "hidden", 1.0),
        ]
        .map(|(side, name, value)| Run {
            row: "set-1".into(),
            side,
            figures: vec![Figure::new(name, Unit::Count, value)],
        });

        insta::assert_snapshot!(table(&runs, &["set-1"], |name| name != "hidden"), @r"
        | load | figure | ZooKeeper | Corral | Corral / ZooKeeper |
        |---|---|---:|---:|---:|
        | set, 1 client, one at a time | per second | 400 | 200 (100..300) | 0.50 |
        |  | disconnects | – | 9 | – |
        ");
    }
}
