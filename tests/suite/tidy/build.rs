//! Checks what makes the build quick and harmless: shared features, few compilers, no surprises.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use harness::containers::run_successfully;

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
    let packages = crates().map(|(name, _)| name).into_iter().chain(["checkers", "harness", "tests"]);
    // `cargo run` has no dev-dependencies.
    let selections = packages.map(|name| ["--package", name]).chain([["--edges", "no-dev"]]);
    let mut violations = Vec::new();
    for selection in selections {
        for found in dependencies(&selection).difference(&all) {
            let package = found.split('[').next().unwrap();
            let wanted = Vec::from_iter(all.iter().filter(|it| it.starts_with(package)));
            violations
                .push(format!("{selection:?} has {found}: add {wanted:?} to tests/features/Cargo.toml"));
        }
    }
    assert_none(&violations);
}

#[test]
fn release_has_no_feature_for_tests() {
    let has_any = |selection: &[&str]| {
        dependencies(selection).iter().any(|it| it.contains("test-util") || it.contains("[simulation]"))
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

#[test]
fn package_is_installed_only_after_a_yes_at_the_terminal() {
    let folder = tempfile::tempdir().unwrap();
    for (program, script) in [("pkg-config", "false"), ("sudo", "\"$@\""), ("apt-get", "echo ran \"$@\"")] {
        let file = folder.path().join(program);
        fs::write(&file, format!("#!/bin/sh\n{script}\n")).unwrap();
        fs::set_permissions(file, fs::Permissions::from_mode(0o755)).unwrap();
    }
    for (answer, is_installed) in [("", false), ("n", false), ("y", true)] {
        let at_terminal =
            r#"echo "$0" | PATH=$1:$PATH script -qec 'deploy/build/prerequisites.sh build' /dev/null"#;
        let mut shell = Command::new("sh");
        shell.args(["-c", at_terminal, answer]).arg(folder.path()).current_dir(root());
        let output = shell.env("SHELL", "/bin/sh").env_remove("OPENSSL_DIR").output().unwrap();
        let text = harness::output_text(&output);
        assert!(text.contains("Install libssl-dev"), "{text}");
        assert_eq!(
            (text.contains("ran install"), output.status.success()),
            (is_installed, is_installed),
            "{text}"
        );
    }
}
