//! Leaves the user root in a container.
//!
//! Docker creates a mounted directory for root, so only root can give it to the member. This is not
//! a step of the entry script, because `docker exec` and `entrypoint:` pass that script by, and
//! would leave files that the member cannot use.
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

/// The images set this variable to the number of their user and group.
const RUN_AS: &str = "CORRAL_RUN_AS";

/// Whether this process runs in one of Corral's images.
pub(crate) fn is_in_image() -> bool {
    env::var_os(RUN_AS).is_some()
}

/// The user as whom a command of root continues.
pub(crate) struct ImageUser {
    uid: u32,
    gid: u32,
}

impl ImageUser {
    /// `None` if this process keeps its user.
    pub(crate) fn find() -> Result<Option<Self>> {
        let Some(value) = env::var(RUN_AS).ok().filter(|_| geteuid().is_root()) else { return Ok(None) };
        let id = value.parse().with_context(|| format!("{RUN_AS} must be the number of a user"))?;

        // With `user:`, the member runs as another user than that of the image.
        let first_process = fs::metadata("/proc/1").ok().filter(|it| it.uid() != 0 && owns_first_process());
        let user =
            first_process.map_or(Self { uid: id, gid: id }, |it| Self { uid: it.uid(), gid: it.gid() });
        Ok((id != 0).then_some(user))
    }

    /// Gives the data directories of this configuration to the user.
    pub(crate) fn take_over_data(&self, zoo_cfg: Option<&Path>) {
        for directory in data_directories(zoo_cfg).into_iter().flatten() {
            // Some mounts have no owners. If the member cannot write, it says so itself.
            let _ = take_over(&directory, Uid::from_raw(self.uid));
        }
    }

    /// Replaces this process by the same command of the user. Returns only if that fails.
    pub(crate) fn run_again(&self) -> Result<()> {
        let Self { uid, gid } = *self;
        let error = Command::new(env::current_exe()?).args(env::args_os().skip(1)).uid(uid).gid(gid).exec();
        Err(error)
            .context(format!("cannot leave the user root; start the container with `--user {uid}:{gid}`"))
    }
}

/// Whether the first process belongs to this container. In a pod with `shareProcessNamespace`, it
/// is the pause program, which has other mounts.
fn owns_first_process() -> bool {
    // Root in a container may not read the namespaces of another user's process.
    fs::read("/proc/1/mountinfo").ok() == fs::read("/proc/self/mountinfo").ok()
}

/// `dataDir` and `dataLogDir`, also before `myid` exists. `None` for an invalid configuration.
pub(crate) fn data_directories(zoo_cfg: Option<&Path>) -> Option<[PathBuf; 2]> {
    let lacks_myid = match read_config(zoo_cfg) {
        Ok(loaded) => return Some([loaded.config.consensus.data_dir, loaded.config.consensus.log_dir]),
        Err(error) => zoo_cfg.is_none() && error.is_about(&container::myid(&LocalHost).0),
    };

    let ZooKeeperConfig { data_dir, log_dir, .. } = container::load_as_zookeeper(&LocalHost).ok()?;
    lacks_myid.then_some([data_dir, log_dir])
}
