//! Prints the transactions in a log, with their outcomes.
//!
//! The log does not store outcomes, so they are recomputed by replaying it.
//!
//! In the output, `act` is the kind of a transaction and `refusal` its error code. `reap` is the
//! deletion of an expired znode, and `describe` an update of the member list.
use std::path::Path;

use consensus::Fault;
use consensus::offline::{LogPosition, purged_position, read_commands, replay_log};
use machine::{Action, Applied, Outcome};
use node_remote::text::visible;
use proto::request::{Create, KeeperWrite, Write};
use proto::{Code, SessionId};
use serde_json::{Value, json};

use crate::cli::output::{print_note, print_or_exit};

/// Replays the log and prints every command that got a zxid, in order.
pub(super) fn run(dir: &Path, as_json: bool) -> Result<(), Fault> {
    let mut transactions = 0_u64;
    let replayed = replay_log(dir, |position, command, applied| {
        let Some((session, kind, error)) = transaction_outcome(applied) else { return };
        transactions += 1;
        let request = request_json(&command.action);

        if as_json {
            print_or_exit(json!({
                "zxid": applied.zxid.to_string(),
                "index": position.index,
                "time": command.time,
                "session": session.map(|session| session.to_string()),
                "act": kind,
                "request": request,
                "refusal": error.map(|code| code as i32),
            }));
            return;
        }

        let session_text = session.map_or_else(String::new, |session| format!(" session {session}"));
        let request_text = request.map_or_else(|| kind.to_owned(), |request| summary(&request));
        let error_text = error.map_or_else(String::new, |code| format!(": {code}"));
        print_or_exit(format_args!("{}{session_text} {request_text}{error_text}", applied.zxid));
    });

    // Check for compaction only after the replay has failed, because a running member may compact
    // its log between two reads.
    if replayed.is_err()
        && transactions == 0
        && let Some(purged) = purged_position(dir)?
    {
        return print_writes(dir, purged, as_json);
    }

    let end = replayed?;
    if !as_json {
        let end = end.map_or_else(|| "nothing".to_owned(), |position: LogPosition| position.to_string());
        print_or_exit(format_args!("{transactions} transactions up to {end}"));
    }
    Ok(())
}

/// Prints the writes in a compacted log. It cannot be replayed without the state at its beginning.
fn print_writes(dir: &Path, purged: LogPosition, as_json: bool) -> Result<(), Fault> {
    print_note(format_args!(
        "the log starts after {purged}, so zxids and outcomes are unknown: a write below may have been \
         rejected, and a resent one appears twice"
    ));

    read_commands(dir, |position, command| {
        let Some(request) = request_json(&command.action) else { return };
        let (kind, session) = match command.action {
            Action::Write { session, .. } => ("write", Some(session.to_string())),
            _ => ("reap", None),
        };

        if as_json {
            print_or_exit(json!({
                "index": position.index,
                "time": command.time,
                "session": session,
                "act": kind,
                "request": request,
            }));
            return;
        }

        let session = session.map_or_else(String::new, |session| format!(" session {session}"));
        print_or_exit(format_args!("{}.{}{session} {}", position.term, position.index, summary(&request)));
    })
    .map(drop)
}

/// Session, kind and error code of a transaction; `None` if the command got no zxid.
fn transaction_outcome(applied: &Applied) -> Option<(Option<SessionId>, &'static str, Option<Code>)> {
    match &applied.outcome {
        Outcome::Opened { session, .. } => Some((Some(*session), "open", None)),
        Outcome::Answered { session, result, .. } => {
            Some((Some(*session), "write", result.as_ref().err().copied()))
        }
        Outcome::Closed { session, seq, .. } => {
            Some((Some(*session), if seq.is_some() { "close" } else { "expire" }, None))
        }
        Outcome::ZnodeExpired => Some((None, "reap", None)),
        Outcome::MemberListSet if !applied.changes.is_empty() => Some((None, "describe", None)),
        _ => None,
    }
}

/// The request of a write, or the removal of an expired znode.
fn request_json(action: &Action) -> Option<Value> {
    match action {
        Action::Write { operation, .. } => Some(match &operation.write {
            Some(write) => write_json(write),
            None => json!({ "op": "malformed" }),
        }),
        Action::ExpireZnode { path, .. } => Some(json!({ "op": "reap", "path": path.to_string() })),
        _ => None,
    }
}

fn write_json(write: &Write) -> Value {
    match write {
        Write::Create(Create { path, data, flags, ttl, container, .. })
        | Write::Keeper(KeeperWrite::CreateIfNotExists(Create {
            path, data, flags, ttl, container, ..
        })) => json!({
            "op": if matches!(write, Write::Create(_)) { "create" } else { "create-if-not-exists" },
            "path": path.to_string(),
            "data": text(data.as_deref()),
            "flags": flags,
            "ttl": ttl,
            "container": container,
        }),
        Write::Delete { path, version } => {
            json!({ "op": "delete", "path": path.to_string(), "version": version.get() })
        }
        Write::SetData { path, data, version } => json!({
            "op": "set",
            "path": path.to_string(),
            "data": text(data.as_deref()),
            "version": version.get(),
        }),
        Write::SetAcl { path, version, .. } => {
            json!({ "op": "set-acl", "path": path.to_string(), "version": version.get() })
        }
        Write::Check { path, version } => {
            json!({ "op": "check", "path": path.to_string(), "version": version.get() })
        }
        Write::Keeper(KeeperWrite::CheckNotExists { path, version }) => {
            json!({ "op": "check-not-exists", "path": path.to_string(), "version": version.get() })
        }
        Write::Keeper(KeeperWrite::CheckStat { path, version, .. }) => {
            json!({ "op": "check-stat", "path": path.to_string(), "version": version.get() })
        }
        Write::Keeper(KeeperWrite::RemoveRecursive { path, znodes_max }) => {
            json!({ "op": "remove-recursive", "path": path.to_string(), "limit": znodes_max })
        }
        Write::RaiseCounters(all) => {
            let parts = all.iter().map(|counters| {
                json!({
                    "op": "raise-counters",
                    "path": counters.path.to_string(),
                    "version": counters.version,
                    "aversion": counters.aversion,
                    "sequence": counters.sequence,
                })
            });
            json!({ "op": "multi", "parts": Vec::from_iter(parts) })
        }
        Write::Reconfig(_) => json!({ "op": "reconfig" }),
        Write::Multi(parts) => {
            json!({ "op": "multi", "parts": parts.iter().map(write_json).collect::<Vec<_>>() })
        }
        Write::CloseSession => json!({ "op": "close" }),
    }
}

/// Data as text. Invalid UTF-8 is replaced by U+FFFD.
fn text(data: Option<&[u8]>) -> Option<String> {
    data.map(|data| String::from_utf8_lossy(data).into_owned())
}

/// A request on one line, without data.
fn summary(request: &Value) -> String {
    let word = |key: &str| request[key].as_str().unwrap_or_default().to_owned();
    match request["parts"].as_array() {
        Some(parts) => format!("multi [{}]", parts.iter().map(summary).collect::<Vec<_>>().join("; ")),
        None => format!("{} {}", word("op"), visible(&word("path"))).trim_end().to_owned(),
    }
}
