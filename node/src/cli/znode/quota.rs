//! Implements `corral quota`, which lists, sets and deletes quotas.
//!
//! Quotas are stored in the same znodes that zkCli uses (`proto/protocol.md`, "Quotas"). The quota
//! of `/app` consists of two znodes below `/zookeeper/quota/app`: `zookeeper_limits` has the
//! limits, and `zookeeper_stats` has the usage, which the servers keep up to date.
use std::collections::BTreeMap;

use anyhow::{Result, bail, ensure};
use clap::{Args, Subcommand};
use machine::QUOTAS;
use node_remote::text::visible;
use proto::jute::reply;
use proto::path::ancestors;
use proto::request::{CreateMode, Lifetime};
use proto::{Code, Op};
use serde_json::{Value, json};

use super::acl_text::is_masked;
use super::client::{Client, with_client};
use super::target::{ChangeTarget, ClientOptions, is_reserved, join, parse_path, suffix};
use super::walk::{Parts, tree_order, walk};
use crate::cli::output::{print, print_json};
use crate::cli::reason::{Reason, rejection};

const LIMITS: &str = "/zookeeper_limits";
const USAGE: &str = "/zookeeper_stats";

/// The value of a limit that is not set.
const NO_LIMIT: i64 = -1;

/// The commands of `corral quota`.
#[derive(Debug, Subcommand)]
pub(crate) enum QuotaCommand {
    /// Print the limits and the usage of the quotas in a subtree
    List {
        /// Path of the subtree
        #[arg(default_value = "/", value_parser = parse_path)]
        path: String,
        #[command(flatten)]
        options: ClientOptions,
    },
    /// Set limits for a subtree, and keep its other limits
    #[command(after_help = "\
Each limit is a number, or `none`. Limits have an effect only with `enforceQuota=true`.
The servers then reject writes above a hard limit. Without one, they warn above a soft limit.")]
    Set {
        #[command(flatten)]
        target: ChangeTarget,
        #[command(flatten)]
        limits: NewLimits,
    },
    /// Delete the quota of a subtree
    Delete(ChangeTarget),
}

/// The limits to change, with zkCli's letters.
#[derive(Debug, Args)]
#[group(required = true)]
pub(crate) struct NewLimits {
    /// Soft limit for the number of znodes, including this one
    #[arg(short = 'n', long, value_name = "LIMIT", value_parser = parse_limit)]
    znodes: Option<i64>,
    /// Soft limit for the bytes of their data
    #[arg(short = 'b', long, value_name = "LIMIT", value_parser = parse_limit)]
    bytes: Option<i64>,
    /// Hard limit for the number of znodes
    #[arg(short = 'N', long, value_name = "LIMIT", value_parser = parse_limit)]
    hard_znodes: Option<i64>,
    /// Hard limit for the bytes of their data
    #[arg(short = 'B', long, value_name = "LIMIT", value_parser = parse_limit)]
    hard_bytes: Option<i64>,
}

fn parse_limit(text: &str) -> Result<i64, &'static str> {
    if text == "none" {
        return Ok(NO_LIMIT);
    }
    text.parse().ok().filter(|limit| *limit >= 0).ok_or("must be a number, or `none`")
}

/// The text of a znode with limits or usage, such as `count=5,bytes=-1=;countHardLimit=6`.
#[derive(Default)]
struct QuotaText(String);

impl QuotaText {
    fn new(data: Option<&[u8]>) -> Self {
        Self(String::from_utf8_lossy(data.unwrap_or_default()).into_owned())
    }

    /// The number with this name, unless it is missing or negative.
    fn get(&self, name: &str) -> Option<i64> {
        let mut values =
            self.0.trim().rsplit([',', ';']).filter_map(|field| field.strip_prefix(name)?.strip_prefix('='));
        values.next()?.trim_end_matches('=').parse().ok().filter(|number| *number > NO_LIMIT)
    }

    /// The text of these limits after applying `new`. The extra `=` hides the hard limits from
    /// ZooKeeper 3.6.
    fn with(&self, new: &NewLimits) -> String {
        let limit = |new: Option<i64>, name| new.or_else(|| self.get(name)).unwrap_or(NO_LIMIT);
        format!(
            "count={},bytes={}=;byteHardLimit={};countHardLimit={}",
            limit(new.znodes, "count"),
            limit(new.bytes, "bytes"),
            limit(new.hard_bytes, "byteHardLimit"),
            limit(new.hard_znodes, "countHardLimit")
        )
    }
}

/// Runs the command. Quotas are stored outside of any chroot, under the full path.
pub(super) async fn run(command: &QuotaCommand) -> Result<()> {
    match command {
        QuotaCommand::List { path, options } => list(path, options).await,
        QuotaCommand::Set { target, limits } => {
            with_client(target.servers()?, async |client| {
                set(client, &client.full_path(&target.path), limits).await
            })
            .await
        }
        QuotaCommand::Delete(target) => {
            with_client(target.servers()?, async |client| {
                delete(client, &client.full_path(&target.path)).await
            })
            .await
        }
    }
}

async fn list(path: &str, options: &ClientOptions) -> Result<()> {
    const COLUMNS: [&str; 6] =
        ["znodes", "znodes_limit", "znodes_hard_limit", "bytes", "bytes_limit", "bytes_hard_limit"];
    let quotas = with_client(options.servers()?, async |client| {
        let mut quotas = Vec::new();
        for (path, limits) in find_below(client, &client.full_path(path)).await? {
            let usage = read(client, &path, USAGE).await?.unwrap_or_default().0;
            let numbers = [
                usage.get("count"),
                limits.get("count"),
                limits.get("countHardLimit"),
                usage.get("bytes"),
                limits.get("bytes"),
                limits.get("byteHardLimit"),
            ];
            quotas.push((client.shown_path(&path).to_owned(), numbers));
        }
        Ok(quotas)
    })
    .await?;

    if options.json {
        let row = |(path, numbers): (String, [Option<i64>; 6])| {
            Value::from_iter(COLUMNS.into_iter().zip(numbers.map(Value::from)).chain([("path", json!(path))]))
        };
        print_json(&quotas.into_iter().map(row).collect());
        return Ok(());
    }

    let print_row = |cells: [String; 6], path: &str| {
        print(format_args!("{}{}", cells.map(|cell| format!("{cell:>10}  ")).concat(), visible(path)));
    };
    print_row(
        ["ZNODES", "SOFT LIMIT", "HARD LIMIT", "BYTES", "SOFT LIMIT", "HARD LIMIT"].map(str::to_owned),
        "PATH",
    );
    for (path, numbers) in quotas {
        print_row(
            numbers.map(|number| number.map_or_else(|| "-".to_owned(), |value| value.to_string())),
            &path,
        );
    }
    Ok(())
}

/// Updates the limits of an existing quota, or else creates its znodes.
async fn set(client: &mut Client, path: &str, new: &NewLimits) -> Result<()> {
    ensure!(
        path != "/" && !is_reserved(path),
        Reason::Refused.with(format_args!("{path} cannot have a quota"))
    );

    let limits_path = quota_znode(path, LIMITS);
    if let Some((old, version)) = read(client, path, LIMITS).await? {
        let request = Op::set_data(&limits_path, old.with(new).as_bytes(), version);
        return client.session.call(&limits_path, &request).await.map(drop);
    }

    // A znode that this login may not read exists too.
    if let Err(code) = client.call(&Op::exists(path, false)).await?
        && code != Code::NoAuth.to_wire()
    {
        return Err(rejection(path, code));
    }
    check_not_nested(client, path).await?;

    // Copy the ACL of the quota root. zkCli uses an open ACL, which lets any client lift the quota.
    let acl = reply::read_acl(client.session.call(QUOTAS, &Op::get_acl(QUOTAS)).await?)?;
    ensure!(!is_masked(&acl), Reason::NoAuth.with(format_args!("log in as an administrator of {QUOTAS}")));
    let directories = Vec::from_iter(ancestors(&limits_path).take_while(|directory| *directory != QUOTAS));
    let directories = directories.into_iter().rev().map(|directory| (directory.to_owned(), String::new()));

    // Create the usage znode after the limits: its creation makes the servers count the subtree.
    let files = [
        (limits_path.clone(), QuotaText::default().with(new)),
        (quota_znode(path, USAGE), "count=0,bytes=0".to_owned()),
    ];

    let mode = CreateMode { lifetime: Lifetime::Persistent, sequential: false };
    for (znode, data) in directories.chain(files) {
        let request = Op::create_znode(&znode, Some(data.as_bytes()), &acl, mode);
        if let Err(code) = client.session.try_call(&znode, &request).await? {
            // Only the limits must be new.
            let is_harmless = code == Code::NodeExists.to_wire() && znode != limits_path;
            if !is_harmless {
                return Err(rejection(&znode, code));
            }
        }
    }
    Ok(())
}

/// Rejects nested quotas. Only the nearest quota applies to a znode, so an inner one would be a
/// hole in the outer one.
async fn check_not_nested(client: &mut Client, path: &str) -> Result<()> {
    let mut others = Vec::from_iter(find_below(client, path).await?.into_iter().map(|(inner, _)| inner));
    for outer in ancestors(path).filter(|outer| *outer != "/") {
        others.extend(read(client, outer, LIMITS).await?.map(|_| outer.to_owned()));
    }

    match others.first() {
        Some(other) => {
            bail!(Reason::Refused.with(format_args!("quotas cannot be nested, and {other} has one")))
        }
        None => Ok(()),
    }
}

async fn delete(client: &mut Client, path: &str) -> Result<()> {
    let limits_path = quota_znode(path, LIMITS);
    match client.session.try_call(path, &Op::delete(&limits_path)).await? {
        Ok(_) => {}
        Err(code) if code == Code::NoNode.to_wire() => {
            bail!(Reason::NoNode.with(format_args!("{path} has no quota")))
        }
        Err(code) => return Err(rejection(&limits_path, code)),
    }

    // The quota is gone, so clean up. Directories that other quotas need are not empty, and stay.
    let directories = ancestors(&limits_path).take_while(|directory| *directory != QUOTAS);
    let requests = [Op::delete(&quota_znode(path, USAGE))].into_iter().chain(directories.map(Op::delete));
    client.call_all(requests).await.map(drop)
}

/// The quotas within and above a subtree, each with the znodes and bytes that remain under its hard
/// limits.
pub(super) async fn room_around(client: &mut Client, root: &str) -> Result<BTreeMap<String, [i64; 2]>> {
    let mut quotas = find_below(client, root).await?;
    for outer in ancestors(root).filter(|outer| *outer != "/") {
        quotas.extend(read(client, outer, LIMITS).await?.map(|(limits, _)| (outer.to_owned(), limits)));
    }

    let mut room = BTreeMap::new();
    for (path, limits) in quotas {
        let usage = read(client, &path, USAGE).await?.unwrap_or_default().0;
        let limits = machine::QuotaLimits::parse(Some(limits.0.as_bytes()));
        let left = [(limits.count, "count"), (limits.bytes, "bytes")].map(|(limit, name)| {
            limit
                .filter(|limit| limit.hard)
                .zip(usage.get(name))
                .map_or(i64::MAX, |(limit, used)| limit.max - used)
        });
        room.insert(path, left);
    }
    Ok(room)
}

/// The paths in a subtree that have a quota, each with its limits.
async fn find_below(client: &mut Client, root: &str) -> Result<Vec<(String, QuotaText)>> {
    let directory = join(QUOTAS, root);
    let mut quotas = Vec::new();
    if client.call(&Op::exists(&directory, false)).await? == Err(Code::NoNode.to_wire()) {
        return Ok(quotas);
    }

    let unreadable = walk(client, &directory, usize::MAX, Parts { data: true, acl: false }, |path, znode| {
        if let Some(subject) = path.strip_suffix(LIMITS).and_then(|directory| suffix(QUOTAS, directory)) {
            quotas.push((join("/", subject), QuotaText::new(znode.data.as_deref())));
        }
    });
    unreadable.await?.check("the quotas cannot be read")?;
    quotas.sort_unstable_by(|(one, _), (other, _)| tree_order(one, other));
    Ok(quotas)
}

/// The limits or the usage of a path, with the version of their znode.
async fn read(client: &mut Client, path: &str, name: &str) -> Result<Option<(QuotaText, i32)>> {
    let znode = quota_znode(path, name);
    match client.call(&Op::get_data(&znode, false)).await? {
        Ok(body) => {
            let (data, stat) = reply::read_data(body)?;
            Ok(Some((QuotaText::new(data.as_deref()), stat.version)))
        }
        Err(code) if code == Code::NoNode.to_wire() => Ok(None),
        Err(code) => Err(rejection(&znode, code)),
    }
}

fn quota_znode(path: &str, name: &str) -> String {
    join(QUOTAS, path) + name
}
