//! Describes the contents of a log and of a state.

use std::fmt;
use std::path::Path;

use machine::{Command, Machine, StateStats};
use openraft::EntryPayload;
use openraft::entry::RaftEntry;
use proto::{ClusterId, MemberId, Zxid};
use runtime::Fault;

use crate::log::OfflineLog;
use crate::raft::types::{Batch, Entry, LogId, Membership, StoredMembership};
use crate::{entry, state};

/// A position in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogPosition {
    /// Term of the leader that created the entry.
    pub term: u64,
    /// Index of the entry.
    pub index: u64,
}

impl fmt::Display for LogPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "entry {} of term {}", self.index, self.term)
    }
}

impl LogPosition {
    pub(super) fn of(log_id: LogId) -> Self {
        Self { term: **log_id.committed_leader_id(), index: log_id.index() }
    }
}

/// The metadata of a log.
#[derive(Clone, Debug)]
pub struct LogDescription {
    /// Id of the member that owns the log.
    pub member: Option<MemberId>,
    /// Cluster id.
    pub cluster: Option<ClusterId>,
    /// The last purged entry.
    pub purged: Option<LogPosition>,
    /// The last entry.
    pub last: Option<LogPosition>,
    /// The last known commit index.
    pub committed: Option<LogPosition>,
    /// The candidate that got the vote of the member, the term, and whether that candidate became
    /// leader.
    pub vote: Option<(MemberId, u64, bool)>,
    /// Voter recovery has not finished: the member catches up with a leader before it votes.
    pub is_recovering: bool,
}

/// An entry of the log.
#[derive(Clone, Debug)]
pub struct EntryDescription {
    /// Position of the entry.
    pub position: LogPosition,
    /// What the entry contains.
    pub content: EntryContent,
}

/// The content of a log entry.
#[derive(Clone, Debug)]
pub enum EntryContent {
    /// Nothing: the first entry of a term.
    Blank,
    /// The voters and observers with their addresses, as text.
    Members(String),
    /// Commands for the state machine.
    Commands(Vec<Command>),
}

/// The contents of a state.
#[derive(Debug)]
pub struct StateDescription {
    /// Cluster id.
    pub cluster: Option<ClusterId>,
    /// The last applied entry.
    pub applied: Option<LogPosition>,
    /// The last zxid.
    pub zxid: Zxid,
    /// The digest of the state, equal on members at the same position.
    pub digest: u64,
    /// The voters and observers with their addresses.
    pub members: String,
    /// Numbers of znodes, sessions and watches.
    pub stats: StateStats,
    /// The state itself.
    pub machine: Machine,
}

/// Reads a log and passes each entry to `each`.
///
/// # Errors
/// A [`Fault`] at the first damage.
pub fn inspect_log(dir: &Path, mut each: impl FnMut(EntryDescription)) -> Result<LogDescription, Fault> {
    let log = OfflineLog::open(dir)?;
    let summary = log.verify()?;
    for entry in log.entries_after(summary.purged) {
        each(describe_entry(&entry?)?);
    }

    Ok(LogDescription {
        member: log.member()?,
        cluster: log.cluster()?,
        purged: summary.purged.map(LogPosition::of),
        last: summary.last.map(LogPosition::of),
        committed: summary.committed.map(LogPosition::of),
        vote: summary.vote.map(|vote| (vote.leader_id.voted_for, vote.leader_id.term, vote.committed)),
        is_recovering: summary.is_recovering,
    })
}

/// Reads a state.
///
/// # Errors
/// A [`Fault`] if there is none, or if it is damaged.
pub fn inspect_state(root: &Path) -> Result<StateDescription, Fault> {
    let (machine, progress) =
        state::read(root)?.ok_or_else(|| Fault::Other(format!("there is no state in {}", root.display())))?;

    Ok(StateDescription {
        cluster: machine.cluster(),
        applied: progress.applied.map(LogPosition::of),
        zxid: machine.last_zxid(),
        digest: machine.digest(),
        members: members(&progress.membership),
        stats: machine.stats(),
        machine,
    })
}

fn describe_entry(entry: &Entry) -> Result<EntryDescription, Fault> {
    let content = match &entry.payload {
        EntryPayload::Blank => EntryContent::Blank,
        EntryPayload::Membership(membership) => EntryContent::Members(describe_membership(membership)),
        EntryPayload::Normal(Batch(batch)) => EntryContent::Commands(entry::decode(batch)?),
    };
    Ok(EntryDescription { position: LogPosition::of(entry.log_id()), content })
}

fn members(stored: &StoredMembership) -> String {
    describe_membership(stored.membership())
}

fn describe_membership(membership: &Membership) -> String {
    let is_voter = |id: MemberId| membership.voter_ids().any(|voter| voter == id);
    let each = membership.nodes().map(|(id, node)| {
        let role = if is_voter(*id) { "voter" } else { "observer" };
        if node.addr.is_empty() { format!("{id} {role}") } else { format!("{id} {role} at {}", node.addr) }
    });
    each.collect::<Vec<_>>().join(", ")
}
