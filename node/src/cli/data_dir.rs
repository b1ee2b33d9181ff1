//! Checks that this user may write the data directories, and keeps the process id there.
use std::fs;
use std::path::{Path, PathBuf};

use rustix::fs::{Access, access};
use rustix::io::Errno;
use rustix::process::{getgid, getuid};

/// Checks a directory, or the one in which it would be created.
///
/// # Errors
/// The command that gives it to this user. Docker creates the folder of a bind mount for root.
pub(super) fn check_writable(dir: &Path) -> Result<(), String> {
    let Some(existing) = dir.ancestors().find(|dir| dir.exists()) else { return Ok(()) };
    if access(existing, Access::WRITE_OK | Access::EXEC_OK) != Err(Errno::ACCESS) {
        return Ok(());
    }
    let (user, group, dir) = (getuid().as_raw(), getgid().as_raw(), dir.display());
    Err(format!(
        "user {user} may not write to {dir}: run `mkdir -p {dir} && chown -R {user}:{group} {dir}`, for a \
         container on the mounted folder of the host"
    ))
}

/// The file by which `zkServer.sh stop` finds the process. It is removed on drop.
pub(super) struct PidFile(PathBuf);

impl PidFile {
    /// Writes the file. The member must have opened its data, so that no other process owns it.
    pub(super) fn create(data_dir: &Path) -> Self {
        let file = data_dir.join("zookeeper_server.pid");
        if let Err(error) = fs::write(&file, std::process::id().to_string()) {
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
