//! Finds a new place for each file of a member that removing ZooKeeper's package would delete.
//!
//! A member that was installed beside ZooKeeper uses its `zoo.cfg` and the paths in it. At the end
//! of the migration, the member gets its own files in three steps:
//!
//! 1. [`OwnFiles::plan`] rewrites the configuration in memory. For example,
//!    `dataDir=/var/lib/zookeeper` becomes `dataDir=/var/lib/corral`.
//! 2. [`OwnFiles::write`] copies the files that it names, such as key stores, and writes the new
//!    `zoo.cfg` under a staging name. The caller copies log and state.
//! 3. [`OwnFiles::activate`] renames that `zoo.cfg`, so that the next start uses it.
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use node_config::container::ZOOKEEPER_LINK;
use node_config::{LocalHost, rewrite};
use storage::offline::DataDirs;

use super::final_value;
use crate::control::ignore_missing;

/// The configuration file of Corral's package, and its staging file.
pub(super) const ZOO_CFG: &str = "/etc/corral/zoo.cfg";
const STAGED_ZOO_CFG: &str = "/etc/corral/zoo.cfg.new";

const CONFIG_DIR: &str = "/etc/corral";
const DATA_DIR: &str = "/var/lib/corral";
const LOG_DIR: &str = "/var/log/corral";

/// What a removal or a purge of ZooKeeper's package deletes.
const PACKAGE_DIRS: [&str; 5] =
    [ZOOKEEPER_LINK, "/etc/zookeeper", "/usr/share/zookeeper", "/var/lib/zookeeper", "/var/log/zookeeper"];

/// The configuration of a member without ZooKeeper.
#[derive(Debug, Default)]
pub(super) struct OwnFiles {
    /// The new text of its `zoo.cfg`.
    pub(super) zoo_cfg: String,
    /// The Java flags of ZooKeeper's scripts, as `-Dname=value`.
    flags: Vec<String>,
    /// The new path for each old one.
    paths: BTreeMap<PathBuf, PathBuf>,
    /// Whether the current `zoo.cfg` itself is in one of the [`PACKAGE_DIRS`].
    is_file_in_package: bool,
    /// Whether the current file is readable by all users.
    is_public: bool,
}

impl OwnFiles {
    /// Reads the current configuration and plans the moves, without changing anything.
    pub(super) fn plan(file: &Path) -> Result<Self> {
        let is_public = fs::metadata(file).is_ok_and(|found| found.permissions().mode() & 0o004 != 0);
        let mut files = Self { is_file_in_package: is_in_package(file), is_public, ..Self::default() };

        // Maps each line and each Java flag to its new value, and records the paths that move.
        let mut change =
            |key: &str, value: &str| final_value(key, value).map(|value| files.relocate(key, value));
        let zoo_cfg = rewrite::with_values(file, &LocalHost, &mut change)?;
        let flag = |(name, value): (String, String)| {
            Some(format!("-D{name}={}", change(name.strip_prefix("zookeeper.").unwrap_or(&name), &value)?))
        };
        let flags = rewrite::java_flags(file, &LocalHost)?.into_iter().filter_map(flag).collect();
        Ok(Self { zoo_cfg, flags, ..files })
    }

    /// Whether the member uses anything of the package.
    pub(super) fn moves_anything(&self) -> bool {
        self.is_file_in_package || !self.paths.is_empty()
    }

    /// If `value` ends in a path inside ZooKeeper's package, returns it with the new path.
    fn relocate(&mut self, key: &str, value: String) -> String {
        // The path may follow a prefix such as `file:`.
        let (scheme, path) = value.split_at(value.find('/').unwrap_or(0));
        let old = Path::new(path);
        if !is_in_package(old) {
            return value;
        }

        let name = old.file_name().unwrap_or_default();
        let new = match key {
            // A symlink may lead to a dedicated disk, where the data can stay.
            "dataDir" | "dataLogDir" => fs::canonicalize(old)
                .ok()
                .filter(|real| !is_in_package(real))
                .unwrap_or_else(|| DATA_DIR.into()),
            "dynamicConfigFile" => Path::new(DATA_DIR).join(name),
            "corral.auditFile" => Path::new(LOG_DIR).join(name),
            // Other directories are left alone, such as that of ZooKeeper's own log.
            _ if !old.is_file() => return value,
            // Two key stores in different directories may have the same name.
            _ => {
                let first = Path::new(CONFIG_DIR).join(name);
                let is_taken = self.paths.iter().any(|(other, new)| *new == first && other != old);
                if is_taken { first.with_added_extension(self.paths.len().to_string()) } else { first }
            }
        };
        format!("{scheme}{}", self.paths.entry(old.to_owned()).or_insert(new).display())
    }

    /// The new places of log and state.
    pub(super) fn data_dirs(&self, old: &DataDirs) -> DataDirs {
        let moved = |dir: &Path| Some(self.paths.get(dir.parent()?)?.join(dir.file_name()?));
        let [log, state] = [&old.log, &old.state].map(|dir| moved(dir).unwrap_or_else(|| dir.clone()));
        DataDirs { member: old.member, log, state }
    }

    /// Writes all files for the member with these directories, and with this user and group as
    /// `owner`. Returns the path of the staged `zoo.cfg`.
    pub(super) fn write(&self, dirs: &DataDirs, owner: (u32, u32)) -> Result<PathBuf> {
        let data_dir = dirs.state.parent().unwrap_or(Path::new(DATA_DIR));
        let create = |file: &Path, bytes: &[u8]| {
            // Files in /etc belong to root (0), because the member only reads them.
            let user = if file.starts_with(CONFIG_DIR) { 0 } else { owner.0 };
            create_file(file, bytes, (user, owner.1))
                .with_context(|| format!("cannot write {}", file.display()))
        };

        for (old, new) in self.paths.iter().filter(|(old, _)| old.is_file()) {
            create(new, &fs::read(old).with_context(|| format!("cannot read {}", old.display()))?)?;
        }
        if self.paths.values().any(|new| new.starts_with(LOG_DIR)) {
            fs::create_dir_all(LOG_DIR)?;
            std::os::unix::fs::chown(LOG_DIR, Some(owner.0), Some(owner.1))?;
        }

        // The old `myid` may be a symlink into the package.
        create(&data_dir.join("myid"), format!("{}\n", dirs.member).as_bytes())?;
        if !self.flags.is_empty() {
            let words = shlex::try_join(self.flags.iter().map(String::as_str))?;
            let script = format!("JVMFLAGS={}\n", shlex::try_quote(&words)?);
            create(&Path::new(CONFIG_DIR).join("java.env"), script.as_bytes())?;
        }

        create(Path::new(STAGED_ZOO_CFG), self.zoo_cfg.as_bytes())?;
        // Every user's commands read the member's ports from this file.
        if self.is_public {
            fs::set_permissions(STAGED_ZOO_CFG, fs::Permissions::from_mode(0o644))?;
        }
        Ok(STAGED_ZOO_CFG.into())
    }

    /// Makes the staged `zoo.cfg` the installed configuration.
    pub(super) fn activate() -> Result<()> {
        fs::rename(STAGED_ZOO_CFG, ZOO_CFG).with_context(|| format!("cannot write {ZOO_CFG}"))?;
        ignore_missing(fs::remove_file, Path::new(ZOOKEEPER_LINK))?;
        Ok(File::open(CONFIG_DIR)?.sync_all()?)
    }
}

fn is_in_package(path: &Path) -> bool {
    PACKAGE_DIRS.iter().any(|dir| path.starts_with(dir))
}

/// Replaces a file or a link by a file that only its owner and its group can read.
fn create_file(file: &Path, bytes: &[u8], (user, group): (u32, u32)) -> std::io::Result<()> {
    let staged = file.with_added_extension("part");
    let parent = file.parent().unwrap_or(file);
    fs::create_dir_all(parent)?;
    ignore_missing(fs::remove_file, &staged)?;

    let mut new = File::options().write(true).create_new(true).mode(0o600).open(&staged)?;
    new.write_all(bytes)?;
    fchown(&new, Some(user), Some(group))?;
    new.set_permissions(fs::Permissions::from_mode(0o640))?;
    runtime::durable::rename(&staged, file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_paths_of_the_package_get_new_places() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("zoo.cfg");
        let plan = |text: &str| fs::write(&file, text).map(|()| OwnFiles::plan(&file).unwrap()).unwrap();
        let files =
            plan("# Ours.\ndataDir=/var/lib/zookeeper-1\ncorral.migrateFrom=/etc/zookeeper/conf/zoo.cfg\n");
        assert_eq!(
            (files.moves_anything(), &*files.zoo_cfg),
            (false, "# Ours.\ndataDir=/var/lib/zookeeper-1\n")
        );

        let files = plan(
            "dataDir = /var/lib/zookeeper/data/\ndataLogDir=/ssd\ncorral.zookeeperPasswords=send\n\
             dynamicConfigFile=/etc/zookeeper/conf/zoo.cfg.dynamic.1\n",
        );
        let expected = "dataDir=/var/lib/corral\ndataLogDir=/ssd\ncorral.zookeeperPasswords=accept\n\
                        dynamicConfigFile=/var/lib/corral/zoo.cfg.dynamic.1\n";
        assert_eq!((files.moves_anything(), &*files.zoo_cfg), (true, expected));
        let log = "/ssd/log".into();
        let state = "/var/lib/zookeeper/data/state".into();
        let DataDirs { log, state, .. } =
            files.data_dirs(&DataDirs { member: proto::MemberId::new(1), log, state });
        assert_eq!([log, state], ["/ssd/log", "/var/lib/corral/state"].map(PathBuf::from));
    }
}
