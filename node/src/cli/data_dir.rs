//! Checks that this user may write the data directories, and keeps the process id there.
use std::fs;
use std::path::{Path, PathBuf};

use rustix::fs::{Access, access};
use rustix::io::Errno;
use rustix::process::{getgid, getuid};

use super::container::user::is_in_image;

/// The file in `dataDir` with the id of the member's process.
pub(super) const PID_FILE: &str = "zookeeper_server.pid";

/// Checks directories with the files in them, or those in which they would be created.
///
/// # Errors
/// The command that gives them to this user. Docker creates the directory of a bind mount for root,
/// and a member that has once run as root leaves files of root.
pub(super) fn check_writable(dirs: &[impl AsRef<Path>]) -> Result<(), String> {
    let needs_change = |dir: &&Path| match dir.ancestors().find(|dir| dir.exists()) {
        // `dataDir` itself may have files of others, such as those of ZooKeeper.
        Some(found) if found.join("CURRENT").exists() => is_closed(found) || has_closed_entry(found),
        found => found.is_some_and(is_closed),
    };
    let mut closed: Vec<String> =
        dirs.iter().map(AsRef::as_ref).filter(needs_change).map(|dir| dir.display().to_string()).collect();
    closed.dedup();
    if closed.is_empty() {
        return Ok(());
    }

    let user = getuid().as_raw();
    let group = getgid().as_raw();
    let list = shlex::try_join(closed.iter().map(String::as_str)).unwrap_or_default();
    let remedy = match is_in_image() {
        true => format!(
            "use the image corral:drop-in without `user:`, which takes ownership of its directories. Or \
             give that user the mounted directories on the host: `chown -R {user}:{group} DIR`"
        ),
        false => format!("run `mkdir -p {list} && chown -R {user}:{group} {list}`"),
    };
    Err(format!("user {user} may not write to {}: {remedy}", closed.join(" and ")))
}

fn has_closed_entry(dir: &Path) -> bool {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    entries
        .filter(|path| !path.ends_with("lost+found"))
        .any(|path| is_closed(&path) || has_closed_entry(&path))
}

fn is_closed(path: &Path) -> bool {
    let needed = if path.is_dir() { Access::EXEC_OK } else { Access::READ_OK };
    access(path, Access::WRITE_OK | needed) == Err(Errno::ACCESS)
}

/// The file by which `zkServer.sh stop` finds the process. It is removed on drop.
pub(super) struct PidFile(PathBuf);

impl PidFile {
    /// Writes the file in `data_dir`, and the one that is `configured`. The member must have opened
    /// its data, so that no other process owns them.
    pub(super) fn create_all(data_dir: &Path, configured: Option<PathBuf>) -> Vec<Self> {
        [data_dir.join(PID_FILE)].into_iter().chain(configured).map(Self::create).collect()
    }

    fn create(file: PathBuf) -> Self {
        let written = file
            .parent()
            .map_or(Ok(()), fs::create_dir_all)
            .and_then(|()| fs::write(&file, std::process::id().to_string()));
        if let Err(error) = written {
            tracing::warn!(file = %file.display(), %error, "process id not written: scripts cannot stop this member");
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
