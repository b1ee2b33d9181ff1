//! Copies the data of a stopped member to another location, or changes its owner.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use runtime::Fault;

use super::data_dirs::DataDirs;
use super::files::{change_owner, io_fault};

/// Files that are recreated at startup. Closing a `LOCK` after copying it would also release it.
const NOT_COPIED: [&str; 2] = ["LOCK", "ballast"];

/// Copies the log and the state, unless they are already in place, and gives them to `owner` (user
/// and group). Existing data at the destination is renamed. The copy is durable on return.
///
/// # Errors
/// A [`Fault`] if the member is running, or the disk fails.
pub fn relocate(from: &DataDirs, to: &DataDirs, owner: (u32, u32)) -> Result<(), Fault> {
    let _locks = from.lock()?;

    for (old, new) in [(&from.state, &to.state), (&from.log, &to.log)] {
        if !new.exists() || fs::canonicalize(old).ok() != fs::canonicalize(new).ok() {
            let staging_dir = DataDirs::new_sibling(new)?;
            copy(old, &staging_dir).map_err(|error| io_fault("copy", old, error))?;
            DataDirs::replace(new, &staging_dir)?;
        }

        let changed = fs::canonicalize(new).and_then(|dir| change_owner(&dir, owner));
        changed.map_err(|error| io_fault("change the owner of", new, error))?;
    }
    Ok(())
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    runtime::create_private_dir(to)?;

    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let kind = entry.file_type()?;
        let target = to.join(entry.file_name());
        if kind.is_dir() {
            copy(&entry.path(), &target)?;
        } else if kind.is_file() && !NOT_COPIED.iter().any(|name| entry.file_name() == *name) {
            fs::copy(entry.path(), &target)?;
            File::open(&target)?.sync_all()?;
        }
    }

    File::open(to)?.sync_all()
}
