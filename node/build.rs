//! Finds the version of this checkout, and chooses how the command is linked.

use std::env;
use std::path::Path;
use std::process::Command;

const VERSION_SCRIPT: &str = "../deploy/build/version.sh";

/// A change of these sources makes the version "dirty".
const SOURCES: [&str; 6] =
    [".", "../consensus", "../proto", "../Cargo.lock", "../Cargo.toml", VERSION_SCRIPT];

/// The files of git that a commit, a checkout or a tag changes.
const GIT_FILES: [&str; 4] = ["HEAD", "logs/HEAD", "refs/tags", "packed-refs"];

fn main() {
    set_version();
    link_development_build_at_fixed_address();
}

fn set_version() {
    let output = Command::new("bash").arg(VERSION_SCRIPT).output().expect("the build needs bash");
    assert!(output.status.success(), "{VERSION_SCRIPT} failed: {}", String::from_utf8_lossy(&output.stderr));
    println!("cargo::rustc-env=CORRAL_BUILD_VERSION={}", String::from_utf8_lossy(&output.stdout).trim());

    // Cargo would run this script in every build if one of its inputs did not exist.
    let inputs = SOURCES.into_iter().map(str::to_owned).chain(GIT_FILES.into_iter().filter_map(git_path));
    for input in inputs.filter(|input| Path::new(input).exists()) {
        println!("cargo::rerun-if-changed={input}");
    }
}

/// Asks git for the path of one of its files, which is not below `.git` in a linked work tree.
fn git_path(name: &str) -> Option<String> {
    let output = Command::new("git").args(["rev-parse", "--git-path", name]).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// The tests start that build thousands of times, and each start would relocate its code.
fn link_development_build_at_fixed_address() {
    let is_development = env::var("PROFILE").is_ok_and(|profile| profile == "debug");
    let is_static =
        env::var("CARGO_CFG_TARGET_FEATURE").is_ok_and(|features| features.contains("crt-static"));

    if is_development && !is_static {
        println!("cargo::rustc-link-arg-bin=corral=-no-pie");
    }
}
