//! Compares the data of stopped members at the same position of the log.
//!
//! Members stop at different positions, so their states cannot be compared as they are. The *common
//! position* is the last entry that any of them knows to be committed. Each state is loaded into
//! memory, and advanced to there from a log. If two digests then differ, the states are searched
//! for the first record that differs.

use std::path::PathBuf;

use machine::Machine;
use openraft::EntryPayload;
use proto::{MemberId, Zxid};
use runtime::Fault;

use super::data_dirs::{DataDirLocks, DataDirs};
use super::difference::{self, Difference};
use super::inspect::LogPosition;
use crate::log::{LogSummary, OfflineLog};
use crate::raft::types::{Batch, LogId};
use crate::{entry, state};

/// The data directories of a member, and its name in messages.
#[derive(Clone, Debug)]
pub struct MemberData {
    /// The name that the operator gave.
    pub name: String,
    /// Directory of the log.
    pub log: PathBuf,
    /// Directory of the state.
    pub state: PathBuf,
}

/// The data of one member.
#[derive(Clone, Debug)]
pub struct ComparedMember {
    /// The name that the operator gave.
    pub name: String,
    /// Id of the member, if there is a log that names it.
    pub member: Option<MemberId>,
    /// The last entry in its state.
    pub applied: Option<LogPosition>,
    /// The last zxid of the state.
    pub zxid: Zxid,
    /// The digest of the state.
    pub digest: u64,
    /// The state at the common position, or the reason why it cannot be computed.
    pub at_position: Result<StateAtPosition, String>,
}

/// The state of a member at the common position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateAtPosition {
    /// Number of log entries that were applied to get there.
    pub entries: u64,
    /// Whether the entries came from another member's log, because its own lacks some of them.
    pub by_another_log: bool,
    /// The last zxid at that position.
    pub zxid: Zxid,
    /// The digest at that position.
    pub digest: u64,
}

/// The result of a comparison.
#[derive(Clone, Debug)]
pub struct Comparison {
    /// The common position: the last entry that a member knows to be committed; `None` if there
    /// is none.
    pub position: Option<LogPosition>,
    /// The members, in the order of the arguments.
    pub members: Vec<ComparedMember>,
    /// The first two members that differ, as positions in `members`, and their first difference.
    pub difference: Option<(usize, usize, Difference)>,
}

struct OpenedMember<'a> {
    data: &'a MemberData,
    log: Option<(OfflineLog, LogSummary)>,
    applied: Option<LogId>,
    /// Keeps the member from starting during the comparison.
    _locks: DataDirLocks,
}

/// Advances the state of each member to the same position and compares it with the first member's.
/// Uses the member's own log if possible, and otherwise that of another. Changes nothing. Holds two
/// states in memory.
///
/// # Errors
/// A [`Fault`] if a member is running, its data cannot be read, or the members belong to different
/// ensembles.
pub fn compare(all: &[MemberData]) -> Result<Comparison, Fault> {
    let opened: Vec<OpenedMember<'_>> = all.iter().map(open).collect::<Result<_, _>>()?;
    check_same_ensemble(&opened)?;

    let committed = |opened: &OpenedMember<'_>| opened.log.as_ref().and_then(|(_, log)| log.committed);
    let target = opened.iter().map(|opened| opened.applied.max(committed(opened))).max().flatten();

    // The reference is the first member that reaches the target: its number, state and digest.
    let mut reference: Option<(usize, Machine, u64)> = None;
    let mut members = Vec::new();
    let mut difference = None;
    for (number, member) in opened.iter().enumerate() {
        let (mut machine, _) = state::read(&member.data.state)?.unwrap_or_default();
        let mut compared = ComparedMember {
            name: member.data.name.clone(),
            member: match &member.log {
                Some((log, _)) => log.member()?,
                None => None,
            },
            applied: member.applied.map(LogPosition::of),
            zxid: machine.last_zxid(),
            digest: machine.digest(),
            at_position: Err("not compared yet".to_owned()),
        };

        compared.at_position = match advance(&mut machine, member, &opened, target)? {
            Err(reason) => Err(reason),
            Ok((entries, by_another_log)) => {
                let digest = if entries == 0 { compared.digest } else { machine.digest() };
                Ok(StateAtPosition { entries, by_another_log, zxid: machine.last_zxid(), digest })
            }
        };

        if let Ok(StateAtPosition { digest, .. }) = compared.at_position {
            match &reference {
                None => reference = Some((number, machine, digest)),
                Some((first, reference_state, expected)) if *expected != digest && difference.is_none() => {
                    // Different digests imply a different record.
                    difference = difference::first_difference(reference_state, &machine)
                        .map(|found| (*first, number, found));
                }
                Some(_) => {}
            }
        }

        members.push(compared);
    }

    Ok(Comparison { position: target.map(LogPosition::of), members, difference })
}

fn open(data: &MemberData) -> Result<OpenedMember<'_>, Fault> {
    let log = if data.log.is_dir() {
        let log = OfflineLog::open(&data.log)?;
        let summary = log.verify()?;
        Some((log, summary))
    } else {
        None
    };

    let member = match &log {
        Some((log, _)) => log.member()?,
        None => None,
    };

    let dirs = DataDirs {
        member: member.unwrap_or(MemberId::new(0)),
        log: data.log.clone(),
        state: data.state.clone(),
    };

    let locks = dirs.lock()?;
    let applied = state::progress(&data.state)?.and_then(|progress| progress.applied);
    Ok(OpenedMember { data, log, applied, _locks: locks })
}

fn check_same_ensemble(opened: &[OpenedMember<'_>]) -> Result<(), Fault> {
    let mut known = None;
    for member in opened {
        let Some((log, _)) = &member.log else { continue };
        let Some(cluster) = log.cluster()? else { continue };
        match known {
            None => known = Some((cluster, &member.data.name)),
            Some((other, other_name)) if other != cluster => {
                return Err(Fault::Other(format!(
                    "{other_name} belongs to ensemble {other}, but {} to ensemble {cluster}",
                    member.data.name
                )));
            }
            Some(_) => {}
        }
    }

    Ok(())
}

/// Applies the entries that `member` lacks up to `target`, from its own log or else from another.
///
/// The inner result is the number of entries and whether they came from another member's log, or
/// the reason why no log has them.
fn advance(
    machine: &mut Machine,
    member: &OpenedMember<'_>,
    all: &[OpenedMember<'_>],
    target: Option<LogId>,
) -> Result<Result<(u64, bool), String>, Fault> {
    let Some(target) = target else { return Ok(Ok((0, false))) };
    if member.applied == Some(target) {
        return Ok(Ok((0, false)));
    }

    let own = member.log.iter().map(|log| (log, false));
    let others = all.iter().filter(|other| !std::ptr::eq(*other, member));
    let others = others.filter_map(|other| other.log.as_ref()).map(|log| (log, true));
    for ((log, summary), by_another) in own.chain(others) {
        // Logs with an entry of the same index and term are equal up to it.
        if summary.purged <= member.applied && log.log_id_at(target.index())? == Some(target) {
            return Ok(Ok((apply_entries(machine, log, member.applied, target)?, by_another)));
        }
    }

    Ok(Err(format!(
        "its state ends with {}, and no log has all entries from there to {}",
        member.applied.map_or_else(|| "no entry".to_owned(), |applied| LogPosition::of(applied).to_string()),
        LogPosition::of(target)
    )))
}

fn apply_entries(
    machine: &mut Machine,
    log: &OfflineLog,
    after: Option<LogId>,
    target: LogId,
) -> Result<u64, Fault> {
    let mut entries = 0;
    for log_entry in log.entries_after(after) {
        let log_entry = log_entry?;
        if log_entry.log_id.index() > target.index() {
            break;
        }
        if let EntryPayload::Normal(Batch(batch)) = &log_entry.payload {
            for command in entry::decode(batch)? {
                machine.apply(&command);
            }
        }
        entries += 1;
    }

    Ok(entries)
}
