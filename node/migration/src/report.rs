//! Defines what the operator can ask of a migrating member, and what the member answers.
//!
//! `corral migrate` sends a [`Request`] to the member's process, and reads its [`Report`]. To act
//! on all members, it runs as the *coordinator*, which starts an *agent* on each host: a
//! short-lived `corral migrate` that passes one command on. The hosts may have different builds, so
//! the serialized names in this file must not change.
//!
//! A switch from ZooKeeper to Corral takes a member through these phases:
//!
//! 1. It starts without data, and copies ZooKeeper's tree: `Searching`, `Copying`, `Following`.
//! 2. [`Request::Switch`] *arms* it, so that it will take over when ZooKeeper stops: `Ready`.
//! 3. ZooKeeper's followers are stopped, and the leader's last commit arrives: `Drained`.
//! 4. ZooKeeper's leader is stopped. The member completes its [*proof*](crate::follow::proof), the
//!    evidence that ZooKeeper has committed nothing that the copy lacks: `Deciding`.
//! 5. It *takes over*, which makes the copy its data: `Starting`, `Serving`.
//!
//! A rollback to ZooKeeper continues from there:
//!
//! 1. After [`Request::Retire`], the member stops serving, and writes its state as a ZooKeeper
//!    snapshot, its *export*: `Exporting`, `Retired`.
//! 2. After [`Request::Release`], it refuses to cancel the rollback. Once a majority has promised
//!    that, the coordinator installs an export on ZooKeeper's servers.
//! 3. After [`Request::Discard`], it has no data, and is back at the start of a switch.
use std::collections::BTreeSet;
use std::fmt;

use node_config::{Config, version};
use proto::{ClusterId, MemberId, Zxid};
use serde::{Deserialize, Serialize};

use super::record::{Export, MigrationRecord, Origin};
use super::review::feature_level;
use super::review::finding::Finding;

/// A request to the process of a member. Each may be repeated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Review the tree and the settings, and report the findings.
    Check {
        /// Whether to accept a tree that differs from the leader's digest.
        ignores_digest: bool,
    },
    /// Do the same review, and arm the member: it will take over when ZooKeeper stops.
    Switch {
        /// Whether to switch even if the tree differs from the leader's digest.
        ignores_digest: bool,
    },
    /// Undo `Switch`. A retired member serves again instead, unless it has received `Release`.
    Cancel,
    /// Join the takeover of another member.
    Join,
    /// Begin a rollback: stop serving, and export the state.
    Retire,
    /// After `Retire`: promise not to serve again on `Cancel`, so that ZooKeeper can safely be
    /// given the data.
    Release,
    /// Serve again despite `Release`. The coordinator sends this only if a majority has not made
    /// that promise, because ZooKeeper then cannot have received an export.
    Resume,
    /// Give up the data, by moving log and state aside. Names the export that ZooKeeper has
    /// received, or `None` if the data comes from an abandoned switch.
    Discard(Option<Export>),
}

/// The phase that a member's process is in.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Phase {
    /// There is no process.
    #[default]
    Stopped,
    /// It has no data and does not follow ZooKeeper, so it can only join a takeover.
    Waiting,
    /// It looks for ZooKeeper's leader.
    Searching,
    /// It copies ZooKeeper's tree.
    Copying,
    /// It has a copy, and applies new transactions.
    Following,
    /// It follows and is armed: it will take over when ZooKeeper stops.
    Ready,
    /// ZooKeeper has lost its majority, and the member has the last commit.
    Drained,
    /// ZooKeeper's leader has closed the connection, and the proof needs more observations.
    Deciding,
    /// It has data, and does not serve yet.
    Starting,
    /// It serves clients.
    Serving,
    /// It has stopped serving, and writes its export.
    Exporting,
    /// It has finished its export, and waits for the rollback to be completed or cancelled.
    Retired,
}

/// The state of a migrating member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    pub(super) member: MemberId,
    /// The voters in the member's configuration.
    pub(super) voters: BTreeSet<MemberId>,
    /// Its version and the feature level with which it would begin.
    pub(super) build: String,
    pub(super) phase: Phase,
    /// The facts of this phase, in words.
    pub(super) details: String,
    /// The last zxid of the member's copy.
    pub(super) zxid: Option<u64>,
    /// ZooKeeper's leader, while the member follows it or is armed.
    pub(super) leader: Option<MemberId>,
    /// The address of an old server that accepts writes. The member checks this only while it is
    /// not following.
    pub(super) zookeeper_serves_at: Option<String>,
    /// The epoch of that server. Only a retired member reports it.
    pub(super) zookeeper_epoch: Option<u64>,
    /// ZooKeeper's voters that do not serve. The member's process does not know them: the agent
    /// adds them to the report of a following member.
    pub(super) old_voters_down: BTreeSet<MemberId>,
    /// The upper 32 bits of the member's zxids, while it serves.
    pub(super) epoch: Option<u64>,
    /// Whether its state has TTL znodes, while its server runs.
    pub(super) has_ttl_znodes: bool,
    /// Why the last attempt to switch has failed, or the error with which the process has exited.
    /// Arming the member again clears it.
    pub(super) refusal: Option<String>,
    /// The results of the last `Check` or `Switch`.
    pub(super) findings: Vec<Finding>,
    /// Exists in the phase `Retired`, unless the export has failed.
    pub(super) export: Option<Export>,
    /// Whether the member has log or state from this migration.
    pub(super) has_data: bool,
    /// Whether it is an ordinary member: one that has log or state but is in no migration, for
    /// example after `--finish`. In that case nothing else is known about it.
    pub(super) is_ordinary: bool,
    /// What the member has stored about its migration, including its promises.
    pub(super) record: MigrationRecord,
}

impl Report {
    pub(super) fn new(config: &Config, phase: Phase) -> Self {
        Self {
            member: config.member,
            voters: config.consensus.voters().into_iter().collect(),
            build: format!("Corral {}, feature level {}", version::corral(), feature_level(config).number()),
            phase,
            ..Self::default()
        }
    }

    /// A problem that needs the operator's attention even though the member may be serving.
    pub fn alarm(&self) -> Option<String> {
        let address = self.zookeeper_serves_at.as_ref().filter(|_| self.has_data)?;
        Some(format!("ZooKeeper serves again at {address}, beside the data of this member"))
    }

    /// Whether the member neither runs nor has data.
    pub fn is_absent(&self) -> bool {
        self.phase == Phase::Stopped && !self.has_data
    }

    pub(super) fn runs(&self) -> bool {
        self.phase != Phase::Stopped
    }

    /// Whether the member is connected to ZooKeeper's leader, and has not seen it lose its
    /// majority.
    pub(super) fn follows(&self) -> bool {
        matches!(self.phase, Phase::Copying | Phase::Following | Phase::Ready)
    }

    /// The ensemble of the member's data; `None` after an import.
    pub(super) fn cluster(&self) -> Option<ClusterId> {
        ClusterId::new(self.record.origin.as_ref()?.cluster)
    }

    /// The first line of the report: one word for the phase, and its details.
    pub(super) fn summary(&self) -> String {
        let (word, state) = match self.phase {
            _ if self.is_ordinary => return "ordinary    it has data, and no migration".to_owned(),
            Phase::Stopped => ("stopped", "it does not run"),
            Phase::Waiting => ("waiting", ""),
            Phase::Searching => ("searching", ""),
            Phase::Copying => ("copying", ""),
            Phase::Following => ("following", ""),
            Phase::Ready => ("ready", ""),
            Phase::Drained | Phase::Deciding => ("deciding", ""),
            Phase::Starting => ("", "it does not serve yet"),
            Phase::Serving => ("", "it serves"),
            Phase::Exporting | Phase::Retired => ("retired", ""),
        };

        // A member that has its data and is not retired is described by the origin of that data.
        if !self.has_data || self.record.is_retired {
            return format!("{word:<12}{}", self.details).trim_end().to_owned();
        }
        match &self.record.origin {
            Some(Origin { zxid: Some(zxid), at, .. }) => {
                format!("taken over  zxid {} at {at}, {state}", Zxid::new(*zxid))
            }
            Some(Origin { at, .. }) => format!("joined      at {at}, {state}"),
            None => format!("taken over  earlier or by an import, {state}"),
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.summary())?;
        if self.phase == Phase::Ready {
            let mut warnings = self.findings.iter().filter(|finding| finding.is_warning());
            warnings.try_for_each(|finding| write!(f, "\nwarning     {}", finding.text))?;
        }
        self.refusal.iter().try_for_each(|reason| write!(f, "\nno switch   {reason}"))
    }
}
