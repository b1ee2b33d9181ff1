//! Ends the migration of one member (`corral migrate --finish`), so that ZooKeeper can be removed.
//!
//! The command removes `corral.migrateFrom` from the member's configuration, and deletes
//! `dataDir/migration`. A rollback with `--back` is impossible afterwards.
//!
//! A member that Corral's package has installed beside ZooKeeper uses ZooKeeper's `zoo.cfg`, user
//! and `dataDir`. Removing ZooKeeper's package would delete them. So `own_files` finds new places
//! for all of them, and this module moves the member there while its `service` is stopped.
//!
//! The old installation is not changed until the new one is complete and has passed a check. The
//! command can therefore fail or be interrupted at any point, and then be repeated.

mod own_files;
mod service;

use std::fs;
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::Path;

use anyhow::{Context as _, Result, bail, ensure};
use node_config::{Config, LocalHost, RolloutStage, container, load, rewrite};
use storage::offline::{self, DataDirs};

use self::own_files::OwnFiles;
use self::service::Service;
use super::control::{Control, ignore_missing};
use super::process::Print;

/// Finishes the member with this configuration. `zoo_cfg` is its file, if the operator names it.
///
/// # Errors
/// The member has not taken over, a restart would be unsafe, or a step has failed.
pub fn run(config: &Config, zoo_cfg: Option<&Path>, print: Print) -> Result<()> {
    let control = Control::of(config);
    let report = control.report()?;
    ensure!(
        report.has_data || report.is_ordinary,
        "member {} has not taken over: switch first",
        config.member
    );
    ensure!(!report.record.is_retired, "the way back is unfinished: repeat --back, or use --cancel");
    if let Some(alarm) = report.alarm() {
        bail!("{alarm}: stop it first");
    }

    // The member must move if it uses the files or the user of ZooKeeper's package. Otherwise only
    // its file is edited. A container may have no file at all, and the operator must edit its
    // variables.
    let installed = container::installed_file(&LocalHost).filter(|_| zoo_cfg.is_none());
    let own_files = installed.map(OwnFiles::plan).transpose()?;
    let files_to_move = own_files.filter(|files| files.moves_anything() || Service::runs_as_zookeeper());
    match (files_to_move, config.file.as_deref()) {
        (Some(files), _) => leave_package(config, &files, print)?,
        (None, Some(file)) => edit_in_place(config, file, print)?,
        (None, None) => ensure!(
            config.migrate_from.is_none(),
            "remove `corral.migrateFrom` from the variables of this container, and repeat the command \
             in the new one"
        ),
    }

    // This must follow the removal of `corral.migrateFrom`. With that key and without this
    // directory, a member would refuse its own data.
    ignore_missing(fs::remove_dir_all, &control.directory)
        .with_context(|| format!("cannot delete {}", control.directory.display()))?;

    if config.zookeeper_passwords != RolloutStage::Off {
        print("note        when all members run with `corral.zookeeperPasswords=accept`, remove that key");
    }
    print(
        "finished    this member no longer depends on ZooKeeper. Remove ZooKeeper once every member has finished",
    );
    Ok(())
}

/// The value of a key after the migration, or `None` if the key is to be removed.
fn final_value(key: &str, value: &str) -> Option<String> {
    match (key, value) {
        ("corral.migrateFrom", _) => None,
        ("corral.zookeeperPasswords", "send") => Some("accept".to_owned()),
        _ => Some(value.to_owned()),
    }
}

/// Removes the migration keys from a configuration that does not depend on ZooKeeper's package.
fn edit_in_place(config: &Config, file: &Path, print: Print) -> Result<()> {
    let files = OwnFiles::plan(file)?;
    ensure!(
        !files.moves_anything(),
        "{} uses directories that a removal of ZooKeeper's package deletes. Run the command without a file \
         if Corral's package starts this member. Otherwise move the file and what it names",
        file.display()
    );

    if config.migrate_from.is_some() || config.zookeeper_passwords == RolloutStage::Send {
        rewrite::replace_file(file, &files.zoo_cfg)
            .with_context(|| format!("cannot write {}", file.display()))?;
        print(&format!("edited      {}, which takes effect at the next start", file.display()));
    }

    let edited = load(file, &LocalHost)?.config;
    ensure!(
        edited.migrate_from.is_none(),
        "remove `corral.migrateFrom` from the Java flags, and repeat the command"
    );
    Ok(())
}

/// Moves the member out of ZooKeeper's package. A running service is stopped for that, and started
/// again even if the move fails.
fn leave_package(config: &Config, files: &OwnFiles, print: Print) -> Result<()> {
    ensure!(rustix::process::geteuid().is_root(), "this command changes /etc/corral: run it with sudo");

    let service = Service::find()?;
    if service.is_active {
        service::check_in_sync(config).context("no member may be stopped now")?;
        print("stopping    corral.service");
        Service::systemctl(&["stop", "corral"])?;
    }

    let old = DataDirs::of(&config.consensus);
    let new = files.data_dirs(&old);
    let moved = move_member(&old, &new, files, &service, print);
    if service.is_active {
        print("starting    corral.service");
        Service::systemctl(&["start", "corral"])?;
    }

    moved.context("the member keeps its old files")?;
    if service.is_active {
        service::wait_until_in_sync(config).context("the member was moved: see `journalctl -u corral`")?;
    } else {
        print(
            "note        the member is stopped: start it as the user corral, or by `systemctl start corral`",
        );
    }
    Ok(())
}

/// Copies the data from `old` to `new`, writes the new configuration, and switches the service over
/// to both. If the new configuration is unusable, the old installation stays in effect.
fn move_member(
    old: &DataDirs,
    new: &DataDirs,
    files: &OwnFiles,
    service: &Service,
    print: Print,
) -> Result<()> {
    let before = fs::metadata(&old.state).with_context(|| format!("cannot read {}", old.state.display()))?;
    let old_owner = (before.uid(), before.gid());
    let parents = || [&new.state, &new.log].into_iter().filter_map(|dir| dir.parent());
    // Copies the data unless it is already in `dirs`, and gives it to a user and a group.
    let relocate_to = |dirs: &DataDirs, owner: (u32, u32)| {
        offline::relocate(old, dirs, owner)?;
        anyhow::Ok(parents().try_for_each(|parent| chown(parent, Some(owner.0), Some(owner.1)))?)
    };

    // Nothing is copied here, but this fails if the member is running outside the service.
    offline::relocate(old, old, old_owner)?;

    // Prepare the new installation. After a failure, give the data back to its old owner.
    let prepared = files.write(new, service.owner).and_then(|staged| {
        relocate_to(new, service.owner)?;
        service.check_configuration(&staged)
    });
    if let Err(error) = prepared {
        relocate_to(old, old_owner)?;
        return Err(error);
    }

    // Switch over to the new installation.
    Service::run_as_corral()?;
    OwnFiles::activate()?;
    print(&format!("moved       the configuration is {}, and the user is corral", own_files::ZOO_CFG));

    // Rename the old directories, so that nobody starts a second copy of the data by mistake.
    for (old, new) in [(&old.state, &new.state), (&old.log, &new.log)] {
        if fs::canonicalize(old)? != fs::canonicalize(new)? {
            fs::rename(old, old.with_added_extension(format!("aside-{}", runtime::wall() / 1_000)))?;
            print(&format!("moved       {} is now {}", old.display(), new.display()));
        }
    }
    if let Some(data_dir) = old.state.parent() {
        ignore_missing(fs::remove_dir_all, &data_dir.join("migration"))?;
    }
    Ok(())
}
