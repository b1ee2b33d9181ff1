//! Checks a file's first line, the width of its comments, and leftovers from unfinished work.

/// Longest line of a comment.
pub(crate) const COMMENT_WIDTH: usize = 100;

/// The first line must say what the file does.
pub(crate) fn check_head(text: &str) -> Option<String> {
    let first = text.lines().next().unwrap_or_default();
    match first.strip_prefix("//! ") {
        Some(reason) if reason.len() > 4 => None,
        _ => Some("the first line is not `//!` with the purpose of the file".into()),
    }
}

/// Lines that consist of a comment and are wider than [`COMMENT_WIDTH`].
pub(crate) fn wide_comments(text: &str) -> Vec<String> {
    let wide = |line: &&str| line.trim_start().starts_with("//") && line.chars().count() > COMMENT_WIDTH;
    let numbered = text.lines().enumerate();
    numbered
        .filter(|(_, line)| wide(line) && !line.contains("://"))
        .map(|(number, _)| format!("line {}: comment wider than {COMMENT_WIDTH} columns", number + 1))
        .collect()
}

/// Finds marks of unfinished work, and paths that belong to one developer's machine.
pub(crate) fn leftovers(text: &str) -> Vec<String> {
    // In pieces, so that this file does not contain them.
    let marks = [
        ["to", "do!("],
        ["TO", "DO"],
        ["FIX", "ME"],
        ["XX", "X:"],
        ["db", "g!("],
        ["unimple", "mented!("],
        ["<<<<", "<<< "],
        [">>>>", ">>> "],
        ["/ho", "me/"],
        ["/ro", "ot/"],
        ["/Us", "ers/"],
    ];

    let mut found = Vec::new();
    for (number, line) in text.lines().enumerate() {
        for mark in marks.iter().map(|parts| parts.concat()) {
            if line.contains(&mark) {
                found.push(format!("line {}: `{mark}`", number + 1));
            }
        }
    }
    found
}

#[test]
fn unfinished_files_are_found() {
    assert!(check_head("//! Does one thing.\n").is_none());
    assert!(check_head("use std::fs;\n").is_some());
    assert!(check_head("//!\n").is_some());
    assert_eq!(wide_comments(&format!("// {}\nlet x = 1;\n", "a".repeat(100))).len(), 1);
    assert_eq!(wide_comments(&format!("// {}\n", "a".repeat(97))), Vec::<String>::new());
    assert_eq!(leftovers(&["x\n", "to", "do!(later)"].concat()), vec![["line 2: `to", "do!(`"].concat()]);
    assert_eq!(leftovers(&["see /ho", "me/anna/notes"].concat()).len(), 1);
}
