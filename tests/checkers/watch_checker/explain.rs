//! Describes what led to a violation, to help with debugging it.
//!
//! The text shows the session's observations around the violation, the changes of the znode, and
//! the faults at that time. The first character of a line gives its kind:
//!
//! ```text
//! >   the observation at which the violation was found; its neighbours have no mark
//! .   a more distant observation of the same znode, or a later connect or disconnect
//! =   a change of the znode
//! !   a fault
//! ```

use std::fmt::Write as _;

use super::check::Violation;
use super::history::{History, Millis, Observation, SessionLog};
use super::paths::Paths;

/// Number of observations to print before and after the violation.
const OBSERVATIONS_BEFORE: usize = 24;
const OBSERVATIONS_AFTER: usize = 6;

/// Number of earlier observations of the same znode to print.
const ZNODE_OBSERVATIONS: usize = 12;

/// Describes what led to a violation, one line for each observation. The text is empty if the
/// violation has no position in a log.
pub fn explain(paths: &Paths, history: &History, violation: &Violation) -> String {
    let mut text = String::new();
    let Some((session, position)) = violation.position else { return text };
    let log = &history.sessions[session];
    let from = position.saturating_sub(OBSERVATIONS_BEFORE);
    let until = (position + OBSERVATIONS_AFTER).min(log.observations.len());

    if let Some((zxid, path)) = violation.event {
        let earlier = log.observations[..from].iter().filter(|observation| is_about(observation, path));
        let earlier: Vec<String> = earlier.map(|observation| describe(paths, observation)).collect();
        for line in &earlier[earlier.len().saturating_sub(ZNODE_OBSERVATIONS)..] {
            let _written = writeln!(text, "    . {line}");
        }
        for change in history.changes.iter().filter(|change| change.path == path) {
            if (zxid.saturating_sub(200)..=zxid.saturating_add(50)).contains(&change.zxid) {
                let _written = writeln!(text, "    = {:#x} {:?}", change.zxid, change.kind);
            }
        }
    }

    for (number, observation) in log.observations[from..until].iter().enumerate() {
        let mark = if from + number == position { '>' } else { ' ' };
        let _written = writeln!(text, "    {mark} {}", describe(paths, observation));
    }

    // Later observations of the same znode, and later connections.
    let is_relevant = |observation: &&Observation| {
        let is_connection_change =
            matches!(observation, Observation::Connected { .. } | Observation::Disconnected { .. });
        is_connection_change || violation.event.is_some_and(|(_, path)| is_about(observation, path))
    };
    for observation in log.observations[until..].iter().filter(is_relevant).take(ZNODE_OBSERVATIONS) {
        let _written = writeln!(text, "    . {}", describe(paths, observation));
    }

    let began = time_at(log, from);
    let ended = time_at(log, until.saturating_sub(1));
    for fault in &history.faults {
        if fault.from <= ended.saturating_add(1_000) && fault.until.saturating_add(3_000) >= began {
            let _written = writeln!(text, "    ! {fault:?}");
        }
    }

    text
}

/// Time of the observation at `position`, or of the last one before it that has a time.
fn time_at(log: &SessionLog, position: usize) -> Millis {
    let at = |observation: &Observation| match *observation {
        Observation::Connected { at, .. }
        | Observation::EventReceived { at, .. }
        | Observation::ReplyReceived { at, .. }
        | Observation::Disconnected { at } => Some(at),
        _ => None,
    };
    log.observations.iter().take(position + 1).rev().find_map(at).unwrap_or_default()
}

fn is_about(observation: &Observation, wanted: super::paths::PathId) -> bool {
    match *observation {
        Observation::EventReceived { path, .. }
        | Observation::SettingWatch(_, path)
        | Observation::WatchSet { path, .. }
        | Observation::RemovingWatch(_, path)
        | Observation::WatchRemoved { path, .. } => path == wanted,
        _ => false,
    }
}

fn describe(paths: &Paths, observation: &Observation) -> String {
    match *observation {
        Observation::Connected { member, last_zxid, at } => {
            format!("{at} connected to member {member}, last zxid {last_zxid:#x}")
        }
        Observation::EventReceived { zxid, kind, path, at } => {
            format!("{at} received event {kind} {} of {zxid:#x}", paths.name(path))
        }
        Observation::InvalidEvent(ref text) => format!("invalid event: {text}"),
        Observation::ReplyReceived { zxid, op, at } => format!("{at} reply to opcode {op} at {zxid:#x}"),
        Observation::SettingWatch(watch, path) => format!("sets watch {watch:?} {}", paths.name(path)),
        Observation::WatchSet { watch, path, zxid, at } => {
            format!("{at} watch {watch:?} {} set at {zxid:#x}", paths.name(path))
        }
        Observation::RemovingWatch(watch, path) => format!("removes watch {watch:?} {}", paths.name(path)),
        Observation::WatchRemoved { watch, path, zxid, at } => {
            format!("{at} watch {watch:?} {} removed at {zxid:#x}", paths.name(path))
        }
        Observation::RequestFailed => "request failed".to_owned(),
        Observation::WriteAcknowledged => "write acknowledged".to_owned(),
        Observation::Disconnected { at } => format!("{at} disconnected"),
    }
}
