//! Checks that the manual lists exactly the verdicts that the code can give.
//!
//! Several variants of an enum share one verdict, so the meanings are written by hand.

use std::collections::BTreeSet;

use crate::source::read;

const PAGE: &str = "docs/reference/verdicts.md";

/// Each section of the page, and the file whose function `name` returns its verdicts.
const SECTIONS: [(&str, &str); 7] = [
    ("Watchers", "node/explain/src/event/watchers.rs"),
    ("Event", "node/explain/src/event/rules.rs"),
    ("Session", "node/explain/src/session/verdict.rs"),
    ("Lock", "node/explain/src/tree/locks/verdict.rs"),
    ("Znode", "node/explain/src/tree/last_change.rs"),
    ("Writes", "node/explain/src/ensemble/writes/mod.rs"),
    ("Status", "node/explain/src/ensemble/verdict.rs"),
];

#[test]
fn documentation_lists_every_verdict() {
    let page = read(PAGE);
    for (heading, file) in SECTIONS {
        let code = read(file);
        let mut expected = verdicts_in_code(&code);
        // Every question can have this verdict, so the page explains it only once.
        expected.remove("unknown");

        assert_eq!(verdicts_in_section(&page, heading), expected, "edit \"{heading}\" in {PAGE}");
    }
}

/// The string literals in the method `name`.
fn verdicts_in_code(code: &str) -> BTreeSet<&str> {
    let (_, rest) = code.split_once("const fn name(").expect("the file names its verdicts");
    let (method, _) = rest.split_once("\n    }\n").expect("the method has an end");
    method.split('"').skip(1).step_by(2).collect()
}

/// The first column of the table below a heading.
fn verdicts_in_section<'a>(page: &'a str, heading: &str) -> BTreeSet<&'a str> {
    let heading_line = format!("\n## {heading}\n");
    let (_, rest) = page.split_once(heading_line.as_str()).expect("the page has the section");

    let section = rest.lines().take_while(|line| !line.starts_with("## "));
    let rows = section.filter_map(|line| line.strip_prefix("| `"));
    rows.filter_map(|row| row.split('`').next()).collect()
}
