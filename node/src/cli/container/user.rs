//! Drops root privileges in a container.
//!
//! Docker creates mounted directories as root, so only root can hand them to the member's user. The
//! entrypoint script cannot do this, because `docker exec` and `entrypoint:` bypass it, and would
//! leave files that the member cannot use.
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use anyhow::{Context as _, Result};
use node_config::{LocalHost, ZooKeeperConfig, container};
use rustix::process::{Uid, geteuid};

use super::ownership::take_over;
use crate::cli::load_config::read_config;

/// Corral's images set this variable to their user id, which is also their group id.
const RUN_AS: &str = "CORRAL_RUN_AS";

/// Whether this process runs in one of Corral's images.
pub(crate) fn is_in_image() -> bool {
    env::var_os(RUN_AS).is_some()
}

/// The user to switch to if a command was started as root.
pub(crate) struct ImageUser {
    uid: u32,
    gid: u32,
}

impl ImageUser {
    /// Returns the user to switch to, or `None` if this process should keep its user.
    pub(crate) fn find() -> Result<Option<Self>> {
        let Ok(value) = env::var(RUN_AS) else { return Ok(None) };
        if !geteuid().is_root() {
            return Ok(None);
        }
        let id = value.parse().with_context(|| format!("{RUN_AS} must be the number of a user"))?;

        // With `user:` in a compose file, the member runs as a different user than the image
        // specifies. So prefer the user of the container's first process.
        let first_process =
            fs::metadata("/proc/1").ok().filter(|process| process.uid() != 0 && owns_first_process());
        let user = first_process
            .map_or(Self { uid: id, gid: id }, |process| Self { uid: process.uid(), gid: process.gid() });
        Ok((id != 0).then_some(user))
    }

    /// Makes this user the owner of the configured data directories.
    pub(crate) fn take_over_data(&self, zoo_cfg: Option<&Path>) {
        for directory in data_directories(zoo_cfg).into_iter().flatten() {
            // Some mounts do not support ownership. If the member cannot write, it reports that
            // itself.
            let _ = take_over(&directory, Uid::from_raw(self.uid));
        }
    }

    /// Re-executes the current command as this user. Returns only on failure.
    pub(crate) fn run_again(&self) -> Result<()> {
        let Self { uid, gid } = *self;
        let error = Command::new(env::current_exe()?).args(env::args_os().skip(1)).uid(uid).gid(gid).exec();
        Err(error)
            .context(format!("cannot leave the user root; start the container with `--user {uid}:{gid}`"))
    }
}

/// Whether PID 1 belongs to this container. In a pod with `shareProcessNamespace` it is the pause
/// process, which has different mounts.
fn owns_first_process() -> bool {
    // Compare the mounts, because root in a container may not read the namespaces of another user's
    // process.
    fs::read("/proc/1/mountinfo").ok() == fs::read("/proc/self/mountinfo").ok()
}

/// Returns `dataDir` and `dataLogDir`, even if `myid` does not exist yet. Returns `None` if the
/// configuration is invalid.
pub(crate) fn data_directories(zoo_cfg: Option<&Path>) -> Option<[PathBuf; 2]> {
    let lacks_myid = match read_config(zoo_cfg) {
        Ok(loaded) => return Some([loaded.config.consensus.data_dir, loaded.config.consensus.log_dir]),
        Err(error) => zoo_cfg.is_none() && error.is_about(&container::myid(&LocalHost).0),
    };

    let ZooKeeperConfig { data_dir, log_dir, .. } = container::load_as_zookeeper(&LocalHost).ok()?;
    lacks_myid.then_some([data_dir, log_dir])
}
