//! Creates directories that other users of the host cannot read.

use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::Path;

const GROUP: u32 = 0o070;
const GROUP_WRITE: u32 = 0o020;
const OTHERS: u32 = 0o007;

/// Creates `dir` with access for its owner only, whatever the umask, and its parents as usual. If
/// the directory exists and is accessible to everyone, its permissions are tightened.
pub fn create_private_dir(dir: &Path) -> io::Result<()> {
    dir.parent().map_or(Ok(()), fs::create_dir_all)?;
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;

    let mode = fs::metadata(dir)?.permissions().mode();
    if mode & OTHERS != 0 {
        // Write access for the group is deliberate, for example from Kubernetes' `fsGroup`.
        let closed = if mode & GROUP_WRITE == 0 { GROUP | OTHERS } else { OTHERS };
        if let Err(error) = fs::set_permissions(dir, Permissions::from_mode(mode & !closed)) {
            tracing::debug!(directory = %dir.display(), %error, "directory stays open to other users");
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_and_open_directories_become_private() {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("data/log");
        let mode_after_start = || {
            create_private_dir(&dir).unwrap();
            fs::metadata(&dir).unwrap().permissions().mode() & 0o777
        };
        assert_eq!(mode_after_start(), 0o700);
        for (before, after) in [(0o755, 0o700), (0o775, 0o770), (0o750, 0o750)] {
            fs::set_permissions(&dir, Permissions::from_mode(before)).unwrap();
            assert_eq!(mode_after_start(), after, "{before:o}");
        }
    }
}
