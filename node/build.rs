//! Prepares the command: it lists the modules that can log, and chooses how it is linked.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

/// The crates of this workspace that write log lines, with the folders of their sources.
const LOGGING_CRATES: [(&str, &str); 10] = [
    ("consensus", "../consensus/src"),
    ("corral", "src"),
    ("node_config", "config/src"),
    ("node_core", "core/src"),
    ("node_explain", "explain/src"),
    ("node_migration", "migration/src"),
    ("node_remote", "remote/src"),
    ("node_security", "security/src"),
    ("node_server", "server/src"),
    ("node_telemetry", "telemetry/src"),
];

fn main() -> io::Result<()> {
    link_development_build_at_fixed_address();

    let mut modules = Vec::new();
    for (name, folder) in LOGGING_CRATES {
        println!("cargo::rerun-if-changed={folder}");
        list_modules(name, Path::new(folder), &mut modules)?;
    }
    modules.sort();

    let output = PathBuf::from(env::var_os("OUT_DIR").unwrap_or_default());
    fs::write(output.join("modules.txt"), modules.join("\n"))
}

/// The tests start that build thousands of times, and each start would relocate its code.
fn link_development_build_at_fixed_address() {
    let is_development = env::var("PROFILE").is_ok_and(|profile| profile == "debug");
    let is_static =
        env::var("CARGO_CFG_TARGET_FEATURE").is_ok_and(|features| features.contains("crt-static"));
    if is_development && !is_static {
        println!("cargo::rustc-link-arg-bin=corral=-no-pie");
    }
}

/// Lists the paths of the modules below `parent`, by which `CORRAL_LOG` is checked.
fn list_modules(parent: &str, folder: &Path, modules: &mut Vec<String>) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        let module = format!("{parent}::{}", path.file_stem().unwrap_or_default().display());

        if path.is_dir() {
            list_modules(&module, &path, modules)?;
        } else if path.extension().is_some_and(|it| it == "rs") {
            modules.push(module);
        }
    }
    Ok(())
}
