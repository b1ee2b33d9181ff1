//! Embeds the version of this checkout in the binary, and chooses how the binary is linked.

use std::env;
use std::path::Path;
use std::process::Command;

const VERSION_SCRIPT: &str = "../deploy/build/version.sh";

/// An uncommitted change to any of these sources marks the version as "dirty".
const SOURCES: [&str; 6] =
    [".", "../consensus", "../proto", "../Cargo.lock", "../Cargo.toml", VERSION_SCRIPT];

/// The files in the git directory that change with a commit, a checkout or a tag.
const GIT_FILES: [&str; 4] = ["HEAD", "logs/HEAD", "refs/tags", "packed-refs"];

fn main() {
    set_version();
    link_development_build_at_fixed_address();
}

fn set_version() {
    let output = Command::new("bash").arg(VERSION_SCRIPT).output().expect("the build needs bash");
    assert!(output.status.success(), "{VERSION_SCRIPT} failed: {}", String::from_utf8_lossy(&output.stderr));
    println!("cargo::rustc-env=CORRAL_BUILD_VERSION={}", String::from_utf8_lossy(&output.stdout).trim());

    // Skip missing inputs, or Cargo would rerun this script on every build.
    let inputs = SOURCES.into_iter().map(str::to_owned).chain(GIT_FILES.into_iter().filter_map(git_path));
    for input in inputs.filter(|input| Path::new(input).exists()) {
        println!("cargo::rerun-if-changed={input}");
    }
}

/// Asks git where one of its files is. In a linked work tree, they are not under `.git`.
fn git_path(name: &str) -> Option<String> {
    let output = Command::new("git").args(["rev-parse", "--git-path", name]).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Disables PIE for development builds. The tests start the binary thousands of times, and each
/// start would otherwise have to relocate its code.
fn link_development_build_at_fixed_address() {
    let is_development = env::var("PROFILE").is_ok_and(|profile| profile == "debug");
    let is_static =
        env::var("CARGO_CFG_TARGET_FEATURE").is_ok_and(|features| features.contains("crt-static"));

    if is_development && !is_static {
        println!("cargo::rustc-link-arg-bin=corral=-no-pie");
    }
}
