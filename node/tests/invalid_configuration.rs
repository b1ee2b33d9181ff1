//! Tests the messages and exit codes of the binary for an invalid configuration.
//!
//! This test also makes cargo build the binary that the suites in `tests` run.

use std::process::Command;

#[track_caller]
fn check(text: Option<&str>, expected: &str) {
    let directory = tempfile::tempdir().expect("create a directory");
    let file = directory.path().join("zoo.cfg");
    if let Some(text) = text {
        std::fs::write(&file, text).expect("write the configuration");
    }

    let output =
        Command::new(env!("CARGO_BIN_EXE_corral")).arg("serve").arg(&file).output().expect("run corral");
    let message = String::from_utf8_lossy(&output.stderr).into_owned();

    assert_eq!(output.status.code(), Some(2), "{message}");
    let expected = expected.replace("FILE", &file.display().to_string());
    assert!(message.starts_with(&expected), "expected {expected:?}, got {message:?}");
}

#[test]
fn message_names_the_file_and_the_line() {
    check(None, "corral: FILE: cannot read the file");
    check(Some("dataDir=/data\nclientPort=abc\n"), "corral: FILE:2: `clientPort=abc`: ");
}
