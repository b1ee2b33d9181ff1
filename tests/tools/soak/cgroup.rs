//! Runs a member under a memory limit that the kernel enforces.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use harness::corral_binary;

/// A cgroup without swap. It is removed on drop.
pub(crate) struct MemoryGroup(PathBuf);

impl MemoryGroup {
    /// Creates the group of one member.
    pub(crate) fn create(member: usize, bytes: u64) -> Result<Self> {
        let own = fs::read_to_string("/proc/self/cgroup")?;
        let (parent, limit, swap) = match own.lines().find_map(|line| line.split_once(":memory:")) {
            Some((_, own)) => {
                (format!("/sys/fs/cgroup/memory{own}"), "memory.limit_in_bytes", "memory.swappiness")
            }
            // In version 2, a group with processes cannot limit its children, except for the root.
            None => ("/sys/fs/cgroup".to_owned(), "memory.max", "memory.swap.max"),
        };

        let path = Path::new(&parent).join(format!("corral-soak-{}-{member}", std::process::id()));
        fs::create_dir(&path).with_context(|| format!("create {}, which needs root", path.display()))?;
        let group = Self(path);

        fs::write(group.0.join(limit), bytes.to_string()).context("set the memory limit")?;
        if group.0.join(swap).exists() {
            fs::write(group.0.join(swap), "0")?;
        }
        Ok(group)
    }

    /// Writes a script that starts the server in this group, so that it finds its limit there.
    pub(crate) fn write_launcher(&self, directory: &Path) -> Result<PathBuf> {
        std::os::unix::fs::symlink(&self.0, directory.join("cgroup"))?;
        std::os::unix::fs::symlink(corral_binary()?.canonicalize()?, directory.join("corral"))?;

        let launcher = directory.join("launch");
        fs::write(
            &launcher,
            "#!/bin/sh -e\necho $$ >\"${0%/*}/cgroup/cgroup.procs\"\nexec \"${0%/*}/corral\" \"$@\"\n",
        )?;
        fs::set_permissions(&launcher, fs::Permissions::from_mode(0o755))?;
        Ok(launcher)
    }
}

impl Drop for MemoryGroup {
    fn drop(&mut self) {
        let events =
            ["memory.oom_control", "memory.events"].map(|file| fs::read_to_string(self.0.join(file)));
        if events.iter().flatten().any(|events| !events.contains("oom_kill 0")) {
            eprintln!("the kernel has killed the member in {} for its memory", self.0.display());
        }
        if let Err(error) = fs::remove_dir(&self.0) {
            eprintln!("cannot remove {}: {error}", self.0.display());
        }
    }
}
