//! Runs commands of the `corral` program.

use std::process::{Command, Output, Stdio};

use crate::corral_binary;

/// A command of the program under test, with captured output and without the caller's credentials.
pub fn corral_command(arguments: &[&str]) -> Command {
    let mut command = Command::new(corral_binary().expect("the server under test exists"));
    command
        .args(arguments)
        .env("CORRAL_CLIENT_CONFIG", "/dev/null")
        .env_remove("CORRAL_AUTH")
        .env_remove("CORRAL_SERVER")
        .env_remove("CORRAL_TLS")
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    command
}

/// Runs a [`corral_command`] to completion.
pub fn run_corral(arguments: &[&str]) -> Output {
    corral_command(arguments).output().expect("run corral")
}

/// Asserts that a command has ended with this exit code, and has printed all these parts.
#[track_caller]
pub fn assert_output(output: &Output, code: i32, parts: &[&str]) {
    let text = output_text(output);
    assert_eq!(output.status.code(), Some(code), "{text}");
    assert!(parts.iter().all(|part| text.contains(part)), "{parts:?} are not in:\n{text}");
}

/// The standard output of a command, followed by its standard error.
pub fn output_text(output: &Output) -> String {
    [&*output.stdout, &*output.stderr].map(String::from_utf8_lossy).concat()
}
