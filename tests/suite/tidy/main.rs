//! Checks rules of the whole repository: layers, names, file heads, comments, documents.
#![allow(clippy::unwrap_used, reason = "a missing file or line is a failure of the test")]

mod blocks;
mod build;
mod chart;
mod documents;
mod gates;
mod layers;
mod limits;
mod links;
mod races;
mod releases;
mod source;
mod style;
mod verdicts;

use std::collections::BTreeSet;
use std::fs;

use documents::{make_commands, make_targets, sections};
use layers::{dependencies, modules, names_crate, parse_layers, re_exports, unlisted, upward_imports};
use links::{anchor, anchors, citations, links};
use source::{files, only_code, read, root, rust_files, without_tests};
use style::{check_head, leftovers, wide_comments};

/// Crates that a crate must not use, neither in its sources nor in its manifest.
const FORBIDDEN: [(&str, &[&str]); 11] = [
    ("proto", &["tokio", "machine", "consensus"]),
    ("machine", &["tokio", "tonic", "tracing", "rand", "consensus"]),
    ("runtime", &["storage", "consensus"]),
    ("storage", &["tonic", "consensus"]),
    ("node_config", &["storage", "consensus"]),
    ("node_telemetry", &["storage", "consensus"]),
    ("node_security", &["storage", "consensus"]),
    ("bench", &["tokio", "machine", "consensus"]),
    ("zookeeper_data", &["tokio", "consensus"]),
    ("node_remote", &["consensus"]),
    ("node_core", &["axum", "bench", "clap", "maud", "node_remote", "zookeeper_data"]),
];

/// Crates that are a single subsystem, and so have no layers.
const SUBSYSTEMS: [&str; 4] = ["runtime", "node_config", "node_migration", "node_remote"];

/// Modules of `std` that the state machine must not use, because members would get different
/// results.
const IMPURE: [&str; 8] = [
    "std::time",
    "std::{",
    "std::fs",
    "std::net::Tcp",
    "std::net::Udp",
    "std::thread",
    "std::env",
    "std::process",
];

/// File names that do not say what a file contains.
const MEANINGLESS: [&str; 6] = ["utils", "util", "common", "helpers", "misc", "base"];

#[test]
fn modules_import_only_from_lower_layers() {
    let layers = parse_layers(&read("ARCHITECTURE.md")).unwrap();
    let mut violations = Vec::new();
    for (name, directory) in crates() {
        let Some(layers) = layers.get(name) else {
            if !SUBSYSTEMS.contains(&name) {
                violations.push(format!("ARCHITECTURE.md has no layers for `{name}`"));
            }
            continue;
        };

        let src = root().join(directory).join("src");
        let re_exports = re_exports(&fs::read_to_string(src.join("lib.rs")).unwrap_or_default());
        violations
            .extend(unlisted(layers, &modules(&src)).into_iter().map(|line| format!("{directory}: {line}")));

        for file in rust_files(&src) {
            let inner = file.strip_prefix(&src).unwrap().to_path_buf();
            let code = without_tests(&fs::read_to_string(&file).unwrap()).to_owned();
            let found = upward_imports(&inner, &code, layers, &re_exports);
            violations
                .extend(found.into_iter().map(|line| format!("{directory}/src/{}: {line}", inner.display())));
        }
    }

    assert_none(&violations);
}

#[test]
fn crates_use_only_allowed_crates() {
    let mut violations = Vec::new();
    for (name, directory) in crates() {
        let forbidden =
            FORBIDDEN.iter().find(|(krate, _)| *krate == name).map_or(&[][..], |(_, names)| names);
        let libraries: &[&str] = match name {
            "storage" => &[],
            "consensus" => &["rocksdb"],
            _ => &["openraft", "rocksdb"],
        };
        let forbidden = [forbidden, libraries].concat();

        let manifest = read(&format!("{directory}/Cargo.toml"));
        for file in rust_files(&root().join(directory).join("src")) {
            let code = fs::read_to_string(&file).unwrap();
            let code = only_code(without_tests(&code));
            let impure = IMPURE.iter().filter(|path| name == "machine" && code.contains(*path));
            let used = forbidden.iter().filter(|krate| names_crate(&code, krate));
            let path = file.strip_prefix(root()).unwrap().display();
            violations.extend(used.chain(impure).map(|item| format!("{path} uses {item}")));
        }

        let depends = forbidden.iter().filter(|krate| dependencies(&manifest).contains(**krate));
        violations.extend(depends.map(|krate| format!("{directory}/Cargo.toml depends on {krate}")));
    }

    assert_none(&violations);
}

#[test]
fn files_say_their_purpose() {
    let mut violations = Vec::new();
    for file in rust_files(&root()) {
        let name = file.strip_prefix(root()).unwrap().display().to_string();
        let text = fs::read_to_string(&file).unwrap();
        let found = check_head(&text).into_iter().chain(wide_comments(&text));
        violations.extend(found.map(|line| format!("{name}: {line}")));

        let stem = file.file_stem().and_then(|stem| stem.to_str()).unwrap_or_default();
        if MEANINGLESS.contains(&stem) {
            violations.push(format!("{name}: the name does not say what the file contains"));
        }
    }

    assert_none(&violations);
}

#[test]
fn sections_cited_in_comments_exist() {
    let document = read("proto/protocol.md");
    let headings: BTreeSet<&str> = document
        .lines()
        .filter(|line| line.starts_with('#'))
        .map(|line| line.trim_start_matches(|c: char| "#. ".contains(c) || c.is_ascii_digit()))
        .collect();

    let mut cited = 0;
    let mut violations = Vec::new();
    for file in rust_files(&root()) {
        let text = fs::read_to_string(&file).unwrap();
        for section in sections(&text) {
            cited += 1;
            if !headings.contains(section.as_str()) {
                violations.push(format!("{}: no section {section:?}", file.display()));
            }
        }
    }

    assert_none(&violations);
    assert!(cited > 20, "only {cited} citations found");
}

#[test]
fn no_file_contains_leftovers() {
    let mut violations = Vec::new();
    for file in files(&root(), &|_| true) {
        // Binary files are not checked.
        let Ok(text) = fs::read_to_string(&file) else { continue };
        let name = file.strip_prefix(root()).unwrap().display().to_string();
        violations.extend(leftovers(&text).into_iter().map(|line| format!("{name}: {line}")));
    }

    assert_none(&violations);
}

#[test]
fn make_commands_in_documents_exist() {
    let targets = make_targets(&read("Makefile"));
    let markdown = files(&root(), &|path| path.extension().is_some_and(|extension| extension == "md"));

    let mut violations = Vec::new();
    for file in
        markdown.into_iter().chain([root().join(".ci/run")]).chain(files(&root().join(".github"), &|_| true))
    {
        let named = make_commands(&fs::read_to_string(&file).unwrap());
        let name = file.strip_prefix(root()).unwrap().display().to_string();
        violations.extend(named.difference(&targets).map(|target| format!("{name}: no `make {target}`")));
    }

    assert!(!make_commands(&read("README.md")).is_empty(), "README.md names no command");
    assert_none(&violations);
}

#[test]
fn links_lead_to_files_and_headings() {
    let mut checked = 0;
    let mut violations = Vec::new();
    for file in files(&root(), &|path| path.extension().is_some_and(|extension| extension == "md")) {
        for link in links(&fs::read_to_string(&file).unwrap()) {
            let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if path.is_empty() { file.clone() } else { file.with_file_name(path) };
            let has_anchor = || anchors(&fs::read_to_string(&target).unwrap_or_default()).contains(anchor);
            if !target.exists() || !anchor.is_empty() && !has_anchor() {
                violations.push(format!("{}: {link}", file.strip_prefix(root()).unwrap().display()));
            }
            checked += 1;
        }
    }

    assert_none(&violations);
    assert!(checked > 200, "only {checked} links found");
}

#[test]
fn pages_that_comments_and_messages_name_exist() {
    let mut violations = Vec::new();
    for file in files(&root(), &|path| !path.starts_with(root().join("tests/suite/tidy"))) {
        for (page, heading) in citations(&fs::read_to_string(&file).unwrap_or_default()) {
            let has_heading =
                |text: String| heading.iter().all(|title| anchors(&text).contains(&anchor(title)));
            if !fs::read_to_string(root().join(&page)).is_ok_and(has_heading) {
                violations
                    .push(format!("{}: {page} {heading:?}", file.strip_prefix(root()).unwrap().display()));
            }
        }
    }

    assert_none(&violations);
}

#[test]
fn code_on_the_page_for_clients_comes_from_the_tested_examples() {
    let examples = files(&root().join("docs/examples"), &|_| true);
    let examples: String = examples.iter().map(|file| fs::read_to_string(file).unwrap()).collect();

    let page = read("docs/develop/clients.md");
    let blocks =
        page.split("```").filter_map(|block| block.strip_prefix("python").or(block.strip_prefix("java")));
    let lines: Vec<&str> = blocks.flat_map(str::lines).map(str::trim).collect();
    assert!(!lines.is_empty(), "the page shows no code");
    assert_none(&Vec::from_iter(
        lines.into_iter().filter(|line| !examples.contains(line)).map(str::to_owned),
    ));
}

#[test]
fn page_for_a_hardened_ensemble_shows_the_tested_configuration() {
    let block = format!("```properties\n{}```", read("docs/examples/hardened.cfg"));
    assert!(read("docs/deploy/hardened-ensemble.md").contains(&block));
}

#[track_caller]
fn assert_none(violations: &[String]) {
    assert!(violations.is_empty(), "{} violations:\n{}", violations.len(), violations.join("\n"));
}

/// The crates of the server, with their directories.
fn crates() -> [(&'static str, &'static str); 16] {
    [
        ("proto", "proto"),
        ("machine", "consensus/machine"),
        ("runtime", "consensus/runtime"),
        ("storage", "consensus/storage"),
        ("consensus", "consensus"),
        ("bench", "node/bench"),
        ("zookeeper_data", "node/zookeeper_data"),
        ("node_config", "node/config"),
        ("node_remote", "node/remote"),
        ("node_telemetry", "node/telemetry"),
        ("node_security", "node/security"),
        ("node_core", "node/core"),
        ("node_explain", "node/explain"),
        ("node_server", "node/server"),
        ("node_migration", "node/migration"),
        ("corral", "node"),
    ]
}
