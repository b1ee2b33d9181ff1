//! Writes the data of a stopped member as a `dataDir` of ZooKeeper.
use std::fs::{self, DirBuilder, File};
use std::io::{self, BufWriter, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use consensus::offline;
use machine::{Machine, StateStats};
use node::config::RolloutStage;
use zookeeper_data::export::{warnings, write_snapshot};
use zookeeper_data::folder::FOLDER;
use zookeeper_data::session_password;

use crate::cli::load_config::load_config;
use crate::cli::output::print;

/// Options of `corral export`.
#[derive(Debug, Args)]
#[command(after_help = "\
Stop all members, export a majority, and take the export with the highest term, and then
the highest index. Copy its folder version-2 into the dataDir of every ZooKeeper server.
No other version-2 may be in dataDir or dataLogDir.")]
pub(crate) struct ExportOptions {
    /// Folder in which `version-2` is created
    #[arg(long, value_name = "FOLDER")]
    to: PathBuf,

    /// Configuration file of the stopped member [default: as `corral serve`]
    zoo_cfg: Option<PathBuf>,
}

/// Writes the folder, and prints what ZooKeeper needs for it.
pub(crate) fn run(options: &ExportOptions) -> Result<()> {
    let (config, folder) = (load_config(options.zoo_cfg.as_deref())?.config, options.to.join(FOLDER));
    ensure!(!folder.exists(), "{} exists: move it away", folder.display());
    let (machine, last) = offline::last_state(&config.consensus)?;
    write_folder(&machine, &options.to).with_context(|| format!("cannot write {}", folder.display()))?;

    let StateStats { znodes, sessions, .. } = machine.stats();
    print(format_args!("exported    zxid {}, {znodes} znodes, {sessions} sessions", machine.last_zxid()));
    print(format_args!("position    term {}, index {}", last.term, last.index));
    let own = machine.sessions().filter(|session| session.password != session_password(session.id)).count();
    if own > 0 && config.zookeeper_passwords != RolloutStage::Send {
        print(format_args!(
            "warning     {own} sessions will expire, because `corral.zookeeperPasswords` is not `send`"
        ));
    }
    for warning in warnings(&machine) {
        print(format_args!("warning     {warning}"));
    }
    Ok(())
}

/// The folder gets its name when it is complete. Only its owner can read it.
fn write_folder(machine: &Machine, parent: &Path) -> io::Result<()> {
    let (draft, zxid) =
        (parent.join(format!("{FOLDER}.{}.part", std::process::id())), machine.last_zxid().get());
    fs::create_dir_all(parent)?;
    DirBuilder::new().mode(0o700).create(&draft)?;
    let snapshot = File::create(draft.join(format!("snapshot.{zxid:x}")))?;
    write_snapshot(machine, BufWriter::new(&snapshot))?;
    snapshot.sync_all()?;
    for name in ["currentEpoch", "acceptedEpoch"] {
        let mut file = File::create(draft.join(name))?;
        write!(file, "{}", zxid >> 32)?;
        file.sync_all()?;
    }
    File::open(&draft)?.sync_all()?;
    fs::rename(draft, parent.join(FOLDER))?;
    File::open(parent)?.sync_all()
}
