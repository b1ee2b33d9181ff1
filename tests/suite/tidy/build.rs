//! Checks what keeps the build fast and safe.
//!
//! Packages share their features, the number of compiler jobs is bounded, and nothing is installed
//! without consent.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use harness::containers::run_successfully;
use tempfile::TempDir;

use super::source::root;
use super::{assert_none, crates};

/// The dependencies of these packages, each with its features.
fn dependencies(selection: &[&str]) -> BTreeSet<String> {
    let mut tree = Command::new(env!("CARGO"));
    tree.args(["tree", "--locked", "--color=never", "--prefix=depth", "--format= {p} [{f}]"]);
    let lines = run_successfully(tree.args(selection).current_dir(root()));
    let below_roots =
        lines.lines().filter_map(|line| line.split_once(' ')).filter(|(depth, _)| *depth != "0");
    below_roots.map(|(_, package)| package.trim_end_matches(" (*)").to_owned()).collect()
}

#[test]
fn no_selection_of_packages_compiles_a_dependency_again() {
    let all = dependencies(&["--workspace"]);
    let directories = crates().map(|(_, directory)| directory).into_iter();
    let directories = directories.chain(["tests/checkers", "tests/harness", "tests"]);
    let manifests = Vec::from_iter(directories.map(|directory| format!("{directory}/Cargo.toml")));
    // `cargo run` has no dev-dependencies.
    let selections =
        manifests.iter().map(|manifest| ["--manifest-path", manifest]).chain([["--edges", "no-dev"]]);

    let mut violations = Vec::new();
    for selection in selections {
        for found in dependencies(&selection).difference(&all) {
            let package = found.split('[').next().unwrap();
            let wanted = Vec::from_iter(all.iter().filter(|dependency| dependency.starts_with(package)));
            violations.push(format!(
                "{selection:?} has {found}: the workspace has {wanted:?}; run `make workspace-hack`"
            ));
        }
    }

    assert_none(&violations);
}

#[test]
fn release_has_no_feature_for_tests() {
    let has_any = |selection: &[&str]| {
        dependencies(selection)
            .iter()
            .any(|dependency| dependency.contains("test-util") || dependency.contains("[simulation]"))
    };
    assert!(!has_any(&["--package", "corral", "--edges", "no-dev"]));
    assert!(has_any(&["--package", "corral"]));
}

#[test]
fn compilers_follow_the_wish_as_far_as_the_memory_holds_them() {
    let jobs = |arguments: &[&str]| {
        run_successfully(Command::new(root().join("deploy/build/jobs.sh")).args(arguments))
    };
    assert_eq!(jobs(&["8", "1"]), "8");
    assert_eq!(jobs(&["8", "1000000000"]), "1");
    assert_eq!(jobs(&["8", "1", "1000000000"]), "1");
    assert_eq!(jobs(&["default", "1"]), run_successfully(&mut Command::new("nproc")));
}

/// A directory for the `PATH` in which libssl-dev appears to be missing, and `apt-get` runs this
/// script.
fn host_without_openssl(apt_get: &str) -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    for (program, script) in [("pkg-config", "false"), ("sudo", r#""$@""#), ("apt-get", apt_get)] {
        let file = directory.path().join(program);
        fs::write(&file, format!("#!/bin/sh\n{script}\n")).unwrap();
        fs::set_permissions(file, fs::Permissions::from_mode(0o755)).unwrap();
    }
    directory
}

/// Runs the script that installs the build's prerequisites at a terminal, and answers its prompt.
fn install_prerequisites(host: &TempDir, answer: &str) -> (bool, String) {
    let at_terminal =
        r#"echo "$0" | PATH=$1:$PATH script -qec 'deploy/build/prerequisites.sh build' /dev/null"#;
    let mut shell = Command::new("sh");
    shell.args(["-c", at_terminal, answer]).arg(host.path()).current_dir(root());

    let output = shell.env("SHELL", "/bin/sh").env_remove("OPENSSL_DIR").output().unwrap();
    (output.status.success(), harness::output_text(&output))
}

#[test]
fn package_is_installed_only_after_a_yes_at_the_terminal() {
    let host = host_without_openssl(r#"echo ran "$@""#);
    for (answer, is_installed) in [("", false), ("n", false), ("y", true)] {
        let (succeeded, text) = install_prerequisites(&host, answer);

        assert!(text.contains("Install libssl-dev"), "{text}");
        assert_eq!((text.contains("ran install"), succeeded), (is_installed, is_installed), "{text}");
    }
}

#[test]
fn installation_waits_for_the_lock_of_another_apt_get() {
    // The first `update` and the first `install` find a lock.
    let locked_once =
        r#"mkdir "$0.$1" 2>/dev/null && echo "E: Could not get lock" && exit 100; echo ran "$@""#;
    let (succeeded, text) = install_prerequisites(&host_without_openssl(locked_once), "y");

    assert!(succeeded && text.contains("ran install"), "{text}");
}

#[test]
fn installation_does_not_wait_after_other_errors() {
    let (succeeded, text) = install_prerequisites(&host_without_openssl("echo E: no mirror; exit 100"), "y");

    assert!(!succeeded && text.contains("E: no mirror") && !text.contains("waiting"), "{text}");
}
