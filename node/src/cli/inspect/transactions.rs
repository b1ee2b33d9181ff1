//! Prints the transactions in a log, with their outcomes.
//!
//! The log does not store outcomes, so they are recomputed by replaying it.
//!
//! In the output, `act` is the kind of a transaction and `refusal` its error code. `reap` is the
//! deletion of an expired znode, and `describe` an update of the member list.
use std::path::Path;

use machine::{Action, Applied, Outcome};
use proto::{Code, SessionId};
use runtime::Fault;
use serde_json::json;
use storage::offline::{LogPosition, purged_position, read_commands, replay_log};

use super::commands::{request_json, summary};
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
