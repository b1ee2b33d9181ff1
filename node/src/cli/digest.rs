//! Compares the replicated state of the members by digest.
//!
//! A *digest* is a checksum of a member's whole state, so members at the same log entry must have
//! the same one. Running members are compared through an AdminServer, and stopped ones by reading
//! their directories.
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use serde_json::{Value, json};
use storage::offline::{self, ComparedMember, Comparison, DataDirs, MemberData, StateAtPosition};
use tokio::time::timeout;

use super::admin_client::{authorization, get, read_json};
use super::admin_discovery::first_admin_server;
use super::async_runtime::small_runtime;
use super::load_config::load_config;
use super::output::{EXIT_FAILURE, EXIT_USAGE, print, print_error_of, print_failure};
use super::reason::Reason;

/// Exit code if some members could not be compared.
const EXIT_UNKNOWN: u8 = 3;

/// How long to wait for the comparison: slightly longer than the members' own timeout.
const ANSWER_WAIT: Duration = Duration::from_secs(65);

/// Options of `corral digest`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  corral digest --server zoo1:8080                 Compare all members of a running ensemble
  corral digest /data/zoo1 /data/zoo2 /data/zoo3   Compare stopped members

Exit codes:
  0  all members are identical
  1  some members differ
  2  invalid command line
  3  some members could not be compared

The digest covers all replicated data: znodes, sessions, watches and recent history.
`corral inspect state DIR` prints the same digest.

Running members: the first member that answers appends a marker to the log and collects
the digests of all members at that entry, including observers. Clients are not delayed.

Stopped members: they are compared at the newest entry that one of them knows as
committed. Entries that are missing in a state are applied in memory, from the member's
own log or from that of another member.")]
pub(super) struct DigestOptions {
    /// Stopped members: `dataDir` of each, or `zoo.cfg` if it sets `dataLogDir`
    #[arg(conflicts_with = "server")]
    members: Vec<PathBuf>,

    /// Connect string, or AdminServers [default: $CORRAL_SERVER, or this host's member]
    #[arg(short, long, value_name = "HOST:PORT,…")]
    server: Vec<String>,

    /// Path of the AdminServer's commands
    #[arg(long, value_name = "PATH", default_value = "/commands")]
    url: String,

    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// Result of the comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DigestResult {
    Same,
    Differ,
    Unknown,
}

/// Compares the members and prints the result.
pub(super) fn run(options: &DigestOptions) -> ExitCode {
    let mut lines = Vec::new();
    let outcome = if options.members.is_empty() {
        small_runtime()
            .block_on(request_digests(options))
            .and_then(|answer| Ok((answer["members"].clone(), describe_running(&answer, &mut lines)?)))
    } else {
        let all: anyhow::Result<Vec<MemberData>> =
            options.members.iter().map(|member| member_data(member)).collect();
        let all = match all {
            Ok(all) => all,
            Err(error) => {
                print_error_of(Reason::Usage, format_args!("{error:#}"));
                return ExitCode::from(EXIT_USAGE);
            }
        };
        let comparison = offline::compare(&all).map_err(anyhow::Error::from);
        comparison.map(|comparison| (stopped_json(&comparison), describe_stopped(&comparison, &mut lines)))
    };

    match outcome {
        Ok((members, result)) => {
            let (verdict, code) = match result {
                DigestResult::Same => ("identical", 0),
                DigestResult::Differ => ("different", EXIT_FAILURE),
                DigestResult::Unknown => ("unknown", EXIT_UNKNOWN),
            };
            if options.json {
                print(json!({"verdict": verdict, "members": members, "text": lines.join("\n")}));
            } else {
                print(lines.join("\n"));
            }
            ExitCode::from(code)
        }
        Err(error) => {
            print_failure(&error);
            ExitCode::from(EXIT_UNKNOWN)
        }
    }
}

/// The directories of a stopped member.
fn member_data(member: &Path) -> anyhow::Result<MemberData> {
    let name = member.display().to_string();
    if member.is_file() {
        let config = load_config(Some(member))?.config.consensus;
        let DataDirs { log, state, .. } = DataDirs::of(&config);
        return Ok(MemberData { name, log, state });
    }

    anyhow::ensure!(member.join("state").is_dir(), "{name} contains no `state` directory");
    Ok(MemberData { name, log: member.join("log"), state: member.join("state") })
}

fn stopped_json(comparison: &Comparison) -> Value {
    let members = comparison.members.iter().map(|ComparedMember { name, member, at_position, .. }| {
        let member = member.map(proto::MemberId::get);
        match at_position {
            Ok(StateAtPosition { zxid, digest, .. }) => {
                let digest = format!("{digest:016x}");
                json!({"name": name, "member": member, "zxid": zxid.to_string(), "digest": digest})
            }
            Err(why) => json!({"name": name, "member": member, "error": why.to_string()}),
        }
    });
    members.collect()
}

/// Appends the report about stopped members to `lines`, and returns the result.
fn describe_stopped(comparison: &Comparison, lines: &mut Vec<String>) -> DigestResult {
    let Comparison { position, members, difference } = comparison;
    let mut outcome = DigestResult::Same;

    for ComparedMember { name, member, applied, zxid, digest, at_position } in members {
        let member = member.map_or_else(String::new, |member| format!(", member {member}"));
        let applied = applied.map_or_else(|| "no entry".to_owned(), |applied| applied.to_string());
        lines.push(format!("{name}{member}: state at {applied}, zxid {zxid}, digest {digest:016x}"));
        match at_position {
            Ok(StateAtPosition { entries: 0, .. }) => {}
            Ok(StateAtPosition { entries, by_another_log, zxid, digest }) => {
                let owner = if *by_another_log { "another member's" } else { "its own" };
                lines.push(format!(
                    "  after {entries} entries of {owner} log: zxid {zxid}, digest {digest:016x}"
                ));
            }
            Err(why) => {
                lines.push(format!("  not compared: {why}"));
                outcome = DigestResult::Unknown;
            }
        }
    }

    if let Some((one, other, found)) = difference {
        let one = &members[*one].name;
        let other = &members[*other].name;
        lines.push(format!("MISMATCH in {} records. The first: {}", found.records, found.record));
        lines.push(format!("  {one}: {}", found.first));
        lines.push(format!("  {other}: {}", found.second));
        return DigestResult::Differ;
    }

    if outcome == DigestResult::Same && members.len() > 1 {
        let Some(position) = position else {
            lines.push(
                "not compared: no state or log has an entry. With `dataLogDir`, name each zoo.cfg".to_owned(),
            );
            return DigestResult::Unknown;
        };
        lines.push(format!("all {} members are identical at {position}", members.len()));
    }
    outcome
}

/// Returns the comparison of the first server that answers.
async fn request_digests(options: &DigestOptions) -> anyhow::Result<Value> {
    let path = format!("{}/digest", options.url);
    let servers = if options.server.is_empty() { None } else { Some(options.server.join(",")) };
    let authorization = authorization(None, servers.as_deref())?;
    first_admin_server(servers.as_deref(), async |address| {
        let answer = async { read_json(get(address, &path, &authorization).await?).await };
        timeout(ANSWER_WAIT, answer).await.context("the comparison timed out")?
    })
    .await
}

/// Appends the report about running members to `lines`, and returns the result.
fn describe_running(answer: &Value, lines: &mut Vec<String>) -> anyhow::Result<DigestResult> {
    let members = answer["members"].as_array().context("unexpected answer: no list of members")?;
    let mut ids_by_digest: BTreeMap<(u64, String), Vec<u64>> = BTreeMap::new();
    let mut outcome = DigestResult::Same;

    for member in members {
        let id = member["member"].as_u64().unwrap_or_default();
        if let Some(error) = member["error"].as_str() {
            lines.push(format!("member {id}: not compared: {error}"));
            outcome = DigestResult::Unknown;
            continue;
        }

        let text = |key: &str| member[key].as_str().unwrap_or_default().to_owned();
        let number = |key: &str| member[key].as_u64().unwrap_or_default();
        let index = number("index");
        let digest = text("digest");
        lines.push(format!(
            "member {id}: entry {index} of term {}, zxid {}, digest {digest}, {} records",
            number("term"),
            text("zxid"),
            number("records")
        ));
        ids_by_digest.entry((index, digest)).or_default().push(id);
    }
    anyhow::ensure!(!members.is_empty(), "the answer contains no members");

    if ids_by_digest.len() > 1 {
        let groups: Vec<String> = ids_by_digest
            .values()
            .map(|ids| ids.iter().map(u64::to_string).collect::<Vec<_>>().join(" and "))
            .collect();
        lines.push(format!("MISMATCH: members {} against {}", groups[0], groups[1..].join(" against ")));
        lines.push(
            "to find the difference, stop the members and run `corral digest` on their data directories"
                .to_owned(),
        );
        return Ok(DigestResult::Differ);
    }

    if outcome == DigestResult::Same {
        lines.push(format!("all {} members are identical", members.len()));
    }
    Ok(outcome)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_give_the_result() {
        let one = json!({ "member": 1, "term": 2, "index": 7, "zxid": "0x5", "digest": "ab", "records": 9 });
        let mut two = one.clone();
        two["member"] = json!(2);
        let silent = json!({ "member": 3, "error": "unreachable" });
        let result_of =
            |members: &[&Value]| describe_running(&json!({ "members": members }), &mut Vec::new()).ok();

        assert_eq!(result_of(&[&one, &two]), Some(DigestResult::Same));
        assert_eq!(result_of(&[&one, &two, &silent]), Some(DigestResult::Unknown));

        two["digest"] = json!("cd");
        assert_eq!(result_of(&[&one, &two, &silent]), Some(DigestResult::Differ));
        assert_eq!(result_of(&[]), None);
    }
}
