//! Checks that the release checklist runs each test that the guarantees cite.
//!
//! The guarantees are in `tests/guarantees.md`. A *gate* is a `make` target that the checklist,
//! `deploy/build/checklist.sh`, runs as one of its steps. The last test checks that nextest's
//! filters match existing tests.

use std::fs;

use super::assert_none;
use super::source::{read, root, rust_files};

/// The properties of a test that decide which `make` target runs it.
struct Test {
    name: String,
    /// Its directory or file in `tests/suite`.
    suite: Option<String>,
    is_ignored: bool,
}

/// All functions that are tests or listed scenarios.
fn all_tests() -> Vec<Test> {
    let mut tests = Vec::new();
    for file in rust_files(&root()) {
        let text = fs::read_to_string(&file).unwrap();
        let below_suites = file.strip_prefix(root().join("tests/suite")).ok();
        let suite = below_suites.and_then(|path| path.iter().next()?.to_str());
        let suite = suite.map(|name| name.trim_end_matches(".rs").to_owned());
        let lists = text.split("scenarios![").skip(1).filter_map(|rest| rest.split(']').next());
        let scenarios: Vec<_> = lists.flat_map(|list| list.split(',')).map(str::trim).collect();
        let has_own_runner = text.contains("libtest_mimic::run(");

        // Such a runner may list a test as `trial("name", function, is_ignored)`.
        let trials = text.lines().filter_map(|line| line.trim().strip_prefix("trial(\"")?.split_once('"'));
        for (name, rest) in trials.filter(|_| has_own_runner) {
            let is_ignored = rest.ends_with(", true),");
            tests.push(Test { name: name.to_owned(), suite: suite.clone(), is_ignored });
        }

        for (start, _) in text.match_indices("fn ") {
            let name = text[start + 3..].split('(').next().unwrap();
            let attributes = text[..start].rsplit("\n\n").next().unwrap();
            let has_attribute = attributes.contains("#[test]") || attributes.contains("#[tokio::test");
            let is_trial = has_own_runner && text.contains(&format!("\"{name}\""));
            if has_attribute || is_trial || scenarios.contains(&name) {
                let is_ignored = attributes.contains("#[ignore");
                tests.push(Test { name: name.to_owned(), suite: suite.clone(), is_ignored });
            }
        }
    }
    tests
}

/// Whether a step of this checklist runs the test.
fn is_selected(test: &Test, checklist: &str) -> bool {
    let makefile = read("Makefile");
    // `REST` is the Makefile's list of the suites that `make test` leaves out.
    let rest = makefile.lines().find(|line| line.starts_with("REST =")).unwrap();
    let steps: Vec<_> =
        checklist.lines().filter_map(|line| line.strip_prefix("step ")?.split(' ').next()).collect();
    let recipes =
        steps.iter().filter_map(|step| makefile.split_once(&format!("\n{step}:"))?.1.split("\n\n").next());
    let mut commands = recipes.flat_map(str::lines).map(|line| line.replace("$(REST)", rest));

    // Plain `cargo test` skips a suite with `test = false`.
    let manifest = read("tests/Cargo.toml");
    let is_opt_in = |suite: &String| {
        let mut targets = manifest.split("\n\n");
        targets.any(|target| {
            target.contains(&format!("name = \"{suite}\"")) && target.contains("\ntest = false")
        })
    };
    if !test.is_ignored && !test.suite.as_ref().is_some_and(is_opt_in) {
        return steps.contains(&"test");
    }

    // A command with a filter after `--` runs only a part of its suite.
    commands.any(|command| {
        let names_test = match command.split_once(" -- ") {
            Some((_, filters)) => filters.split_whitespace().any(|filter| test.name.contains(filter)),
            None => command.split([' ', ',', ')']).any(|word| Some(word) == test.suite.as_deref()),
        };
        names_test && (!test.is_ignored || command.contains("-ignored"))
    })
}

fn cited_tests_without_a_gate(checklist: &str) -> Vec<String> {
    let page = read("tests/guarantees.md");
    let proofs = page.lines().filter_map(|row| row.strip_suffix("` |")?.rsplit_once("| `"));
    let names: Vec<&str> =
        proofs.flat_map(|(_, names)| names.split("`, `")).filter(|name| name.contains('_')).collect();
    assert!(!names.is_empty(), "the page names no tests");

    let tests = all_tests();
    let has_gate = |name: &&str| tests.iter().any(|test| test.name == *name && is_selected(test, checklist));
    names.into_iter().filter(|name| !has_gate(name)).map(|name| format!("no gate runs `{name}`")).collect()
}

#[test]
fn gate_runs_each_test_that_proves_a_guarantee() {
    assert_none(&cited_tests_without_a_gate(&read("deploy/build/checklist.sh")));
}

#[test]
fn missing_step_of_the_checklist_is_found() {
    let checklist = read("deploy/build/checklist.sh").replace("step check-starts", "");
    assert!(cited_tests_without_a_gate(&checklist).concat().contains("after_any_faults"));
}

/// nextest silently accepts a filter that matches nothing, so a renamed test would drop out of CI.
#[test]
fn tests_that_nextest_selects_by_name_exist() {
    let suites = rust_files(&root().join("tests/suite"));
    let sources: String = suites.iter().map(|file| fs::read_to_string(file).unwrap()).collect();
    let configuration = read(".config/nextest.toml");

    let filters = configuration.split("test(").skip(1).filter_map(|rest| rest.split(')').next());
    let names = filters.filter(|filter| !filter.contains(['/', ':']));
    assert_none(&Vec::from_iter(names.filter(|name| !sources.contains(name)).map(str::to_owned)));
}
