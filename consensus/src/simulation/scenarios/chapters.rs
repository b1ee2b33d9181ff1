//! Checks the bug injection commands in the chapters of `docs/internals`.
//!
//! Each chapter ends with a command that injects a bug, so that readers can watch a simulation
//! catch it.

use runtime::injected_bugs::Bug;

use super::{copies, newest_data, seeds};
use crate::simulation::{CACHE_BUGS, LEASE_BUGS, LINEARIZABILITY_BUGS, SESSION_BUGS, SESSION_CLOCK_BUGS};

scenarios![each_chapter_names_bugs_that_its_simulation_finds];

const CHAPTERS: [&str; 6] = ["writes", "sessions", "watches", "elections", "storage", "membership"];

/// The bugs that the command in this line accepts. A `BUG=` without a command refers to `make
/// simulate`.
fn accepted_bugs(line: &str) -> Vec<Bug> {
    if line.contains("SIMULATION=recurring") {
        SESSION_CLOCK_BUGS.to_vec()
    } else if line.contains("SIMULATION=session_lease") {
        LEASE_BUGS.to_vec()
    } else if line.contains("SIMULATION=linearizable") {
        LINEARIZABILITY_BUGS.to_vec()
    } else if line.contains("SIMULATION=every_cache") {
        CACHE_BUGS.to_vec()
    } else if line.contains("make simulate-sessions") {
        SESSION_BUGS.to_vec()
    } else if line.contains("SIMULATION=old_copies") {
        copies::BUGS.to_vec()
    } else if line.contains("SIMULATION=one_old_log") {
        super::old_logs::BUGS.to_vec()
    } else if line.contains("SIMULATION=no_restore") {
        newest_data::BUGS.to_vec()
    } else {
        seeds::findable_bugs()
    }
}

/// Each chapter must name at least one bug, and only bugs that the named simulation can find.
fn each_chapter_names_bugs_that_its_simulation_finds() {
    for chapter in CHAPTERS {
        let path = format!("{}/../docs/internals/{chapter}.md", env!("CARGO_MANIFEST_DIR"));
        let text = std::fs::read_to_string(&path).unwrap();
        assert!(text.contains("BUG="), "{chapter}.md names no bug");

        for line in text.lines() {
            for rest in line.split("BUG=").skip(1) {
                let name: String = rest.chars().take_while(char::is_ascii_alphanumeric).collect();
                let is_accepted = accepted_bugs(line).iter().any(|bug| format!("{bug:?}") == name);
                assert!(is_accepted, "{chapter}.md names a bug that its simulation lacks: {line}");
            }
        }
    }
}
