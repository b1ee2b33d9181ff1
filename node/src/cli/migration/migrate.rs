//! Implements `corral migrate`, which acts on one member or, with `--via`, on all of them.
//!
//! In a migration, each new member first follows the running ZooKeeper ensemble and copies its
//! data. At the *switch*, ZooKeeper is stopped and the members take over. With `--via`, this
//! process is the *coordinator*: it reaches each member through the operator's command, such as
//! ssh, which starts `corral migrate --agent` there. [`node_migration`] describes the protocol.
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Result, bail, ensure};
use clap::{ArgGroup, Args};
use node_config::Config;
use node_migration::coordinator::{CommandTemplate, Coordinator, Host, SwitchOptions};
use node_migration::{Request, agent, finish};
use proto::MemberId;

use super::{exit_code, print_line};
use crate::cli::load_config::load_config;
use crate::cli::output::{EXIT_FAILURE, print};
use crate::cli::serve;

/// Options of `corral migrate`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("action").required(true), after_help = "\
Steps:
  1. Start each new member with `corral.migrateFrom=OLD_ZOO_CFG`, or with --from.
  2. corral migrate --check  --via 'ssh {host} sudo corral migrate'
  3. corral migrate --switch --via 'ssh {host} sudo corral migrate' \\
       --stop 'ssh {host} \"sudo systemctl disable zookeeper && sudo systemctl stop zookeeper\"'
  4. Days later, on one host after the other: sudo corral migrate --finish

A COMMAND runs without a shell, once for each server. {host} stands for the host in its
server line, {name} for that up to the first dot, and {id} for its id, or for its position
in --members. With --via, the last line says who serves and what to do, and an interrupted
command can be repeated.

Without --via: run --switch on each member, stop all followers of ZooKeeper, and a moment
later its leader.")]
pub(crate) struct MigrateOptions {
    /// Run a member that follows the ensemble in this zoo.cfg of ZooKeeper
    #[arg(long, value_name = "OLD_ZOO_CFG", group = "action", conflicts_with = "via")]
    from: Option<PathBuf>,

    /// Print "go", or what to change before the switch
    #[arg(long, group = "action", requires = "via")]
    check: bool,

    /// Take over when ZooKeeper stops; with --via, also stop it
    #[arg(long, group = "action")]
    switch: bool,

    /// Withdraw --switch, or serve again after an unfinished --back
    #[arg(long, group = "action")]
    cancel: bool,

    /// Print whether the member follows or serves, and whether ZooKeeper serves again
    #[arg(long, group = "action")]
    status: bool,

    /// Stop serving, give the data to ZooKeeper, and start it
    #[arg(long, group = "action", requires_all = ["via", "start"])]
    back: bool,

    /// End this member's migration, and move it out of ZooKeeper's directories
    #[arg(long, group = "action", conflicts_with_all = ["via", "ignore_digest"])]
    finish: bool,

    /// Carry out the order on standard input: --via adds this
    #[arg(long, group = "action", hide = true)]
    agent: bool,

    /// Act on all members. This command runs `corral migrate` on one of them
    #[arg(long, value_name = "COMMAND")]
    via: Option<CommandTemplate>,

    /// Hosts of the members, in the order of their ids [default: those in ZOO_CFG]
    #[arg(long, value_name = "HOSTS", value_delimiter = ',', requires = "via")]
    members: Vec<String>,

    /// Stops one server of ZooKeeper
    #[arg(long, value_name = "COMMAND", requires = "via", conflicts_with_all = ["cancel", "status", "back"])]
    stop: Option<CommandTemplate>,

    /// Starts one server of ZooKeeper: for --back, and after a switch that has failed
    #[arg(long, value_name = "COMMAND", requires = "via")]
    start: Option<CommandTemplate>,

    /// For --back to other hosts: runs `corral migrate OLD_ZOO_CFG` on one server of ZooKeeper
    #[arg(long, value_name = "COMMAND", requires = "start")]
    old_via: Option<CommandTemplate>,

    /// Accept members with new addresses, because clients list them or will find them by name
    #[arg(long, requires = "via")]
    clients_prepared: bool,

    /// Switch even if the check lists changes
    #[arg(long, requires = "stop")]
    force: bool,

    /// Switch even if the tree differs from the leader's digest
    #[arg(long, conflicts_with_all = ["cancel", "status", "back"])]
    ignore_digest: bool,

    /// Configuration file of the new member [default: as `corral serve`]
    zoo_cfg: Option<PathBuf>,
}

/// Runs a migrating member, or controls the migration of one or all members.
pub(crate) fn run(options: &MigrateOptions) -> ExitCode {
    let zoo_cfg = options.zoo_cfg.as_deref();
    if let Some(from) = &options.from {
        return serve::run_migration(zoo_cfg, from, options.ignore_digest);
    }
    if options.agent {
        return exit_code(agent::run(zoo_cfg, || load(zoo_cfg), io::stdin().lock(), io::stdout().lock()));
    }
    if options.finish {
        return exit_code(load(zoo_cfg).and_then(|config| finish::run(&config, zoo_cfg, print_line)));
    }

    match &options.via {
        None => exit_code(control_one(options)),
        Some(via) => match control_all(options, via) {
            Ok(false) => ExitCode::from(EXIT_FAILURE),
            result => exit_code(result.map(drop)),
        },
    }
}

fn load(zoo_cfg: Option<&Path>) -> Result<Config> {
    Ok(load_config(zoo_cfg)?.config)
}

/// Sends the command to the member on this host, and prints its report.
fn control_one(options: &MigrateOptions) -> Result<()> {
    let config = load(options.zoo_cfg.as_deref())?;
    let report = match options {
        MigrateOptions { status: true, .. } => agent::report(&config)?,
        MigrateOptions { cancel: true, .. } => agent::request(&config, &Request::Cancel)?,
        _ => agent::request(&config, &Request::Switch { ignores_digest: options.ignore_digest })?,
    };

    ensure!(
        !report.is_absent(),
        "no `corral migrate --from` runs for the member with the data in {}\n{report}",
        config.consensus.data_dir.display()
    );
    print(&report);
    report.alarm().map_or(Ok(()), |alarm| bail!(alarm))
}

/// Runs the command on all members. Returns whether the ensemble is in the state that the operator
/// has asked for.
fn control_all(options: &MigrateOptions, via: &CommandTemplate) -> Result<bool> {
    let members = if options.members.is_empty() {
        Host::members_of(&load(options.zoo_cfg.as_deref())?)?
    } else {
        (1..)
            .zip(&options.members)
            .map(|(id, host)| Host::new(MemberId::new(id), host))
            .collect::<Result<_>>()?
    };

    let coordinator = Coordinator::new(members, via.clone(), options.start.clone(), print_line);
    let switch = SwitchOptions {
        are_clients_prepared: options.clients_prepared,
        ignores_changes: options.force,
        ignores_digest: options.ignore_digest,
    };

    let command = async {
        match options {
            MigrateOptions { check: true, .. } => coordinator.check(switch).await,
            MigrateOptions { status: true, .. } => coordinator.status().await,
            MigrateOptions { cancel: true, .. } => coordinator.cancel().await,
            MigrateOptions { back: true, .. } => coordinator.go_back(options.old_via.as_ref()).await,
            MigrateOptions { stop: Some(stop), .. } => coordinator.switch(stop, switch).await,
            _ => bail!("--switch with --via needs --stop, the command that stops one server of ZooKeeper"),
        }
    };

    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        tokio::select! {
            result = command => result,
            Ok(()) = tokio::signal::ctrl_c() => {
                bail!("interrupted: repeat the command, or ask with --status")
            }
        }
    })
}
