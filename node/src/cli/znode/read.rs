//! Implements `corral ls`, `get` and `stat`, which print a single znode.
use std::io::{IsTerminal as _, Write as _, stdout};

use anyhow::Result;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use clap::Args;
use node_remote::text::{rfc3339, visible, visible_lines};
use proto::jute::reply::{self, read_stat};
use proto::{Code, Op, Stat, Text};
use serde_json::{Value, json};

use super::client::{Client, with_client};
use super::target::Target;
use super::walk::child_path;
use crate::cli::output::{self, print, print_json};
use crate::cli::reason::rejection;

/// Options of `corral ls`.
#[derive(Debug, Args)]
pub(crate) struct LsOptions {
    #[command(flatten)]
    target: Target,
    /// Also print size, children, version, time and owner; `?` where the ACL hides them
    #[arg(short, long)]
    long: bool,
}

/// Lists the children by name.
pub(super) async fn ls(LsOptions { target, long }: &LsOptions) -> Result<()> {
    let (names, stats) = with_client(target.options.servers()?, async |client| {
        let path = client.full_path(&target.path);
        let mut names =
            reply::read_children(client.session.call(&path, &Op::get_children(&path, false)).await?)?;
        names.sort_unstable();
        Ok(if *long { (Vec::new(), read_stats(client, &path, names).await?) } else { (names, Vec::new()) })
    })
    .await?;

    match (long, target.options.json) {
        (false, is_json) => print_list(names.iter().map(|name| &**name), is_json),
        (true, false) => print_long_list(&stats),
        (true, true) => print_json(&Value::from_iter(stats.iter().map(|(name, stat)| {
            Value::from_iter(stat.iter().flat_map(stat_fields).chain([("name", json!(&**name))]))
        }))),
    }
    Ok(())
}

/// The children that still exist, each with its stat if the ACL allows reading it.
async fn read_stats(
    client: &mut Client,
    parent: &str,
    names: Vec<Text>,
) -> Result<Vec<(Text, Option<Stat>)>> {
    let replies =
        client.call_all(names.iter().map(|name| Op::exists(&child_path(parent, name), false))).await?;

    let mut stats = Vec::new();
    for (name, reply) in names.into_iter().zip(replies) {
        match reply {
            Ok(body) => stats.push((name, Some(read_stat(&body)?))),
            Err(code) if code == Code::NoAuth.to_wire() => stats.push((name, None)),
            Err(code) if code == Code::NoNode.to_wire() => {}
            Err(code) => return Err(rejection(&child_path(parent, &name), code)),
        }
    }
    Ok(stats)
}

fn print_long_list(stats: &[(Text, Option<Stat>)]) {
    let print_row = |[bytes, children, version, time, owner]: [String; 5], name: &str| {
        print(format_args!(
            "{bytes:>8}  {children:>8}  {version:>7}  {time:24}  {owner:18}  {}",
            visible(name)
        ));
    };
    print_row(["BYTES", "CHILDREN", "VERSION", "CHANGED", "EPHEMERAL OWNER"].map(str::to_owned), "NAME");

    for (name, stat) in stats {
        let cells =
            stat.map(|Stat { data_length, num_children, version, mtime, ephemeral_owner, .. }| {
                let owner =
                    if ephemeral_owner == 0 { "-".to_owned() } else { format!("{ephemeral_owner:#x}") };
                [
                    data_length.to_string(),
                    num_children.to_string(),
                    version.to_string(),
                    rfc3339(mtime),
                    owner,
                ]
            });
        print_row(cells.unwrap_or_else(|| ["?"; 5].map(str::to_owned)), name);
    }
}

/// Prints the exact bytes of the data. On a terminal, control characters are escaped.
pub(super) async fn get(target: &Target) -> Result<()> {
    let (data, stat) = with_client(target.options.servers()?, async |client| {
        let path = client.full_path(&target.path);
        Ok(reply::read_data(client.session.call(&path, &Op::get_data(&path, false)).await?)?)
    })
    .await?;

    let data = data.unwrap_or_default();
    if target.options.json {
        let text = str::from_utf8(&data).ok();
        let base64 = BASE64_STANDARD.encode(&data);
        print_json(&json!({"data": text, "data_base64": base64, "version": stat.version}));
    } else if stdout().is_terminal() {
        print(visible_lines(String::from_utf8_lossy(&data).trim_end_matches('\n')));
    } else {
        output::record(stdout().write_all(&data));
    }
    Ok(())
}

/// Prints the stat and the ACL.
pub(super) async fn stat(target: &Target) -> Result<()> {
    let body = with_client(target.options.servers()?, async |client| {
        let path = client.full_path(&target.path);
        client.session.call(&path, &Op::get_acl(&path)).await
    })
    .await?;

    let stat = read_stat(&body)?;
    let acl = reply::read_acl(body)?.iter().map(ToString::to_string).collect();
    let fields = stat_fields(&stat).into_iter().chain([("acl", acl)]);

    if target.options.json {
        print_json(&fields.collect());
        return Ok(());
    }
    for (name, value) in fields {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        print(format_args!("{name:17}{}", visible(&text)));
    }
    Ok(())
}

fn stat_fields(stat: &Stat) -> [(&'static str, Value); 11] {
    let hex = |number: i64| json!(format!("{number:#x}"));
    [
        ("czxid", hex(stat.czxid)),
        ("mzxid", hex(stat.mzxid)),
        ("pzxid", hex(stat.pzxid)),
        ("ctime", json!(rfc3339(stat.ctime))),
        ("mtime", json!(rfc3339(stat.mtime))),
        ("version", json!(stat.version)),
        ("cversion", json!(stat.cversion)),
        ("aversion", json!(stat.aversion)),
        ("ephemeral_owner", hex(stat.ephemeral_owner)),
        ("data_length", json!(stat.data_length)),
        ("children", json!(stat.num_children)),
    ]
}

/// Prints one item per line, or a JSON array.
pub(super) fn print_list<'a>(items: impl Iterator<Item = &'a str>, is_json: bool) {
    if is_json { print_json(&items.collect()) } else { items.for_each(|item| print(visible(item))) }
}
