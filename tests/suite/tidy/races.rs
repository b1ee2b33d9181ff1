//! Rejects test assertions that race with their members: single reads of a metric or a log.

use std::fs;

use super::assert_none;
use super::source::{root, rust_files};

/// Calls whose result may lag behind a reply, each with its waiting alternative.
const LAGGING: [(&str, &str); 2] = [(".metric", "wait_for_metric"), (".log", "wait_for_line")];

/// The waiting alternative for each assertion that begins with such a call. Negated assertions are
/// exempt, because they cannot wait.
fn single_reads(code: &str) -> Vec<&'static str> {
    let assertions = ["assert!(", "assert_eq!("].into_iter().flat_map(|start| code.split(start).skip(1));
    let calls = assertions.filter_map(|rest| rest.trim_start().split('(').next());
    let plain = calls.filter(|call| call.chars().all(|c| c.is_ascii_lowercase() || "._".contains(c)));
    plain
        .filter_map(|call| LAGGING.iter().find(|(name, _)| call.ends_with(name)))
        .map(|entry| entry.1)
        .collect()
}

#[test]
fn no_test_asserts_a_metric_or_a_line_without_waiting() {
    let mut violations = Vec::new();
    for file in rust_files(&root().join("tests/suite")).into_iter().filter(|file| !file.ends_with(file!())) {
        let remedies = single_reads(&fs::read_to_string(&file).unwrap());
        violations.extend(remedies.iter().map(|remedy| format!("{}: use `{remedy}`", file.display())));
    }
    assert_none(&violations);
}

#[test]
fn single_reads_are_found() {
    assert_eq!(single_reads("assert_eq!(\n  both.new.metric(1, NAME), 2);"), ["wait_for_metric"]);
    assert_eq!(single_reads("assert!(ensemble.log(1).contains(LINE));"), ["wait_for_line"]);
    assert!(single_reads("assert!(!ensemble.log(1).contains(LINE)); assert!(a, it.log(1));").is_empty());
}
