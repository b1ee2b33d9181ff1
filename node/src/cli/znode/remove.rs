//! Implements `corral rm`, which deletes a znode, or a subtree in batches.
//!
//! Before it deletes a subtree, the command lists it and asks the server whether the ACLs permit
//! the deletions ([`probe`]), so that it does not stop halfway.
use anyhow::{Context as _, Result, ensure};
use clap::Args;
use node_remote::text::visible;
use proto::{Code, Op, Permissions, Version};
use serde_json::json;

use super::client::{Client, next_batch, with_client};
use super::probe::{self, Listing};
use super::target::{ClientOptions, parse_exact_path};
use crate::cli::output::{print, print_json, progress};
use crate::cli::reason::{Reason, rejection};

/// The znodes that always exist.
const PERMANENT: [&str; 4] = ["/", "/zookeeper", "/zookeeper/config", machine::QUOTAS];

/// Options of `corral rm`.
#[derive(Debug, Args)]
pub(crate) struct RmOptions {
    /// Path of the znode
    #[arg(value_parser = parse_exact_path)]
    path: String,
    #[command(flatten)]
    options: ClientOptions,
    /// Delete its subtree too
    #[arg(short, long)]
    recursive: bool,
    /// Only list what would be deleted
    #[arg(long, requires = "recursive")]
    dry_run: bool,
    /// Only if the znode has this version
    #[arg(long, conflicts_with = "recursive")]
    version: Option<i32>,
}

/// Deletes the znode. For a subtree, also prints the number of deleted znodes.
pub(super) async fn run(RmOptions { path, options, recursive, dry_run, version }: &RmOptions) -> Result<()> {
    let paths = with_client(options.servers_to_change()?, async |client| {
        let root = client.full_path(path);
        ensure!(
            path != "/" && !PERMANENT.contains(&root.as_str()),
            Reason::Refused.with(format_args!("nothing was deleted: {root} is built in, or the chroot"))
        );
        if !recursive {
            client
                .session
                .call(&root, &Op::delete_version(&root, version.unwrap_or(Version::ANY.get())))
                .await?;
            return Ok(Vec::new());
        }

        let Listing { paths, unreadable, mut samples } =
            probe::list(client, &root, Permissions::DELETE, |_| true).await?;
        unreadable.check("nothing was deleted")?;
        samples.push(root);
        probe::deletions(client, &samples).await.context("nothing was deleted")?;

        if !dry_run {
            delete_all(client, &paths).await?;
        }
        Ok(Vec::from_iter(paths.into_iter().map(|path| client.shown_path(&path).to_owned())))
    })
    .await?;

    if *recursive {
        print_changed(&paths, "deleted", *dry_run, options.json);
    }
    Ok(())
}

/// Prints how many znodes a recursive command has changed. A dry run lists them too.
pub(super) fn print_changed(paths: &[String], change: &str, is_dry_run: bool, is_json: bool) {
    let count = paths.len();
    match (is_dry_run, is_json) {
        (false, false) => print(format_args!("znodes {change}: {count}")),
        (false, true) => print_json(&json!({"dry_run": false, "znodes": count})),
        (true, false) => {
            paths.iter().for_each(|path| print(visible(path)));
            print(format_args!("znodes that would be {change}: {count}"));
        }
        (true, true) => print_json(&json!({"dry_run": true, "znodes": count, "paths": paths})),
    }
}

/// Deletes `paths`, which lists parents first, in reverse order. A znode that is already gone
/// counts as deleted.
async fn delete_all(client: &mut Client, paths: &[String]) -> Result<()> {
    let bytes_max = client.batch_bytes().await?;
    let progress = progress("deleting", Some(paths.len() as u64));
    let mut requests = paths.iter().rev().map(|path| Op::delete(path)).peekable();
    let mut remaining = paths;

    client.unfinished = paths.first().map(|root| format!("{root} may be partly deleted"));
    while let Some(batch) = next_batch(&mut requests, bytes_max) {
        let (rest, batch_paths) = remaining.split_at(remaining.len() - batch.len());
        delete_batch(client, batch, batch_paths).await?;
        progress.inc(batch_paths.len() as u64);
        remaining = rest;
    }
    Ok(())
}

/// Sends a batch of deletions. `paths` has their paths in reverse order.
async fn delete_batch(client: &mut Client, batch: Vec<Op>, paths: &[String]) -> Result<()> {
    if client.transact(&batch).await?.is_none() {
        return Ok(());
    }

    // Retry one by one: a single znode that has vanished, as ephemeral ones do, fails the whole
    // multi.
    let replies = client.call_all(batch).await?;
    let mut failures = paths.iter().rev().zip(replies).filter_map(|(path, reply)| Some((path, reply.err()?)));
    failures
        .find(|(_, code)| *code != Code::NoNode.to_wire())
        .map_or(Ok(()), |(path, code)| Err(rejection(path, code)))
}
