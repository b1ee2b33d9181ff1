//! Shows the data of a znode as text, JSON or a hex dump, and offers a form to edit it.
use std::io::Read as _;

use proto::limits::{DATA_SHOWN_BYTES, UNPACKED_BYTES_MAX};

use crate::answer::{Block, Cell, Form, Link, Panel, format};
use crate::parameters::{Parameters, Rejection};

/// The deepest level of JSON that is indented. Without a limit, the output could grow quadratically
/// with the nesting.
const INDENT_MAX: usize = 16;

/// The panel with the data and links to its other formats. With the parameter `edit`, it also has
/// a form. `target` receives the new data, and is `None` if the viewer may not change znodes.
pub(super) fn panel(
    stored: &[u8],
    page: &Link,
    target: Option<Link>,
    parameters: &Parameters,
) -> Result<Option<Panel>, Rejection> {
    let mut panel = formatted(stored, page, parameters)?;
    let Some(target) = target else { return Ok((!stored.is_empty()).then_some(panel)) };

    match editable(stored) {
        Some(text) if parameters.flag("edit")? => {
            let fields = vec![("data", "New data (line ends are saved as LF)", text.clone())];
            let form = Form { method: "PUT", target, fields, button: "Save".to_owned() };
            panel.controls = vec![Block::Links(vec![("Cancel".to_owned(), page.clone())])];
            // The form keeps its text, so this shows what a save would replace.
            panel.blocks = vec![Block::Code { name: "data", text }, Block::Form(form)];
        }
        Some(_) => {
            panel.controls.push(Block::Links(vec![("Edit".to_owned(), page.clone().with("edit", true))]));
        }
        None => {
            let why = if stored.len() > DATA_SHOWN_BYTES {
                "is too large"
            } else {
                "has bytes that would be altered"
            };
            let how = format!("For the editor, this data {why}. Use: corral set PATH - < FILE");
            panel.blocks.push(Block::Fields { name: "editing", fields: vec![("not_here", Cell::text(how))] });
        }
    }
    Ok(Some(panel))
}

/// The data in the format that the parameter `as` selects, or else in a detected format. Gzip is
/// decompressed.
fn formatted(stored: &[u8], link: &Link, parameters: &Parameters) -> Result<Panel, Rejection> {
    if stored.is_empty() {
        return Ok(Panel { name: "data", controls: Vec::new(), blocks: Vec::new() });
    }

    let wanted = parameters.choice("as", &["auto", "text", "json", "hex"])?;
    let is_whole = parameters.flag("whole")?;
    let unpacked = gunzip(stored).filter(|_| wanted != "hex");
    let data = unpacked.as_deref().unwrap_or(stored);
    let shown = if is_whole { data } else { &data[..data.len().min(DATA_SHOWN_BYTES)] };

    // As text, all invalid bytes would look the same.
    let is_text = str::from_utf8(data).is_ok();
    let is_json = is_text && serde_json::from_slice::<serde::de::IgnoredAny>(data).is_ok();
    let (format, text) = match wanted {
        "auto" | "json" if is_json => ("json", indented(&String::from_utf8_lossy(shown))),
        _ if wanted == "hex" || !is_text || (wanted == "auto" && data.contains(&0)) => ("hex", hex(shown)),
        _ => ("text", String::from_utf8_lossy(shown).into_owned()),
    };

    let formats = [is_text.then_some("text"), is_json.then_some("json"), Some("hex")].into_iter().flatten();
    let formats = formats.map(|name| (name.to_owned(), link.clone().with("as", name))).collect();
    let name = if unpacked.is_some() { "unpacked_data" } else { "data" };
    let mut blocks = vec![Block::Code { name, text }];
    let present = link.clone().with("as", format);
    if shown.len() < data.len() {
        let text = format!("Only {} are shown: show all", Cell::Bytes(shown.len() as u64));
        blocks.push(Block::Links(vec![(text, present.clone().with("whole", true))]));
    }
    Ok(Panel { name, controls: vec![Block::Choices(formats, present)], blocks })
}

/// The data as text, if it would survive a round trip through a form unchanged.
fn editable(data: &[u8]) -> Option<String> {
    let text = str::from_utf8(data).ok().filter(|text| text.len() <= DATA_SHOWN_BYTES)?;
    (format::visible_lines(text) == text).then(|| text.to_owned())
}

/// `None` if the data is not gzip, or unpacks to more than the limit.
fn gunzip(data: &[u8]) -> Option<Vec<u8>> {
    let mut unpacked = Vec::new();
    flate2::read::GzDecoder::new(data).take(UNPACKED_BYTES_MAX as u64 + 1).read_to_end(&mut unpacked).ok()?;
    (unpacked.len() <= UNPACKED_BYTES_MAX).then_some(unpacked)
}

/// Indents JSON without parsing it. A parser would reorder keys, round numbers and reject truncated
/// text.
fn indented(json: &str) -> String {
    let mut out = String::new();
    let mut depth = 0_usize;
    let mut is_in_string = false;
    let mut is_escaped = false;
    let new_line = |depth: usize| format!("\n{}", "  ".repeat(depth.min(INDENT_MAX)));

    for c in json.chars() {
        match c {
            _ if is_in_string => {
                out.push(c);
                is_in_string = is_escaped || c != '"';
                is_escaped = !is_escaped && c == '\\';
            }
            '{' | '[' | ',' => {
                depth += usize::from(c != ',');
                out += &format!("{c}{}", new_line(depth));
            }
            '}' | ']' => {
                depth = depth.saturating_sub(1);
                out += &format!("{}{c}", new_line(depth));
            }
            ':' => out += ": ",
            _ if c.is_ascii_whitespace() => {}
            _ => {
                out.push(c);
                is_in_string = c == '"';
            }
        }
    }
    out
}

fn hex(data: &[u8]) -> String {
    let line = |(number, bytes): (usize, &[u8])| {
        let digits: Vec<String> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        let letters: String =
            bytes.iter().map(|byte| if byte.is_ascii_graphic() { char::from(*byte) } else { '.' }).collect();
        format!("{:06x}  {:47}  {letters}", number * 16, digits.join(" "))
    };
    Vec::from_iter(data.chunks(16).enumerate().map(line)).join("\n")
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    fn shown(data: &[u8]) -> (&'static str, String) {
        match formatted(data, &Link::to("znode"), &Parameters::default()).unwrap().blocks.remove(0) {
            Block::Code { name, text } => (name, text),
            other => panic!("{other:?}"),
        }
    }

    fn gzip(data: &[u8]) -> Vec<u8> {
        let mut packer = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        packer.write_all(data).unwrap();
        packer.finish().unwrap()
    }

    #[test]
    fn format_is_detected_and_json_keeps_its_keys_and_numbers() {
        assert_eq!(shown(b"plain {").1, "plain {");
        assert_eq!(
            shown(br#"{"b":"\",{","a":[1e400]}"#).1,
            "{\n  \"b\": \"\\\",{\",\n  \"a\": [\n    1e400\n  ]\n}"
        );
        assert_eq!(shown(b"a\0").1, format!("000000  {:47}  a.", "61 00"));
        assert_eq!(shown(&gzip(b"packed")), ("unpacked_data", "packed".to_owned()));
        assert_eq!(shown(&gzip(&vec![b'a'; UNPACKED_BYTES_MAX + 1])).0, "data");
    }
}
