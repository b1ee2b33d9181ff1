//! Installs kazoo for the tests with Python clients.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::scratch_directory;

/// Returns a Python with the pinned version of kazoo, in a virtual environment in the build
/// directory.
pub fn python_with_kazoo() -> PathBuf {
    let requirements = Path::new(env!("CARGO_MANIFEST_DIR")).join("clients/kazoo/requirements.txt");
    let required =
        std::fs::read_to_string(&requirements).expect("the checkout and the build directory are accessible");
    let venv = scratch_directory().join("kazoo");
    let (python, installed) = (venv.join("bin/python3"), venv.join("installed.txt"));
    // Concurrent test runs must not both install it.
    let lock = File::create(scratch_directory().join("kazoo.lock"))
        .expect("the checkout and the build directory are accessible");
    lock.lock().expect("the checkout and the build directory are accessible");
    if std::fs::read_to_string(&installed).is_ok_and(|installed| installed == required) {
        return python;
    }
    run_successfully(
        Command::new("python3").args(["-m", "venv", "--clear"]).arg(&venv),
        "`apt-get install python3-venv`",
    );
    let pip = ["-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--requirement"];
    run_successfully(Command::new(&python).args(pip).arg(&requirements), "kazoo comes from PyPI");
    std::fs::write(installed, required).expect("the checkout and the build directory are accessible");
    python
}

#[track_caller]
fn run_successfully(command: &mut Command, hint: &str) {
    let status = command.status().unwrap_or_else(|error| panic!("{command:?}: {error} ({hint})"));
    assert!(status.success(), "{command:?}: {status} ({hint})");
}
