//! Checks that the data directories are writable, and maintains the pid file.
use std::fs;
use std::path::{Path, PathBuf};

use rustix::fs::{Access, access};
use rustix::io::Errno;
use rustix::process::{getgid, getuid};

use super::container::user::is_in_image;

/// The pid file in `dataDir`.
pub(super) const PID_FILE: &str = "zookeeper_server.pid";

/// Checks that this user can write the directories and the files in them. For a missing directory,
/// checks its nearest existing ancestor.
///
/// # Errors
/// A message with the command that fixes the ownership. This is a common problem: Docker creates
/// the directory of a bind mount as root, and a member that once ran as root leaves root's files
/// behind.
pub(super) fn check_writable(dirs: &[impl AsRef<Path>]) -> Result<(), String> {
    let needs_change = |dir: &&Path| match dir.ancestors().find(|dir| dir.exists()) {
        // Descend only into RocksDB databases, which have a file `CURRENT`. `dataDir` itself may
        // contain other files, such as ZooKeeper's.
        Some(found) if found.join("CURRENT").exists() => is_unwritable(found) || has_unwritable_entry(found),
        found => found.is_some_and(is_unwritable),
    };
    let mut unwritable: Vec<String> =
        dirs.iter().map(AsRef::as_ref).filter(needs_change).map(|dir| dir.display().to_string()).collect();
    unwritable.dedup();
    if unwritable.is_empty() {
        return Ok(());
    }

    let user = getuid().as_raw();
    let group = getgid().as_raw();
    let list = shlex::try_join(unwritable.iter().map(String::as_str)).unwrap_or_default();
    let remedy = if is_in_image() {
        format!(
            "use the image corral:drop-in without `user:`, which takes ownership of its directories. Or \
             give that user the mounted directories on the host: `chown -R {user}:{group} DIR`"
        )
    } else {
        format!("run `mkdir -p {list} && chown -R {user}:{group} {list}`")
    };
    Err(format!("user {user} may not write to {}: {remedy}", unwritable.join(" and ")))
}

fn has_unwritable_entry(dir: &Path) -> bool {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    entries
        .filter(|path| !path.ends_with("lost+found"))
        .any(|path| is_unwritable(&path) || has_unwritable_entry(&path))
}

fn is_unwritable(path: &Path) -> bool {
    let needed = if path.is_dir() { Access::EXEC_OK } else { Access::READ_OK };
    access(path, Access::WRITE_OK | needed) == Err(Errno::ACCESS)
}

/// The file that `zkServer.sh stop` uses to find the process. It is removed on drop.
pub(super) struct PidFile(PathBuf);

impl PidFile {
    /// Writes the pid file in `data_dir`, and the `configured` one if any. Call this only after the
    /// member has opened its data, so that no other process owns these files.
    pub(super) fn create_all(data_dir: &Path, configured: Option<PathBuf>) -> Vec<Self> {
        [data_dir.join(PID_FILE)].into_iter().chain(configured).map(Self::create).collect()
    }

    fn create(file: PathBuf) -> Self {
        let written = file
            .parent()
            .map_or(Ok(()), fs::create_dir_all)
            .and_then(|()| fs::write(&file, std::process::id().to_string()));

        if let Err(error) = written {
            tracing::warn!(
                file = %file.display(), %error,
                "process id not written: scripts cannot stop this member"
            );
        }
        Self(file)
    }
}

impl Drop for PidFile {
    fn drop(&mut self) {
        // `zkServer.sh restart` may have started the next process already.
        if fs::read_to_string(&self.0).is_ok_and(|id| id == std::process::id().to_string()) {
            let _ = fs::remove_file(&self.0);
        }
    }
}
