//! Compiles the C libraries that are preloaded into members to inject faults.

use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;

use crate::{build_once, scratch_directory};

/// Compiles a C source file of the harness into a shared library.
pub(crate) fn compile_library(name: &str) -> Result<PathBuf> {
    let source = crate::tests_directory().join("harness").join(name);
    let library = scratch_directory().join(name).with_extension("so");

    let mut compile = Command::new("cc");
    compile.args(["-shared", "-fPIC", "-O1", "-o"]).arg(&library).arg(&source).arg("-ldl");
    build_once(&library, &[source], &mut [&mut compile])?;
    Ok(library)
}
