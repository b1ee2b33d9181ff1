//! Implements `corral acl`, which prints and replaces ACLs, and computes `digest` identities.
use std::ffi::OsString;

use anyhow::{Result, ensure};
use clap::{Args, Subcommand};
use node_config::{DigestAlgorithm, decode_text};
use node_remote::text::visible;
use proto::jute::reply;
use proto::{Acl, Op, Version};
use serde_json::json;

use super::acl_subtree;
use super::acl_text::{ACL_HELP, AclText};
use super::client::with_client;
use super::remove::print_changed;
use super::target::{ChangeTarget, Target};
use super::walk::{self, Parts, tree_order};
use super::write::read_argument;
use crate::cli::output::{print, print_json};

/// The commands of `corral acl`.
#[derive(Debug, Subcommand)]
pub(crate) enum AclCommand {
    /// Print the ACL of a znode, in the form that `acl set` takes
    Get {
        #[command(flatten)]
        target: Target,
        /// Print the ACL and the path of each znode of its subtree
        #[arg(short, long)]
        recursive: bool,
    },
    /// Replace the ACL of a znode
    Set(SetAclOptions),
    /// Print the identity that a password has in ACLs and in `superDigest`
    Digest {
        /// USER:PASSWORD, or `-` for standard input, which other users cannot see
        credentials: OsString,
        /// The servers' `DigestAuthenticationProvider.digestAlg`
        #[arg(long, default_value = "SHA1")]
        algorithm: DigestAlgorithm,
    },
}

/// Options of `corral acl set`.
#[derive(Debug, Args)]
#[command(after_help = ACL_HELP)]
pub(crate) struct SetAclOptions {
    #[command(flatten)]
    target: ChangeTarget,
    /// The new ACL
    acl: AclText,
    /// Replace the ACLs of its subtree too; that of `/` leaves out /zookeeper
    #[arg(short, long)]
    recursive: bool,
    /// Only list what would be changed
    #[arg(long, requires = "recursive")]
    dry_run: bool,
    /// Only if the ACL has this version, the `aversion` of `corral stat`
    #[arg(long, conflicts_with = "recursive")]
    version: Option<i32>,
}

/// Runs the command.
pub(super) async fn run(command: &AclCommand) -> Result<()> {
    match command {
        AclCommand::Get { target, recursive: false } => get(target).await,
        AclCommand::Get { target, recursive: true } => get_subtree(target).await,
        AclCommand::Set(options) => set(options).await,
        AclCommand::Digest { credentials, algorithm } => print_identity(credentials, *algorithm),
    }
}

async fn get(target: &Target) -> Result<()> {
    let acl = with_client(target.options.servers()?, async |client| {
        let path = client.full_path(&target.path);
        Ok(entries(&reply::read_acl(client.session.call(&path, &Op::get_acl(&path)).await?)?))
    })
    .await?;

    match target.options.json {
        true => print_json(&json!({"path": target.path, "acl": acl})),
        false => print(visible(&acl.join(","))),
    }
    Ok(())
}

async fn get_subtree(target: &Target) -> Result<()> {
    let mut acls = Vec::new();
    let unreadable = with_client(target.options.servers()?, async |client| {
        let root = client.full_path(&target.path);
        let parts = Parts { data: false, acl: true };
        let visit = |path, znode: walk::RemoteZnode| acls.push((path, entries(&znode.acl)));
        let unreadable = walk::walk(client, &root, usize::MAX, parts, visit).await?;
        for (path, _) in &mut acls {
            *path = client.shown_path(path).to_owned();
        }
        Ok(unreadable)
    })
    .await?;

    acls.sort_unstable_by(|(one, _), (other, _)| tree_order(one, other));
    if target.options.json {
        print_json(&acls.iter().map(|(path, acl)| json!({"path": path, "acl": acl})).collect());
    } else {
        acls.iter().for_each(|(path, acl)| print(visible(&format!("{}  {path}", acl.join(",")))));
    }
    unreadable.check("the result is incomplete")
}

fn entries(acl: &[Acl]) -> Vec<String> {
    acl.iter().map(Acl::to_string).collect()
}

async fn set(options: &SetAclOptions) -> Result<()> {
    let SetAclOptions { target, acl, recursive, dry_run, version } = options;
    let servers = target.servers()?;
    let acl = acl.checked(&servers)?;

    let paths = with_client(servers, async |client| {
        let root = client.full_path(&target.path);
        if !recursive {
            let version = version.unwrap_or(Version::ANY.get());
            client.session.call(&root, &Op::set_acl_entries(&root, acl, version)).await?;
            return Ok(Vec::new());
        }
        let paths = acl_subtree::set(client, &root, acl, *dry_run).await?;
        Ok(Vec::from_iter(paths.into_iter().map(|path| client.shown_path(&path).to_owned())))
    })
    .await?;

    if *recursive {
        print_changed(&paths, "changed", *dry_run, target.options.json);
    }
    Ok(())
}

fn print_identity(argument: &OsString, algorithm: DigestAlgorithm) -> Result<()> {
    let credentials = decode_text(&read_argument(argument)?);
    // Strip the line break that editors and `echo` add to a file.
    let credentials = credentials.trim_end_matches(['\r', '\n']);
    let is_complete = credentials.split_once(':').is_some_and(|(_, password)| !password.is_empty());
    ensure!(is_complete, "the credentials must be USER:PASSWORD");

    print(visible(&node_security::auth::digest_identity(credentials.as_bytes(), algorithm)));
    Ok(())
}
