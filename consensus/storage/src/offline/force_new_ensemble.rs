//! Creates a new ensemble from one surviving member (`corral recover --force-new-ensemble`).
//!
//! This is for an ensemble that has lost its majority for good. The *survivor's* state is loaded,
//! and the rest of its log is applied. The result is written back with a new cluster id, and with
//! the survivor as the only member. Restoring a backup and renumbering a server reuse these steps.
//!
//! All sessions end. Their clients may have seen writes that the survivor lacks, so two of them
//! could otherwise hold the same lock.

use std::collections::BTreeMap;
use std::path::PathBuf;

use machine::Machine;
use openraft::{BasicNode, EntryPayload};
use proto::{ClusterId, MemberId, Zxid};
use runtime::{Config, Fault};

use super::data_dirs::DataDirs;
use super::inspect::LogPosition;
use super::staging_lock::StagingLock;
use crate::entry;
use crate::log::{self, InitialLog, Log, LogSummary, OfflineLog};
use crate::raft::invariants::lowest_term;
use crate::raft::types::{Batch, LogId, Membership, StoredMembership, Vote};
use crate::state::{self, AppliedPosition};

/// The data of the surviving member.
#[derive(Clone, Debug)]
pub struct Survivor {
    /// Id of the member.
    pub member: MemberId,
    /// Cluster id of its old ensemble.
    pub cluster: Option<ClusterId>,
    /// The voters of that ensemble.
    pub voters: Vec<MemberId>,
    /// The last entry of its log.
    pub last: LogPosition,
    /// The last known commit index. Later entries are kept too, although clients may not have
    /// received an answer for them.
    pub committed: Option<LogPosition>,
    /// The last zxid after all entries of the log.
    pub zxid: Zxid,
    /// Number of znodes.
    pub znodes: usize,
    /// Number of sessions, all of which will end.
    pub sessions: usize,
}

/// The new ensemble.
#[derive(Clone, Debug)]
pub struct NewEnsemble {
    /// The data that it was created from.
    pub survivor: Survivor,
    /// The new cluster id.
    pub cluster: ClusterId,
    /// The new paths of the old directories.
    pub old_dirs: Vec<PathBuf>,
}

/// The surviving member with its state in memory.
pub(super) struct LoadedSurvivor {
    pub(super) survivor: Survivor,
    pub(super) machine: Machine,
    /// The last entry of its log, or of its state if that is later.
    pub(super) last: LogId,
    /// The highest term in its vote or in `last`.
    pub(super) term: u64,
}

/// Reads the data of the member. Changes nothing.
///
/// # Errors
/// A [`Fault`] if the member is running, or its data is damaged.
pub fn inspect_survivor(config: &Config) -> Result<Survivor, Fault> {
    let dirs = DataDirs::of(config);
    let _locks = dirs.lock()?;
    load(&dirs).map(|loaded| loaded.survivor)
}

/// The state of the member after all entries of its log, committed or not, and the last entry's
/// position.
///
/// # Errors
/// The same as those of [`inspect_survivor`].
pub fn last_state(config: &Config) -> Result<(Machine, LogPosition), Fault> {
    let dirs = DataDirs::of(config);
    let _locks = dirs.lock()?;
    load(&dirs).map(|loaded| (loaded.machine, loaded.survivor.last))
}

/// Creates an ensemble of this member alone, with the id `cluster`. It keeps all entries of the
/// log, committed or not, and ends all sessions. The old directories are renamed, not deleted.
///
/// # Errors
/// The same as those of [`inspect_survivor`].
pub fn force_new_ensemble(config: &Config, cluster: ClusterId) -> Result<NewEnsemble, Fault> {
    let dirs = DataDirs::of(config);
    let _locks = dirs.lock()?;
    let LoadedSurvivor { survivor, mut machine, last, term } = load(&dirs)?;

    machine.start_new_cluster(cluster);

    let membership = single_member(config)?;
    let staging_lock = dirs.begin_replacement()?;
    let old_dirs = replace_data(&dirs, staging_lock, membership, &machine, (last, term), cluster)?;
    Ok(NewEnsemble { survivor, cluster, old_dirs })
}

/// A membership with this member only.
pub(super) fn single_member(config: &Config) -> Result<Membership, Fault> {
    let member = config.member;
    let address = config.servers.listed_address(member).unwrap_or_default();
    let nodes = BTreeMap::from([(member, BasicNode::new(address))]);
    Membership::new(vec![[member].into()], nodes)
        .map_err(|error| Fault::Other(format!("create the membership: {error}")))
}

/// Replaces the data of a member with this state and membership. Reads the new state back
/// before it replaces the old one. The log continues after `last`, in a later term than `term`.
pub(super) fn replace_data(
    dirs: &DataDirs,
    _staging_lock: StagingLock,
    membership: Membership,
    machine: &Machine,
    (last, term): (LogId, u64),
    cluster: ClusterId,
) -> Result<Vec<PathBuf>, Fault> {
    let progress = AppliedPosition::of_new_ensemble(last, membership);
    let new_state = dirs.new_state();

    state::create(&new_state, machine, &progress)?;
    let written = state::read(&new_state)?.map(|(written, _)| written.digest());
    if written != Some(machine.digest()) {
        return Err(Fault::Damaged(format!(
            "the new state in {} differs from what was written; nothing was replaced",
            new_state.display()
        )));
    }

    let new_log = DataDirs::new_sibling(&dirs.log)?;
    let vote = Some(Vote::new(term, dirs.member));
    let initial_log = InitialLog { member: dirs.member, cluster: Some(cluster), after: Some((last, vote)) };
    log::create(&new_log, &initial_log)?;
    dirs.install(&new_state, &new_log)
}

/// Loads the state and applies the rest of the log, if there is one.
pub(super) fn load(dirs: &DataDirs) -> Result<LoadedSurvivor, Fault> {
    let (mut machine, mut progress) = state::read(&dirs.state)?.unwrap_or_default();
    let log = Log::exists_in(&dirs.log).then(|| OfflineLog::open(&dirs.log)).transpose()?;
    let (summary, cluster) = match &log {
        Some(log) => (apply_log(dirs, log, &mut machine, &mut progress)?, log.cluster()?),
        None => (LogSummary::default(), None),
    };

    let last = summary.last.max(progress.applied);
    let Some(last) = last else {
        return Err(Fault::Other(format!("member {} has no data of an ensemble", dirs.member)));
    };

    let stats = machine.stats();
    let survivor = Survivor {
        member: dirs.member,
        cluster: cluster.or(machine.cluster()),
        voters: progress.membership.membership().voter_ids().collect(),
        last: LogPosition::of(last),
        committed: summary.committed.max(progress.applied).map(LogPosition::of),
        zxid: machine.last_zxid(),
        znodes: stats.znodes,
        sessions: stats.sessions,
    };
    Ok(LoadedSurvivor { survivor, machine, last, term: lowest_term(summary.vote, Some(last)) })
}

/// Applies the entries that follow the state, committed or not. Only the membership in `progress`
/// changes.
fn apply_log(
    dirs: &DataDirs,
    log: &OfflineLog,
    machine: &mut Machine,
    progress: &mut AppliedPosition,
) -> Result<LogSummary, Fault> {
    match log.member()? {
        Some(found) if found == dirs.member => {}
        found => {
            let owner = found.map_or_else(|| "no member".to_owned(), |found| format!("member {found}"));
            return Err(Fault::Other(format!("the log in {} belongs to {owner}", dirs.log.display())));
        }
    }

    let summary = log.verify()?;
    if progress.applied < summary.purged {
        return Err(Fault::Damaged(
            "entries between the state and the log are missing: this member alone cannot start an ensemble"
                .to_owned(),
        ));
    }

    // The entries are applied only if the log continues the state.
    let continues_state = match progress.applied {
        // After a power loss the state can contain entries that replaced the end of the log. After
        // an earlier, unfinished run of this command, the log is still that of the old ensemble.
        Some(applied) => match log.log_id_at(applied.index())? {
            Some(log_id) => log_id == applied,
            None => summary.purged == Some(applied),
        },
        None => true,
    };

    for log_entry in log.entries_after(progress.applied).take_while(|_| continues_state) {
        let log_entry = log_entry?;
        match &log_entry.payload {
            EntryPayload::Blank => {}
            EntryPayload::Normal(Batch(batch)) => {
                for command in entry::decode(batch)? {
                    machine.apply(&command);
                }
            }
            EntryPayload::Membership(membership) => {
                progress.membership = StoredMembership::new(Some(log_entry.log_id), membership.clone());
            }
        }
    }

    Ok(summary)
}
