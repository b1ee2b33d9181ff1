//! Renders an answer as JSON.
//!
//! Zxids and session ids are hexadecimal strings, because JavaScript rounds large numbers.
use serde_json::{Map, Value, json};

use super::format::rfc3339;
use super::{Answer, Block, Cell, Conclusion, Plots};

impl Answer {
    /// The answer as one JSON object.
    pub fn json(&self) -> Value {
        let missing = self.source.missing.iter().map(|(id, reason)| json!({"member": id, "reason": reason}));
        let old_state = self.source.old_state.map(|old| json!({"last_change": old.last_change.map(rfc3339)}));
        let mut answer = json!({
            "member": self.source.member,
            "zxid": self.source.zxid.to_string(),
            "old_state": old_state,
            "records_since": self.source.records_since.map(rfc3339),
            "missing_members": Value::from_iter(missing),
            "partial": self.source.is_partial || !self.source.omissions.is_empty(),
            "omissions": self.source.omissions,
            "next": self.cursor(),
        });

        if let Some(Conclusion { verdict, text, evidence, advice, .. }) = &self.conclusion {
            let evidence = evidence.iter().map(|fact| {
                let session = fact.session.map(|id| id.to_string());
                let time = fact.time.map(rfc3339);
                json!({"time": time, "source": fact.source(), "text": fact.text, "session": session})
            });
            answer["verdict"] = json!(verdict);
            answer["text"] = json!(text);
            answer["evidence"] = evidence.collect();
            answer["advice"] = json!(advice);
        }

        for block in self.flat_blocks() {
            match block {
                Block::Table(table) => {
                    let rows = table
                        .rows
                        .iter()
                        .map(|row| object(table.columns.iter().map(String::as_str).zip(row)));
                    answer[table.name] = rows.collect();
                }
                Block::Fields { name, fields } => {
                    answer[*name] = object(fields.iter().map(|(key, cell)| (*key, cell)));
                }
                Block::Tiles(tiles) => {
                    answer["totals"] = object(tiles.iter().map(|tile| (tile.name, &tile.value)));
                }
                Block::Code { name, text } => answer[*name] = json!(text),
                Block::Plots(plots) => answer["series"] = series(plots),
                Block::Panel(_) | Block::Tree(_) | Block::Links(_) | Block::Choices(..) | Block::Form(_) => {}
            }
        }
        answer
    }
}

fn object<'a>(fields: impl Iterator<Item = (&'a str, &'a Cell)>) -> Value {
    // An unnamed column contains only links, which the JSON omits.
    fields.filter(|(key, _)| !key.is_empty()).map(|(key, cell)| (key.to_owned(), value(cell))).collect()
}

fn series(Plots { times, elections, plots }: &Plots) -> Value {
    let times_of = |times: &[i64]| Value::from_iter(times.iter().copied().map(rfc3339));
    let mut series = json!({"times": times_of(times), "elections": times_of(elections)});
    for plot in plots {
        let line =
            |values: &[Option<f32>]| values.iter().map(|point| value(&point.map(plot.cell).into())).collect();
        let lines = plot.lines.iter().map(|(name, values)| (name.clone(), line(values)));
        series[plot.name] = Value::Object(Map::from_iter(lines));
    }
    series
}

fn value(cell: &Cell) -> Value {
    match cell {
        Cell::Empty => Value::Null,
        Cell::Count(count) => json!(count),
        Cell::Bytes(bytes) => json!(bytes),
        Cell::Rate(rate) => json!((f64::from(*rate) * 100.0).round() / 100.0),
        Cell::Micros(micros) => json!(f64::from(*micros).round() / 1_000.0),
        Cell::Time(time) => json!(rfc3339(*time)),
        other => json!(other.to_string()),
    }
}
