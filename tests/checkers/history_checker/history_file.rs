//! Saves histories to files and loads them.

use std::fs::File;
use std::io::{BufReader, BufWriter, Write as _};
use std::path::Path;

use anyhow::{Context, Result};

use super::history::History;

/// Saves a history.
///
/// # Errors
/// If the file cannot be written.
pub fn write(history: &History, path: &Path) -> Result<()> {
    let file = File::create(path).with_context(|| format!("create {}", path.display()))?;
    let mut file = BufWriter::new(file);
    serde_json::to_writer(&mut file, history).with_context(|| format!("write {}", path.display()))?;
    file.flush().with_context(|| format!("write {}", path.display()))
}

/// Loads a history that [`write()`] saved.
///
/// # Errors
/// If the file cannot be read or has another format.
pub fn read(path: &Path) -> Result<History> {
    let file = File::open(path).with_context(|| format!("open {}", path.display()))?;
    serde_json::from_reader(BufReader::new(file)).with_context(|| format!("read {}", path.display()))
}
