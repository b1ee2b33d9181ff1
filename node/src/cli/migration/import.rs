//! Creates the data of a member from the files of stopped ZooKeeper servers.
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use consensus::offline::NewMember;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use machine::Machine;
use node::config::{LocalHost, ZooKeeperConfig};
use zookeeper_data::folder::{self, FOLDER, ServerData};

use super::review::{check_digest, describe, feature_level, review, special_quorum_key};
use crate::cli::load_config::load_config;
use crate::cli::output::print;
use crate::cli::own_address::own_config;

/// Options of `corral import`.
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  corral import --from /etc/zookeeper/conf/zoo.cfg --from copy-of-zoo2 /etc/corral/zoo.cfg

One server of an ensemble may lack acknowledged writes, so the files of a majority are
needed. They are not changed. Run the command on each new member with the same files:
it must print the same ensemble. Sessions are kept.")]
pub(crate) struct ImportOptions {
    /// zoo.cfg of a stopped server. For further servers also a folder with all their files
    #[arg(long, value_name = "OLD_ZOO_CFG", required = true)]
    from: Vec<PathBuf>,

    /// Configuration file of the new member [default: as `corral serve`]
    zoo_cfg: Option<PathBuf>,

    /// Only read the files and print a report
    #[arg(long)]
    check: bool,

    /// Accept the files of a minority or of a running server, or snapshots without a log
    #[arg(long)]
    accept_data_loss: bool,

    /// Accept a tree that differs from the digest in the logs
    #[arg(long)]
    ignore_digest: bool,
}

/// Reads, checks and converts the data.
pub(crate) fn run(options: &ImportOptions) -> Result<()> {
    // A check must not write the `myid` of a container.
    let found = own_config().filter(|_| options.check && options.zoo_cfg.is_none());
    let new =
        found.map_or_else(|| load_config(options.zoo_cfg.as_deref()).map(|loaded| loaded.config), Ok)?;
    let first_file =
        options.from.iter().find(|source| !source.is_dir()).context("one --from must be a zoo.cfg")?;
    let old = ZooKeeperConfig::load(first_file, &LocalHost)?;
    let member = (!options.check).then(|| NewMember::create(&new.consensus)).transpose()?;
    let ServerData { mut mirror, accepted_epoch, .. } = newest_server(options, &old)?;
    check_digest(&mirror, options.ignore_digest)?;
    review(&mirror, &old, &new)?;

    let (changes, globals) = mirror.finish(accepted_epoch, feature_level(&new))?;
    let records = changes.iter().filter_map(|(_, record)| record.clone());
    let bytes = Machine::restore(records).context("the data is inconsistent")?.state_bytes();
    if new.consensus.state_bytes_max.is_some_and(|max| bytes > max) {
        print(format_args!(
            "warning     {} MiB exceed `corral.memoryMaxMiB`: writes that add data will fail",
            bytes >> 20
        ));
    }
    let Some(member) = member else {
        print(format_args!("checked     {}; nothing was written", describe(&mirror)));
        return Ok(());
    };
    for some in progress_bar("writing", changes.chunks(10_000).len() as u64).wrap_iter(changes.chunks(10_000))
    {
        member.write(some)?;
    }
    member.finish(globals.cluster)?;
    print(format_args!("imported    {}", describe(&mirror)));
    let ensemble = globals.cluster.context("the state has no cluster id")?;
    print(format_args!("ensemble    {ensemble}, which must be the same on all members"));
    Ok(())
}

/// The data that an election among these servers would choose, with the highest epoch of all.
fn newest_server(options: &ImportOptions, old: &ZooKeeperConfig) -> Result<ServerData> {
    let (mut newest, mut accepted_epoch, mut ids) = (None::<ServerData>, 0, BTreeSet::new());
    for source in &options.from {
        let (data_dir, log_dir) = if source.is_dir() {
            (source.clone(), source.clone())
        } else {
            ZooKeeperConfig::load(source, &LocalHost).map(|server| (server.data_dir, server.log_dir))?
        };
        if is_in_use(&log_dir.join(FOLDER)) {
            accept_risk(
                options,
                &format!("a process has a log in {} open; stop ZooKeeper", log_dir.display()),
            )?;
        }
        let data = read_server(&data_dir, &log_dir)?;
        if data.lacks_log {
            accept_risk(
                options,
                &format!("{} has no log; check `dataLogDir`", log_dir.join(FOLDER).display()),
            )?;
        }
        ids.extend(fs::read_to_string(data_dir.join("myid")).unwrap_or_default().trim().parse::<u64>());
        accepted_epoch = accepted_epoch.max(data.accepted_epoch);
        let contradicts = |other: &ServerData| other.mirror.contradicts(&data.mirror);
        ensure!(
            options.ignore_digest || !newest.as_ref().is_some_and(contradicts),
            "{} has another tree at {} than an earlier --from: one of them lacks a log. \
             --ignore-digest accepts this",
            source.display(),
            data.mirror.last_zxid()
        );
        newest =
            newest.into_iter().chain([data]).max_by_key(|data| (data.current_epoch, data.mirror.last_zxid()));
    }
    let voters: BTreeSet<u64> =
        old.servers.iter().filter(|(_, line)| !line.observer).map(|(id, _)| *id).collect();
    if let Some(key) = special_quorum_key(old.entries(), &voters).filter(|_| !voters.is_subset(&ids)) {
        accept_risk(
            options,
            &format!("with `{key}`, the files of all of {voters:?} are needed; repeat --from"),
        )?;
    } else if voters.len() > 1 && 2 * voters.intersection(&ids).count() <= voters.len() {
        accept_risk(
            options,
            &format!("by their `myid`, the servers {ids:?} are no majority of {voters:?}; repeat --from"),
        )?;
    }
    Ok(ServerData { accepted_epoch, ..newest.context("--from is missing")? })
}

fn read_server(data_dir: &Path, log_dir: &Path) -> Result<ServerData> {
    let observe = |path: &Path, file: File| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        progress_bar(&name, file.metadata().map_or(0, |about| about.len())).wrap_read(file)
    };
    let data = folder::load(data_dir, log_dir, observe)?;
    for note in &data.notes {
        print(format_args!("warning     {note}"));
    }
    print(format_args!("read        {}: {}", data_dir.display(), describe(&data.mirror)));
    Ok(data)
}

/// Whether a process that this user can see has a file in this folder open. ZooKeeper takes no
/// lock.
fn is_in_use(folder: &Path) -> bool {
    let Ok(folder) = folder.canonicalize() else { return false };
    let list = |dir: PathBuf| fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut open = list("/proc".into()).flat_map(|process| list(process.join("fd"))).flat_map(fs::read_link);
    open.any(|file| file.parent() == Some(&folder))
}

fn accept_risk(options: &ImportOptions, risk: &str) -> Result<()> {
    ensure!(
        options.accept_data_loss || options.check,
        "acknowledged writes may be missing: {risk}, or add --accept-data-loss"
    );
    print(format_args!("warning     acknowledged writes may be missing: {risk}"));
    Ok(())
}

/// A bar that only a terminal shows, until it is dropped.
fn progress_bar(name: &str, length: u64) -> ProgressBar {
    let style = ProgressStyle::with_template("{msg} {wide_bar} {percent} %")
        .unwrap_or_else(|_| ProgressStyle::default_bar());
    ProgressBar::new(length)
        .with_style(style)
        .with_message(name.to_owned())
        .with_finish(ProgressFinish::AndClear)
}
