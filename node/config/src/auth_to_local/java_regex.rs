//! Evaluates regular expressions and replacements with Java's semantics.
//!
//! The rules of `security.auth_to_local` are written for Java, and must give the same names here.
//! Features that `regex_lite` lacks, such as lookahead, are errors, so that no rule silently
//! changes its meaning.
use regex_lite::{Regex, escape};

use super::{Piece, fill, take_prefix};

/// Compiles an expression that must match a whole text.
pub(super) fn whole_match(java: &str) -> Result<Regex, String> {
    compile(&format!(r"\A(?:{})\z", translate(java)))
}

fn compile(pattern: &str) -> Result<Regex, String> {
    Regex::new(pattern).map_err(|error| format!("regular expression: {error}"))
}

/// Rewrites `\Q…\E` and escaped punctuation for `regex_lite`. For example, `\<` is a literal in
/// Java, not a word boundary.
fn translate(java: &str) -> String {
    let mut rest = java;
    let mut translated = String::new();
    while let Some((before, after)) = rest.split_once('\\') {
        translated.push_str(before);
        let first = after.chars().next().map_or(0, char::len_utf8);
        let (escaped, after) = after.split_at(first);
        rest = after;

        if escaped == "Q" {
            let (quoted, after) = rest.split_once(r"\E").unwrap_or((rest, ""));
            translated.push_str(&escape(quoted));
            rest = after;
        } else if escaped.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
            translated.extend(["\\", escaped]);
        } else {
            translated.push_str(&escape(escaped));
        }
    }
    translated + rest
}

/// `s/from/to/`, with or without `g`.
#[derive(Clone)]
pub(super) struct Substitution {
    from: Regex,
    to: Vec<Piece>,
    is_global: bool,
}

impl Substitution {
    /// In `to`, `$1` and `${name}` refer to groups, and a backslash escapes the next character.
    pub(super) fn new(from: &str, to: &str, is_global: bool) -> Result<Self, String> {
        let from = compile(&translate(from))?;

        let mut rest = to;
        let mut pieces = Vec::new();
        while !rest.is_empty() {
            if take_prefix(&mut rest, "$") {
                pieces.push(Piece::Parameter(
                    take_group(&mut rest, &from).ok_or("the replacement names no group")?,
                ));
            } else {
                take_prefix(&mut rest, "\\");
                let mut characters = rest.chars();
                pieces.push(Piece::Text(characters.next().ok_or("the replacement ends in `\\`")?.into()));
                rest = characters.as_str();
            }
        }
        Ok(Self { from, to: pieces, is_global })
    }

    /// Replaces the first match, or with `g` all matches. Unlike `Regex::replace_all`, Java also
    /// replaces an empty match directly after another match.
    pub(super) fn apply(&self, text: &str) -> String {
        let mut result = String::new();
        let mut copied = 0;
        let mut next = Some(0);
        while let Some(groups) = next.and_then(|start| self.from.captures_at(text, start))
            && let Some(found) = groups.get(0)
        {
            result.push_str(&text[copied..found.start()]);
            result.push_str(&fill(&self.to, |number| groups.get(number).map(|group| group.as_str())));
            copied = found.end();

            if !self.is_global {
                break;
            }

            // After an empty match, skip one character, so that the search advances.
            let step =
                if found.is_empty() { text[copied..].chars().next().map(char::len_utf8) } else { Some(0) };
            next = step.map(|step| copied + step);
        }
        result + &text[copied..]
    }
}

/// Consumes a group reference: `{name}`, or the longest run of digits that is a valid group number.
fn take_group(rest: &mut &str, regex: &Regex) -> Option<usize> {
    if let Some((name, after)) = rest.strip_prefix('{').and_then(|rest| rest.split_once('}')) {
        *rest = after;
        return regex.capture_names().position(|group_name| group_name == Some(name));
    }

    let mut group = None;
    while let Some(digit) = rest.bytes().next().filter(u8::is_ascii_digit)
        && let longer = group.unwrap_or(0) * 10 + usize::from(digit - b'0')
        && longer < regex.captures_len()
    {
        group = Some(longer);
        *rest = &rest[1..];
    }
    group
}
