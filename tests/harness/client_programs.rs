//! Builds the programs of `tests/external/clients`, which use real client libraries.
//!
//! A program is built once for all tests. The functions panic if that fails: see `make
//! test-packages`.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

use crate::{build_once, java_class_path, scratch_directory, tests_directory};

/// The arguments with which `cc` links Debian's C client, which has neither TLS nor SASL.
pub const DEBIAN_C_FLAGS: [&str; 2] = ["-DTHREADED", "-lzookeeper_mt"];

/// A file or directory below `tests/external/clients`.
pub fn client_source(path: &str) -> PathBuf {
    tests_directory().join("external/clients").join(path)
}

/// A JVM that starts quickly, and logs nothing to the output that carries its answers.
pub fn java(class_path: &str) -> Command {
    let mut java = Command::new("java");
    java.args([
        "-Xmx256m",
        "-XX:TieredStopAtLevel=1",
        "-Dorg.apache.logging.log4j.level=OFF",
        "-cp",
        class_path,
    ]);
    java
}

/// Runs a Java source file with the Java client and Curator. The JVM compiles it itself.
pub fn java_program(source: &Path) -> Command {
    let mut java = java(&java_class_path().expect("the jars are available"));
    java.arg(source);
    java
}

/// Compiles Java sources, and returns a class path with their classes in front of `jars`.
pub fn compile_java(sources: &[PathBuf], jars: &str) -> String {
    let compile_jars = java_class_path().expect("the jars are available");
    let mut javac = Command::new("javac");
    javac.args(["-proc:none", "-Xlint:-classfile", "-cp", &compile_jars]).args(sources).arg("-d");
    format!("{}:{jars}", build(sources, &mut javac).display())
}

/// Compiles a C program, which may include `c/client_setup.h`, and links it with `flags`.
pub fn compile_c(source: &str, flags: &[impl AsRef<str>]) -> PathBuf {
    let inputs = [source, "c/client_setup.h"].map(client_source);
    let mut cc = Command::new("cc");
    cc.args(["-Wall", "-Werror"]).arg(&inputs[0]).args(flags.iter().map(AsRef::as_ref)).arg("-o");
    build(&inputs, &mut cc)
}

/// Compiles a Go program with Debian's Go client.
pub fn compile_go(source: &str) -> PathBuf {
    let sources = [client_source(source)];
    let program = output_of(&sources[0]);
    let mut go = Command::new("go");
    go.args(["build", "-o"])
        .arg(&program)
        .args(&sources)
        .env("GO111MODULE", "off")
        .env("GOPATH", "/usr/share/gocode");
    build_once(&program, &sources, &mut [&mut go]).expect("the Go program builds");
    program
}

/// The arguments with which `cc` compiles and links a program with the C client that has TLS and
/// SASL. The program includes `<zookeeper.h>`. The first call builds the library.
///
/// # Errors
/// If the library cannot be built.
pub fn c_client_flags() -> Result<Vec<String>> {
    let script = tests_directory().join("external/downloads/c-client.sh");
    let output =
        Command::new(script).stderr(Stdio::inherit()).output().context("run downloads/c-client.sh")?;
    ensure!(output.status.success(), "the C client needs `make test-all`");
    let directory = String::from_utf8(output.stdout).context("read the directory of the C client")?;

    let paths = ["-I", "-L"].map(|flag| format!("{flag}{}", directory.trim_end()));
    let features = ["-DTHREADED", "-DHAVE_CYRUS_SASL_H", "-DHAVE_OPENSSL_H"];
    let libraries = ["-lzookeeper", "-lsasl2", "-lssl", "-lcrypto", "-lpthread", "-lm"];
    Ok(paths.into_iter().chain(features.into_iter().chain(libraries).map(str::to_owned)).collect())
}

/// Runs a compiler whose last argument, the output, is still missing. Returns that output.
fn build(inputs: &[PathBuf], compiler: &mut Command) -> PathBuf {
    let output = output_of(&inputs[0]);
    build_once(&output, inputs, &mut [compiler.arg(&output)]).expect("the program builds");
    output
}

/// Where the program of this source goes: `audit/audit.c` becomes `audit-audit-c`.
fn output_of(source: &Path) -> PathBuf {
    let name = source.strip_prefix(client_source("")).expect("the first source is that of a client");
    scratch_directory().join(name.to_string_lossy().replace(['/', '.'], "-"))
}
