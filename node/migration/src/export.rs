//! Exports a stopped member's state as a ZooKeeper snapshot, and installs it on a ZooKeeper server.
//!
//! ZooKeeper keeps its files in a directory named `version-2`. An export is such a directory with
//! one snapshot. It is written under a staging name, and then renamed.
//!
//! [`run`] is the command `corral export`. The other entry points serve a rollback from Corral to
//! ZooKeeper:
//!
//! 1. A *retired member* is one that has stopped serving for the rollback. It exports its state
//!    with `write_retired_snapshot` into `dataDir/migration`. `Control` is the handle of that
//!    directory, through which the operator's commands talk to the member's process.
//! 2. On each ZooKeeper server, `check_installable` and `install` replace the data with the export.
//! 3. `installed` and `installed_zxid` recognize such data afterwards.

use std::fs::{self, DirBuilder, File};
use std::io::{self, BufWriter, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, chown};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use machine::{Machine, StateStats};
use node_config::{Config, RolloutStage, ZooKeeperConfig};
use proto::Zxid;
use proto::password::zookeeper_password;
use runtime::durable;
use storage::offline::{self, LogPosition};
use zookeeper_data::directory::DIRECTORY;
use zookeeper_data::export::{self, write_snapshot};

use super::control::{Control, ignore_missing};
use super::process::Print;
use super::record::Export;

/// The directory with a retired member's snapshot, inside its migration directory.
const RETIRED_SNAPSHOT_DIRECTORY: &str = "export";

/// The file that describes the export from which a `version-2` was created. ZooKeeper ignores it.
const INSTALLED: &str = "from-corral";

/// The file with the last zxid of that export, in decimal. `corral export` writes it too.
const EXPORTED_ZXID: &str = "from-corral-zxid";

/// Writes the directory `version-2` in `parent`, and prints what ZooKeeper needs for it.
///
/// # Errors
/// The member runs or has no data, or the directory exists or cannot be written.
pub fn run(config: &Config, parent: &Path, print: Print) -> Result<()> {
    let directory = parent.join(DIRECTORY);
    ensure!(!directory.exists(), "{} exists: move it away", directory.display());
    let (machine, LogPosition { term, index }) = offline::last_state(&config.consensus)?;

    let write = |file: &File| write_snapshot(&machine, BufWriter::new(file));
    let staged = write_staged(parent, machine.last_zxid(), None, write);
    let written = staged.and_then(|staged| durable::rename(&staged, &directory));
    written.with_context(|| format!("cannot write {}", directory.display()))?;

    let StateStats { znodes, sessions, .. } = machine.stats();
    print(&format!("exported    zxid {}, {znodes} znodes, {sessions} sessions", machine.last_zxid()));
    print(&format!("position    term {term}, index {index}"));
    for warning in warnings(config, &machine) {
        print(&format!("warning     {warning}"));
    }
    Ok(())
}

/// Writes the snapshot of a retired member, and returns its description.
pub(super) fn write_retired_snapshot(
    config: &Config,
    control: &Control,
    cluster: Option<u64>,
) -> Result<Export> {
    let (machine, LogPosition { term, index }) = offline::last_state(&config.consensus)?;
    let mut snapshot = Vec::new();
    let directory = control.directory.join(RETIRED_SNAPSHOT_DIRECTORY);
    write_snapshot(&machine, &mut snapshot)?;
    DirBuilder::new().recursive(true).mode(0o700).create(&directory)?;
    // The record that names this snapshot is durable, so the snapshot must be too.
    durable::replace(&directory.join("snapshot"), &snapshot)?;

    Ok(Export {
        cluster,
        position: (term, index),
        zxid: machine.last_zxid().get(),
        checksum: crc32fast::hash(&snapshot),
        warnings: warnings(config, &machine),
    })
}

/// Reads the snapshot of a retired member, to send it to a ZooKeeper server.
pub(super) fn read_retired_snapshot(control: &Control) -> io::Result<Vec<u8>> {
    fs::read(control.directory.join(RETIRED_SNAPSHOT_DIRECTORY).join("snapshot"))
}

/// Deletes the snapshot of a retired member, if there is one.
pub(super) fn delete_retired_snapshot(control: &Control) -> io::Result<()> {
    ignore_missing(fs::remove_dir_all, &control.directory.join(RETIRED_SNAPSHOT_DIRECTORY))
}

/// The export from which this server's data was created. The server may have served since.
pub(super) fn installed(server: &ZooKeeperConfig) -> Option<Export> {
    serde_json::from_slice(&fs::read(server.data_dir.join(DIRECTORY).join(INSTALLED)).ok()?).ok()
}

/// The zxid up to which the `version-2` in `data_dir` came from Corral, or zero.
pub(super) fn installed_zxid(data_dir: &Path) -> Zxid {
    let text = fs::read_to_string(data_dir.join(DIRECTORY).join(EXPORTED_ZXID)).unwrap_or_default();
    text.parse().map_or(Zxid::ZERO, Zxid::new)
}

/// Checks that this host has the data of this server, and that this user can replace it by a state
/// of `epoch`.
pub(super) fn check_installable(server: &ZooKeeperConfig, epoch: Option<u64>) -> Result<()> {
    let entries = fs::read_dir(&server.data_dir).into_iter().flatten().flatten();
    // Match a prefix, because an interrupted installation may have moved the directory aside.
    let mut names = entries.map(|entry| entry.file_name());
    let has_data = names.any(|name| name.to_string_lossy().starts_with(DIRECTORY));
    ensure!(
        has_data,
        "{} has no data of ZooKeeper on this host. Use --old-via for its hosts",
        server.data_dir.display()
    );

    // This user must be able to replace both directories.
    let user = rustix::process::geteuid();
    for directory in [&server.data_dir, &server.log_dir] {
        let owner =
            fs::metadata(directory).with_context(|| format!("cannot read {}", directory.display()))?.uid();
        ensure!(user.is_root() || user.as_raw() == owner, "{} belongs to another user", directory.display());
    }

    // The server must not have reached a later epoch than Corral's state.
    let directory = server.data_dir.join(DIRECTORY);
    let server_epoch = fs::read_to_string(directory.join("currentEpoch")).unwrap_or_default().trim().parse();
    ensure!(
        epoch.is_none_or(|epoch| server_epoch.unwrap_or(0) <= epoch),
        "{} is newer than Corral's state, so ZooKeeper has served from it. To give up what it has \
         accepted, rename the directory to {DIRECTORY}.kept",
        directory.display()
    );
    Ok(())
}

/// Replaces the data of a stopped server. Its old directories are renamed.
pub(super) fn install(server: &ZooKeeperConfig, export: &Export, snapshot: &[u8]) -> Result<()> {
    ensure!(crc32fast::hash(snapshot) == export.checksum, "the command of --via has changed the export");

    let write = |mut file: &File| file.write_all(snapshot);
    let staged =
        write_staged(&server.data_dir, Zxid::new(export.zxid), Some(&serde_json::to_string(export)?), write)?;

    // If root installs the files, ZooKeeper's user must still own them.
    let owner = fs::metadata(&server.data_dir)?;
    if rustix::process::geteuid().is_root() {
        let files = fs::read_dir(&staged)?.flatten().map(|entry| entry.path());
        files
            .chain([staged.clone()])
            .try_for_each(|path| chown(path, Some(owner.uid()), Some(owner.gid())))?;
    }

    // Keep the old directories under another name.
    let aside = format!("{DIRECTORY}.aside-{}", runtime::wall());
    for parent in [&server.log_dir, &server.data_dir] {
        if parent.join(DIRECTORY).exists() {
            durable::rename(&parent.join(DIRECTORY), &parent.join(&aside))?;
        }
    }
    Ok(durable::rename(&staged, &server.data_dir.join(DIRECTORY))?)
}

/// What the operator must know before ZooKeeper serves from this state.
fn warnings(config: &Config, machine: &Machine) -> Vec<String> {
    // ZooKeeper derives a session's password from its id, so it rejects one that Corral has chosen.
    let with_corral_password =
        machine.sessions().filter(|session| session.password != zookeeper_password(session.id)).count();
    let expire = (with_corral_password > 0 && config.zookeeper_passwords != RolloutStage::Send).then(|| {
        format!(
            "{with_corral_password} sessions will expire, because `corral.zookeeperPasswords` is not `send`"
        )
    });
    expire.into_iter().chain(export::warnings(machine)).collect()
}

/// Writes a `version-2` under a staging name, and returns its path. Only its owner can read it.
/// `write` fills its snapshot, and `description` is the content of the file [`INSTALLED`].
fn write_staged(
    parent: &Path,
    zxid: Zxid,
    description: Option<&str>,
    write: impl FnOnce(&File) -> io::Result<()>,
) -> io::Result<PathBuf> {
    let staged = parent.join(format!("{DIRECTORY}.{}.part", std::process::id()));
    let zxid = zxid.get();
    fs::create_dir_all(parent)?;
    DirBuilder::new().mode(0o700).create(&staged)?;
    let snapshot = File::create(staged.join(format!("snapshot.{zxid:x}")))?;
    write(&snapshot)?;
    snapshot.sync_all()?;

    let epoch = (zxid >> 32).to_string();
    let files =
        [("currentEpoch", epoch.as_str()), ("acceptedEpoch", &epoch), (EXPORTED_ZXID, &zxid.to_string())];
    for (name, text) in files.into_iter().chain(description.map(|text| (INSTALLED, text))) {
        let mut file = File::create(staged.join(name))?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
    }
    Ok(staged)
}
