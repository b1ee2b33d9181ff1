//! Finds the build of ZooKeeper's C client that has TLS and SASL.

use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

use crate::tests_directory;

/// The arguments with which `cc` compiles and links a program with that client. They go after the
/// sources. The program includes `<zookeeper.h>`. The first call builds the library.
///
/// # Errors
/// If the library cannot be built.
pub fn c_client_flags() -> Result<Vec<String>> {
    let script = tests_directory().join("external/downloads/c-client.sh");
    let output =
        Command::new(script).stderr(Stdio::inherit()).output().context("run downloads/c-client.sh")?;
    ensure!(output.status.success(), "the C client needs `make test-packages`");
    let directory = String::from_utf8(output.stdout).context("read the directory of the C client")?;

    let paths = ["-I", "-L"].map(|flag| format!("{flag}{}", directory.trim_end()));
    let features = ["-DTHREADED", "-DHAVE_CYRUS_SASL_H", "-DHAVE_OPENSSL_H"];
    let libraries = ["-lzookeeper", "-lsasl2", "-lssl", "-lcrypto", "-lpthread", "-lm"];
    Ok(paths.into_iter().chain(features.into_iter().chain(libraries).map(str::to_owned)).collect())
}
