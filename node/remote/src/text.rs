//! Makes text and timestamps from a server safe to display.
use std::fmt::{self, Write as _};
use std::time::{Duration, SystemTime};

use machine::Millis;

/// Escapes all characters that could move a terminal's cursor, hide text or reverse its direction.
pub fn visible(text: &str) -> String {
    escaped(text, |_| true, |out, c| write!(out, "{}", c.escape_default()))
}

/// Like [`visible`], but keeps line feeds and tabs.
pub fn visible_lines(text: &str) -> String {
    escaped(text, |c| !matches!(c, '\n' | '\t'), |out, c| write!(out, "{}", c.escape_default()))
}

/// Like [`visible`], but for JSON: uses `\u` escapes, so that the result has the same value.
pub fn visible_json(json: &str) -> String {
    escaped(
        json,
        |c| c >= ' ',
        |out, c| c.encode_utf16(&mut [0; 2]).iter().try_for_each(|unit| write!(out, "\\u{unit:04x}")),
    )
}

fn escaped(text: &str, applies: fn(char) -> bool, escape: fn(&mut String, char) -> fmt::Result) -> String {
    let is_invisible = |c: char| {
        c.is_control()
            || matches!(c, '\u{ad}' | '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}')
            || matches!(c, '\u{2060}'..='\u{206f}' | '\u{feff}' | '\u{e0000}'..='\u{e007f}')
    };

    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        // Writing to a string cannot fail.
        let _ = if is_invisible(c) && applies(c) { escape(&mut out, c) } else { out.write_char(c) };
    }
    out
}

/// Formats a time, as in `2026-03-01T09:14:02.125Z`.
pub fn rfc3339(time: Millis) -> String {
    // The formatter fails after the year 9999, and imported znodes can have any time.
    const LAST: Millis = 253_402_300_799_999;
    let since_1970 = Duration::from_millis(time.clamp(0, LAST).cast_unsigned());
    humantime::format_rfc3339_millis(SystemTime::UNIX_EPOCH + since_1970).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_of_users_cannot_control_a_terminal_or_reverse_itself() {
        let text = "a\u{1b}[2J\u{9b}\u{202e}é\n";
        assert_eq!(visible(text), r"a\u{1b}[2J\u{9b}\u{202e}é\n");
        assert_eq!(visible_lines(text), "a\\u{1b}[2J\\u{9b}\\u{202e}é\n");
        let json = visible_json(&serde_json::json!(format!("{text}\u{e0041}")).to_string());
        assert_eq!(json, r#""a\u001b[2J\u009b\u202eé\n\udb40\udc41""#);
    }
}
