//! Reads the variables that a shell script such as `java.env` assigns, without running it.
//!
//! The reader understands quotes, comments, assignments and the expansion of variables. Whatever
//! only a shell could compute becomes the placeholder [`UNKNOWN`], shown here as `?`:
//!
//! ```text
//! SIZE=77                        # SIZE is "77"
//! export A="-Dsize=$SIZE"        # A is "-Dsize=77"
//! B="log-$(date)"                # B is "log-?"
//! if true; then SIZE=1; fi       # SIZE is "? 77", because the assignment is conditional
//! ```
//!
//! The caller decides whether an unknown value matters.
use std::collections::BTreeMap;
use std::iter::Peekable;
use std::str::Chars;

use proto::limits::SHELL_EXPANSION_BYTES_MAX;

/// Placeholder for text that only a shell can compute, such as the output of a command.
pub(super) const UNKNOWN: char = '\u{fffd}';

/// How many preceding words of a statement are searched for an assignment to a variable.
const LIST_WORDS_MAX: usize = 16;

/// Variables by name.
pub(super) type Variables = BTreeMap<String, String>;

/// One command of a script.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Statement {
    /// The line on which it begins, counted from 1.
    pub(super) line: usize,
    /// Its words, with variables expanded and without quotes.
    pub(super) words: Vec<String>,
    /// Its text before variables are expanded.
    pub(super) text: String,
    /// Whether it is an assignment that is executed unconditionally.
    pub(super) is_applied: bool,
}

/// Applies the unconditional assignments of a script to `variables`, and returns all statements.
///
/// # Errors
/// The line and the reason, if a quote is unterminated or the variables grow too large.
pub(super) fn apply(
    script: &str,
    variables: &mut Variables,
) -> Result<Vec<Statement>, (usize, &'static str)> {
    let script = script.replace("\r\n", "\n");
    let mut lexer =
        Lexer { chars: script.chars().peekable(), line: 1, text: String::new(), expanded_bytes: 0 };

    let mut statements = Vec::new();
    let mut depth = 0_usize;
    while lexer.chars.peek().is_some() {
        let line = lexer.line;
        let words = lexer.statement(variables).map_err(|reason| (line, reason))?;
        let text = std::mem::take(&mut lexer.text);

        // Track the nesting of blocks: an assignment inside one is conditional.
        let command = words.iter().map(String::as_str).find(|word| !["then", "else", "do"].contains(word));
        match command {
            None => continue,
            Some("if" | "case" | "for" | "while" | "until") => depth += 1,
            Some("fi" | "esac" | "done" | "}") => depth = depth.saturating_sub(1),
            Some(_) => depth += usize::from(words.iter().any(|word| word == "{" || word.ends_with("(){"))),
        }

        if command == Some("unset") && depth == 0 {
            words[1..].iter().for_each(|name| drop(variables.remove(name)));
        }

        let is_export = matches!(command, Some("export" | "declare" | "readonly" | "typeset"));
        let is_applied = depth == 0 && (is_export || words.iter().all(|word| assignment(word).is_some()));
        for Assignment { name, appends, value } in words.iter().filter_map(|word| assignment(word)) {
            let variable = variables.entry(name.to_owned()).or_default();
            if !is_applied {
                mark_unknown(variable, value);
            } else if appends {
                variable.push_str(value);
            } else {
                value.clone_into(variable);
            }
        }

        statements.push(Statement { line, words, text, is_applied });
    }
    Ok(statements)
}

/// Marks a variable as unknown, because the script may or may not assign `value` to it, and it may
/// become part of a flag later. A value with flags is exempt, because `JavaFlags` checks
/// conditional flags in their own statement.
fn mark_unknown(variable: &mut String, value: &str) {
    let has_flags = value.trim_start().starts_with('-');
    if !has_flags && !variable.starts_with(UNKNOWN) {
        *variable = format!("{UNKNOWN} {variable}");
    }
}

/// `NAME=value`, or `NAME+=value` if it appends.
struct Assignment<'a> {
    name: &'a str,
    appends: bool,
    value: &'a str,
}

/// Parses a word as an assignment.
fn assignment(word: &str) -> Option<Assignment<'_>> {
    let (target, value) = word.split_once('=')?;
    let name = target.trim_end_matches('+');
    is_name(name).then_some(Assignment { name, appends: name != target, value })
}

fn is_name(text: &str) -> bool {
    !text.is_empty() && text.chars().all(is_name_character)
}

fn is_name_character(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

/// Splits a script into statements and words.
struct Lexer<'a> {
    chars: Peekable<Chars<'a>>,
    line: usize,
    /// The current statement, without comments and names of variables.
    text: String,
    /// The total size of all expansions so far. It is limited, because `A=$A$A` doubles a value.
    expanded_bytes: usize,
}

impl Lexer<'_> {
    fn next(&mut self) -> Option<char> {
        let c = self.chars.next()?;
        self.line += usize::from(c == '\n');
        self.text.push(c);
        Some(c)
    }

    /// Reads the words up to the end of a statement.
    fn statement(&mut self, variables: &Variables) -> Result<Vec<String>, &'static str> {
        let mut words = Vec::new();
        let mut word = String::new();
        let mut is_quoted = false;
        while let Some(c) = self.next() {
            match c {
                '"' => is_quoted = !is_quoted,
                '$' if self.begins_expansion(is_quoted) => word += &self.expand(variables, &words)?,
                '`' => word.push(self.until('`', '`').map(|_| UNKNOWN)?),
                '\\' => match self.next() {
                    Some('\n') | None => {}
                    Some(c) if is_quoted && !"\"$`\\".contains(c) => word.extend(['\\', c]),
                    Some(c) => word.push(c),
                },
                _ if is_quoted => word.push(c),
                '\'' => word += &self.until('\'', '\'')?,
                // A comment extends to the end of the line.
                '#' if word.is_empty() => while self.chars.next_if(|c| *c != '\n').is_some() {},
                '\n' | ';' => break,
                _ if c.is_whitespace() => words.extend((!word.is_empty()).then(|| std::mem::take(&mut word))),
                _ => word.push(c),
            }
        }

        words.push(word);
        words.retain(|word| !word.is_empty());
        if is_quoted { Err("unterminated quote") } else { Ok(words) }
    }

    /// Whether the `$` that was just read starts an expansion, rather than being a literal.
    fn begins_expansion(&mut self, is_quoted: bool) -> bool {
        let special = if is_quoted { "({@*#?$!-" } else { "({@*#?$!-'\"" };
        self.chars.peek().is_some_and(|c| is_name_character(*c) || special.contains(*c))
    }

    /// Expands what follows a `$`: `NAME`, `{NAME}` or `{NAME:-default}`. `words` are the preceding
    /// words of the statement.
    fn expand(&mut self, variables: &Variables, words: &[String]) -> Result<String, &'static str> {
        let expression: String = match self.chars.next_if(|c| "({".contains(*c)) {
            Some('(') => return self.until('(', ')').map(|_| UNKNOWN.into()),
            Some(_) => self.until('{', '}')?,
            None => std::iter::from_fn(|| self.chars.next_if(|c| is_name_character(*c))).collect(),
        };
        let (name, default) = expression.split_once(":-").unwrap_or((&expression, ""));

        // In `A=1 B=$A`, `$A` sees the first assignment. In `export A=1 B=$A`, it does not.
        let is_list = words.first().is_some_and(|first| assignment(first).is_some());
        let mut assignments = words.iter().rev().take(LIST_WORDS_MAX).filter_map(|word| assignment(word));
        let earlier =
            assignments.find(|earlier| is_list && earlier.name == name).map(|earlier| earlier.value);

        let value =
            match earlier.or(variables.get(name).map(String::as_str)).filter(|value| !value.is_empty()) {
                Some(value) => value.to_owned(),
                // An unset variable has its default. `$1` is an argument of the script, and so is
                // unknown.
                None if is_name(name) && !name.starts_with(|c: char| c.is_ascii_digit()) => {
                    default.replace(['"', '\''], "").replace(['$', '`'], &UNKNOWN.to_string())
                }
                None => UNKNOWN.into(),
            };

        self.expanded_bytes += value.len();
        if self.expanded_bytes > SHELL_EXPANSION_BYTES_MAX {
            Err("the variables are too large")
        } else {
            Ok(value)
        }
    }

    /// Reads up to the `close` that matches an `open` which was just read.
    fn until(&mut self, open: char, close: char) -> Result<String, &'static str> {
        let mut text = String::new();
        let mut depth = 0_usize;
        loop {
            let c = self.next().ok_or("unterminated quote or bracket")?;
            if c == close && depth == 0 {
                return Ok(text);
            }
            depth = depth + usize::from(c == open) - usize::from(c == close);
            text.push(c);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn assignments_have_the_result_that_a_shell_gives() {
        for (script, expected) in [
            ("A=1", "1"),
            ("#!/bin/sh\n# it's a comment\r\nexport A=\"x $A\" # more\r\n", "x old"),
            ("B='$A \"q\"'; A=${B}c\nexport A", "$A \"q\"c"),
            ("A=\"one \\\n two\n three\"", "one  two\n three"),
            ("A+=\" new\"", "old new"),
            ("A=${B:-\"x y\"}${A:-z}$B", "x yold"),
            ("A=\"a$(date $(b))`c`\"", "a\u{fffd}\u{fffd}"),
            ("if true; then\n A=1\nfi\nf() {\n A=2\n}\n[ x ] && A=3\nA=4 command\nA=$A.", "\u{fffd} old."),
        ] {
            let mut variables = Variables::from([("A".to_owned(), "old".to_owned())]);
            apply(script, &mut variables).unwrap();
            assert_eq!(variables["A"], expected, "{script}");
        }
    }

    #[test]
    fn errors_name_their_line() {
        assert_eq!(apply("A=1\nB=\"2\n", &mut Variables::new()), Err((2, "unterminated quote")));
        let doubling = format!("A=x\n{}", "A=$A$A\n".repeat(64));
        assert_eq!(apply(&doubling, &mut Variables::new()).unwrap_err().1, "the variables are too large");
    }
}
