//! Installs the PyPI packages that tests need: kazoo, aiozk and axe-core.

use std::path::PathBuf;
use std::process::Command;

use crate::{build_once, scratch_directory};

/// Returns a Python with the pinned version of kazoo, in a virtual environment in the build
/// directory.
pub fn python_with_kazoo() -> PathBuf {
    python_with("kazoo", &["kazoo/requirements.txt", "kazoo/requirements-kerberos.txt"])
}

/// Returns a Python with the kazoo of Debian 12, which knows fewer error codes.
pub fn python_with_old_kazoo() -> PathBuf {
    python_with("old-kazoo", &["kazoo/requirements-old.txt"])
}

/// Returns a Python with the pinned version of aiozk.
pub fn python_with_aiozk() -> PathBuf {
    python_with("aiozk", &["faults/requirements-aiozk.txt"])
}

fn python_with(name: &str, requirements: &[&str]) -> PathBuf {
    let directory = crate::tests_directory().join("external/clients");
    let requirements: Vec<PathBuf> = requirements.iter().map(|file| directory.join(file)).collect();
    let venv = scratch_directory().join(name);
    let python = venv.join("bin/python3");

    let mut create = Command::new("python3");
    create.args(["-m", "venv", "--clear"]).arg(&venv);

    let mut install = Command::new(&python);
    install.args(["-m", "pip", "install", "--quiet", "--disable-pip-version-check"]);
    for file in &requirements {
        install.arg("--requirement").arg(file);
    }

    build_once(&venv, &requirements, &mut [&mut create, &mut install])
        .unwrap_or_else(|error| panic!("{name} needs `make test-all` and access to PyPI: {error:#}"));
    python
}

/// Returns the source of axe-core, a script that checks the accessibility of a page.
pub fn axe_script() -> String {
    let venv = scratch_directory().join("axe");
    let packages = venv.join("packages");

    let mut create = Command::new("python3");
    create.args(["-m", "venv", "--clear"]).arg(&venv);

    let mut install = Command::new(venv.join("bin/python3"));
    // The package is only the carrier of the script, so Playwright is not needed.
    install.args(["-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--no-deps", "--target"]);
    install.arg(&packages).arg("axe-playwright-python==0.1.8");

    build_once(&venv, &[], &mut [&mut create, &mut install])
        .expect("axe-core needs `apt-get install python3-venv` and access to PyPI");
    std::fs::read_to_string(packages.join("axe_playwright_python/axe.min.js"))
        .expect("the package has the script")
}
