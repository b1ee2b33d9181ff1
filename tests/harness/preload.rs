//! Compiles the C libraries that are preloaded into members to inject faults.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, Result, ensure};

use crate::scratch_directory;

/// Compiles a C source file of the harness into a shared library, once for each test program.
pub(crate) fn compile_library(source: &'static str) -> Result<PathBuf> {
    static BUILT: Mutex<BTreeMap<&str, PathBuf>> = Mutex::new(BTreeMap::new());
    let mut built = BUILT.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(library) = built.get(source) {
        return Ok(library.clone());
    }
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("harness").join(source);
    // Other test programs may compile the same library at the same time. The rename is atomic, and
    // the last one wins.
    let folder = tempfile::Builder::new().prefix("preloaded-").tempdir_in(scratch_directory())?;
    let (temporary, library) =
        (folder.path().join(source), scratch_directory().join(source).with_extension("so"));
    let mut compile = Command::new("cc");
    compile.args(["-shared", "-fPIC", "-O1", "-o"]).arg(&temporary).arg(path).arg("-ldl");
    let status = compile.status().context("run cc")?;
    ensure!(status.success(), "cc failed to compile {source}");
    std::fs::rename(&temporary, &library).context("move the library into place")?;
    built.insert(source, library.clone());
    Ok(library)
}
