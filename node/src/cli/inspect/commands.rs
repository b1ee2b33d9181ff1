//! Describes the commands of a log, as JSON and as lines of text.
use base64::prelude::{BASE64_STANDARD, Engine as _};
use machine::{Action, WatchChange, WatchKind};
use node_remote::text::visible;
use proto::Acl;
use proto::request::{Create, KeeperWrite, Reconfig, Write};
use serde_json::{Value, json};
use storage::offline::EntryContent;

use crate::cli::znode::masked;

/// One object for each command of an entry, with its kind in `act`. Passwords are left out.
pub(super) fn entry_json(content: &EntryContent) -> Vec<Value> {
    match content {
        EntryContent::Blank => vec![json!({ "act": "first-of-term" })],
        EntryContent::Members(members) => vec![json!({ "act": "members", "members": members })],
        EntryContent::Commands(commands) => {
            commands.iter().map(|command| command_json(&command.action)).collect()
        }
    }
}

/// One line for each command of an entry, without data.
pub(super) fn entry_lines(content: &EntryContent) -> Vec<String> {
    match content {
        EntryContent::Blank => vec!["first entry of the term".to_owned()],
        EntryContent::Members(members) => vec![format!("members: {members}")],
        EntryContent::Commands(commands) => {
            commands.iter().map(|command| visible(&command_line(&command.action))).collect()
        }
    }
}

fn command_json(action: &Action) -> Value {
    match action {
        Action::Open { connection, timeout_ms, address, .. } => json!({
            "act": "open",
            "connection": connection.to_string(),
            "timeout_ms": timeout_ms,
            "address": &**address,
        }),
        Action::Attach { session, connection, timeout_ms, seen, address, .. } => json!({
            "act": "attach",
            "session": session.to_string(),
            "connection": connection.to_string(),
            "timeout_ms": timeout_ms,
            "address": &**address,
            "last_zxid": seen.to_string(),
        }),
        Action::Write { session, attachment, seq, .. } => json!({
            "act": "write",
            "session": session.to_string(),
            "attachment": attachment.get(),
            "number": seq.get(),
            "request": request_json(action),
        }),
        Action::UpdateWatches { session, changes, .. } => {
            let change = |WatchChange { path, kind, is_set, .. }: &WatchChange| json!({ "path": path.to_string(), "kind": kind_name(*kind), "is_set": is_set });
            let watches = Vec::from_iter(changes.iter().map(change));
            json!({ "act": "update-watches", "session": session.to_string(), "watches": watches })
        }
        Action::ConfirmEvents { received, sent, .. } => {
            let sessions =
                received.iter().map(|(session, _)| session).chain(sent.iter().map(|(session, _)| session));
            let sessions = Vec::from_iter(sessions.map(ToString::to_string));
            json!({ "act": "confirm-events", "sessions": sessions })
        }
        Action::SetMemberList { lines } => {
            json!({ "act": "describe", "members": Vec::from_iter(lines.iter().map(|line| &**line)) })
        }
        Action::SetClusterId { cluster } => {
            json!({ "act": "set-cluster-id", "ensemble": cluster.to_string() })
        }
        Action::FinishReconfig { session, error, .. } => json!({
            "act": "finish-reconfig",
            "session": session.to_string(),
            "refusal": error.map(|code| code as i32),
        }),
        Action::ExpireSession { session, attachment } => {
            json!({ "act": "expire", "session": session.to_string(), "attachment": attachment.get() })
        }
        Action::ExpireZnode { .. } => json!({ "act": "reap", "request": request_json(action) }),
        Action::RaiseFeatureLevel { to } => json!({ "act": "raise-feature-level", "level": to.number() }),
    }
}

fn command_line(action: &Action) -> String {
    match action {
        Action::Open { connection, timeout_ms, address, .. } => {
            format!(
                "open a session with a timeout of {timeout_ms} ms for {address} on connection {connection}"
            )
        }
        Action::Attach { session, connection, seen, .. } => {
            format!("attach session {session} to connection {connection}; last zxid of the client: {seen}")
        }
        Action::Write { session, attachment, seq, .. } => {
            let request = summary(&request_json(action).unwrap_or_default());
            format!("session {session}, write {attachment}.{seq}: {request}")
        }
        Action::UpdateWatches { session, changes, .. } => {
            format!("session {session}, {} watches added or removed", changes.len())
        }
        Action::SetMemberList { lines } => format!("publish the members: {}", lines.join(" ")),
        Action::SetClusterId { cluster } => format!("set the cluster id {cluster}"),
        Action::FinishReconfig { .. } => "finish a reconfiguration".to_owned(),
        Action::ExpireSession { session, attachment } => {
            format!("expire session {session} if its attachment is still {attachment}")
        }
        Action::ExpireZnode { path, .. } => format!("delete {path} if it has expired"),
        Action::ConfirmEvents { received, sent, .. } => {
            format!("confirm the events of {} sessions", received.len() + sent.len())
        }
        Action::RaiseFeatureLevel { to } => format!("raise the feature level to {to}"),
    }
}

/// The name of a kind of watch, in lower case.
pub(super) fn kind_name(kind: WatchKind) -> String {
    format!("{kind:?}").to_lowercase()
}

/// The request of a write, or the removal of an expired znode.
pub(super) fn request_json(action: &Action) -> Option<Value> {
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
        Write::Create(Create { path, data, acl, flags, ttl, container, .. })
        | Write::Keeper(KeeperWrite::CreateIfNotExists(Create {
            path,
            data,
            acl,
            flags,
            ttl,
            container,
            ..
        })) => json!({
            "op": if matches!(write, Write::Create(_)) { "create" } else { "create-if-not-exists" },
            "path": path.to_string(),
            "data": text(data.as_deref()),
            "data_base64": binary(data.as_deref()),
            "acl": entries(acl.as_deref()),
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
            "data_base64": binary(data.as_deref()),
            "version": version.get(),
        }),
        Write::SetAcl { path, acl, version } => json!({
            "op": "set-acl",
            "path": path.to_string(),
            "acl": entries(acl.as_deref()),
            "version": version.get(),
        }),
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
        Write::Reconfig(reconfig) => {
            let Reconfig { joining, leaving, members, version } = reconfig;
            json!({
                "op": "reconfig",
                "joining": joining.as_deref(),
                "leaving": leaving.as_deref(),
                "members": members.as_deref(),
                "version": version,
            })
        }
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

/// The exact bytes of data that is not UTF-8.
fn binary(data: Option<&[u8]>) -> Option<String> {
    data.filter(|data| str::from_utf8(data).is_err()).map(|data| BASE64_STANDARD.encode(data))
}

/// The entries of an ACL, without the hashes of passwords.
fn entries(acl: Option<&[Acl]>) -> Vec<String> {
    acl.into_iter().flatten().map(|entry| masked(entry).to_string()).collect()
}

/// A request on one line, without data.
pub(super) fn summary(request: &Value) -> String {
    let word = |key: &str| request[key].as_str().unwrap_or_default().to_owned();
    match request["parts"].as_array() {
        Some(parts) => format!("multi [{}]", parts.iter().map(summary).collect::<Vec<_>>().join("; ")),
        None => format!("{} {}", word("op"), visible(&word("path"))).trim_end().to_owned(),
    }
}
