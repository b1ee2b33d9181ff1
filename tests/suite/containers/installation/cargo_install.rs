//! Installs the last commit with `cargo install --git`.

use std::path::Path;
use std::process::Command;

use harness::containers::{root, run_successfully};
use harness::{Ensemble, EnsembleOptions};

use super::zkcli;

fn cargo_install(directory: &Path) -> Command {
    let mut cargo = Command::new("cargo");
    cargo.args([
        "install",
        "--quiet",
        "--locked",
        "--git",
        &format!("file://{}", directory.join("origin").display()),
        "corral",
    ]);
    cargo
        .arg("--root")
        .arg(directory)
        .arg("--target-dir")
        .arg(directory.join("target"))
        .current_dir(directory);
    cargo.env("PROTOC", "/missing").env("LIBCLANG_PATH", "/missing");
    // Optimization would take most of the time. The tests of the packages run an optimized binary.
    cargo.env("CARGO_PROFILE_RELEASE_OPT_LEVEL", "0").env("CARGO_PROFILE_RELEASE_LTO", "off");
    cargo
}

#[test]
#[ignore = "run `make check-packages`"]
fn cargo_install_needs_only_a_compiler_and_says_so() {
    let directory = tempfile::tempdir().unwrap();
    // Use a separate repository, because cargo cannot fetch from a shallow clone.
    let publish = "git init -q $0 && git archive HEAD | tar -x -C $0 && cd $0 && git add . && \
                   git -c user.name=test -c user.email=test@localhost commit -qm test";
    run_successfully(
        Command::new("sh").args(["-c", publish]).arg(directory.path().join("origin")).current_dir(root()),
    );

    // Without a C++ compiler, the error says what to install.
    let refused = cargo_install(directory.path()).env("CXX", "/missing").output().unwrap();
    let errors = String::from_utf8_lossy(&refused.stderr);
    assert!(!refused.status.success() && errors.contains("apt-get install g++"), "{errors}");

    run_successfully(&mut cargo_install(directory.path()));
    assert!(directory.path().join("bin/corral-kerberos").exists());

    let version = run_successfully(Command::new(directory.path().join("bin/corral")).arg("version"));
    let commit = run_successfully(
        Command::new("git").args(["rev-parse", "HEAD"]).current_dir(directory.path().join("origin")),
    );
    assert!(version.contains(&format!(".g{} ", &commit[..8])), "{version}");

    // The installed binary runs an ensemble that survives the loss of its leader.
    let mut ensemble = Ensemble::prepare(&EnsembleOptions::members(3));
    for id in ensemble.ids() {
        ensemble.set_binary(id, Some(directory.path().join("bin/corral")));
        ensemble.start_member(id);
    }
    ensemble.wait_until_serving();
    zkcli(ensemble.address(1), "create /installed cargo");

    ensemble.wait_until_recovered();
    let leader = ensemble.wait_for_leader();
    ensemble.kill(leader);
    ensemble.wait_for_leader();

    let survivor = ensemble.address(leader % 3 + 1);
    zkcli(survivor, "create /installed/survivor");
    assert_eq!(zkcli(survivor, "get /installed"), "cargo");
    assert_eq!(zkcli(survivor, "ls /installed"), "[survivor]");
}
