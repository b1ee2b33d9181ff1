//! Follows a running ZooKeeper ensemble as an observer, and becomes a member when that stops.
//!
//! Each new member follows by itself, and keeps its state on disk up to date. At the switch, each
//! proves by itself that it has the last transaction. So Raft and the state machine have no part.
mod control;
mod follower;
mod leader_link;
mod old_ensemble;
mod quorum_watch;
mod status;
mod supervisor;
mod switch;

use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context as _, Result};
use clap::{ArgGroup, Args};
use node::config::{LocalHost, ZooKeeperConfig};
use node::server::Server;

use crate::cli::load_config::load_config;
use crate::cli::output::print;
use control::Control;

/// Options of `corral migrate`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("action").required(true), after_help = "\
Steps:
  1. On each new member, in place of `corral serve`: corral migrate --from OLD_ZOO_CFG
  2. On each new member, when all are following:     corral migrate --switch
  3. Stop all followers of ZooKeeper, and a moment later its leader.

Each member then proves that it has every acknowledged write, and continues as `corral
serve`. Until then, ZooKeeper's data is all that counts: stop this command to go back.

Give clients that use ZooKeeper's C library an odd number of addresses, if necessary one
twice. They try only half of an even number, and may never find the new members.")]
pub(crate) struct MigrateOptions {
    /// Follow the ensemble that this zoo.cfg of ZooKeeper describes
    #[arg(long, value_name = "OLD_ZOO_CFG", group = "action")]
    from: Option<PathBuf>,

    /// Tell the following member to take over when ZooKeeper stops
    #[arg(long, group = "action")]
    switch: bool,

    /// Withdraw --switch
    #[arg(long, group = "action")]
    cancel: bool,

    /// Print the lag and the digest comparison of the following member
    #[arg(long, group = "action")]
    status: bool,

    /// Switch even if the tree differs from the leader's digest
    #[arg(long, requires = "from")]
    ignore_digest: bool,

    /// Configuration file of the new member [default: as `corral serve`]
    zoo_cfg: Option<PathBuf>,
}

/// Follows, or controls the process that does. After a takeover it does not return.
pub(crate) fn run(options: &MigrateOptions) -> Result<()> {
    let new = load_config(options.zoo_cfg.as_deref())?.config;
    let control = Control::of(&new.consensus);
    let Some(from) = &options.from else {
        let status = if options.status { control.status() } else { control.request_switch(options.switch) };
        return status.map(print);
    };
    // A container or a service restarts with the same command.
    if !control.has_taken_over() {
        let old = ZooKeeperConfig::load(from, &LocalHost)?;
        // After the switch, an unusable file would be an outage.
        Server::check_files(&new)?;
        let _lock = control.lock()?;
        supervisor::run_until_takeover(old, &new, &control, options.ignore_digest)?;
    } else {
        print("taken over  earlier: serving that data. To follow again, move `log` and `state` away");
    }
    // In the same process, so that its service manager sees no change.
    let error = Command::new(std::env::args_os().next().unwrap_or_default())
        .arg("serve")
        .args(&options.zoo_cfg)
        .exec();
    Err(error).context("the data is complete, but `corral serve` did not start: run it")
}
