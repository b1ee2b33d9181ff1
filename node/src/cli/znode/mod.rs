//! Implements the commands that read, change and watch znodes.
//!
//! They act as an ordinary client, so ACLs apply, and they also work against ZooKeeper.
//!
//! [`target`] parses the path and the servers, and rejects paths that an empty variable in a script
//! would produce. Each command then gets a [`client::Client`], whose paths include the chroot.
//! Commands on a single znode send their request once. Commands on a subtree [`walk`] it with many
//! requests in flight, write in batches, and fail over to another server.

mod acl;
mod acl_subtree;
mod acl_text;
mod client;
mod probe;
mod quota;
mod read;
mod remove;
mod search;
mod subtree;
mod target;
mod walk;
mod watch;
mod write;

use std::process::ExitCode;

pub(super) use acl_text::masked;
use anyhow::Result;
use clap::Subcommand;
use target::Target;

use super::async_runtime::small_runtime;
use super::output::{EXIT_FAILURE, print_failure};

/// The commands that use the client port.
#[derive(Debug, Subcommand)]
pub(super) enum ZnodeCommand {
    /// List the children of a znode
    Ls(read::LsOptions),
    /// Print a znode's data; a pipe receives the exact bytes
    Get(Target),
    /// Print the stat and the ACL of a znode
    Stat(Target),
    /// List a subtree
    Tree(search::TreeOptions),
    /// Search a subtree for znodes by name or content
    Find(search::FindOptions),
    /// Count the znodes of a subtree and the bytes of their data
    Du(search::DuOptions),
    /// Print a znode's watch events, until Ctrl-C
    Watch(watch::WatchOptions),
    /// Replace the data of a znode
    Set(write::SetOptions),
    /// Create a znode
    Create(write::CreateOptions),
    /// Delete a znode
    Rm(remove::RmOptions),
    /// Print or replace ACLs
    #[command(subcommand)]
    Acl(acl::AclCommand),
    /// List, set or delete quotas
    #[command(subcommand)]
    Quota(quota::QuotaCommand),
    /// Save a subtree with its data and ACLs in a file
    Dump(subtree::DumpOptions),
    /// Load a subtree from a dump or a backup into a live ensemble
    Load(subtree::LoadOptions),
    /// Copy a subtree with its ACLs, within or between ensembles
    Copy(subtree::CopyOptions),
}

/// Runs a command in its own session.
pub(super) fn run(command: &ZnodeCommand) -> ExitCode {
    small_runtime().block_on(perform(command)).unwrap_or_else(|error| {
        print_failure(&error);
        ExitCode::from(EXIT_FAILURE)
    })
}

async fn perform(command: &ZnodeCommand) -> Result<ExitCode> {
    match command {
        ZnodeCommand::Ls(options) => read::ls(options).await?,
        ZnodeCommand::Get(target) => read::get(target).await?,
        ZnodeCommand::Stat(target) => read::stat(target).await?,
        ZnodeCommand::Tree(options) => search::tree(options).await?,
        ZnodeCommand::Find(options) => search::find(options).await?,
        ZnodeCommand::Du(options) => search::du(options).await?,
        ZnodeCommand::Watch(options) => watch::run(options).await?,
        ZnodeCommand::Set(options) => write::set(options).await?,
        ZnodeCommand::Create(options) => write::create(options).await?,
        ZnodeCommand::Rm(options) => remove::run(options).await?,
        ZnodeCommand::Acl(command) => acl::run(command).await?,
        ZnodeCommand::Quota(command) => quota::run(command).await?,
        ZnodeCommand::Dump(options) => subtree::dump(options).await?,
        ZnodeCommand::Load(options) => return subtree::load(options).await,
        ZnodeCommand::Copy(options) => return subtree::copy(options).await,
    }
    Ok(ExitCode::SUCCESS)
}
