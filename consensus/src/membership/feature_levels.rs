//! Tracks which feature levels this member and its peers support.
//!
//! The *feature level* is a replicated number that selects the rules of apply, like etcd's cluster
//! version. Each peer request carries the sender's levels. So the leader knows when all members
//! support the next level, and a member refuses callers whose build is too old for the ensemble.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use machine::{Applied, Command, FeatureLevel, Machine, Outcome};
use parking_lot::Mutex;
use proto::MemberId;
use tokio::time::Instant;
use tracing::info;

use crate::config::FeatureLevelConfig;
use crate::replica::ApplyHook;

/// The levels of this member and those that its peers have reported. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct FeatureLevels(Arc<SharedLevels>);

#[derive(Debug)]
struct SharedLevels {
    config: FeatureLevelConfig,
    /// The level of this member's replicated state.
    applied: AtomicU32,
    peers: Mutex<BTreeMap<MemberId, PeerReport>>,
}

/// What a member reports about itself. Levels are plain numbers, because another build may support
/// newer ones than this build knows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ReportedLevels {
    /// The level of its replicated state.
    pub(crate) applied: u32,
    /// The newest level that its build supports.
    pub(crate) supported: u32,
    /// The newest level that its configuration allows the leader to choose.
    pub(crate) allowed: u32,
    /// The version of its build; empty if the build predates feature levels.
    pub(crate) release: String,
}

/// The last report of a peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PeerReport {
    pub(crate) levels: ReportedLevels,
    pub(crate) at: Instant,
}

impl FeatureLevels {
    /// Creates the state of a member that starts with this replicated state.
    pub(crate) fn new(config: FeatureLevelConfig, machine: &Machine) -> Self {
        let applied = AtomicU32::new(machine.feature_level().number());
        Self(Arc::new(SharedLevels { config, applied, peers: Mutex::default() }))
    }

    /// The level of this member's replicated state.
    pub(crate) fn applied(&self) -> u32 {
        self.0.applied.load(Ordering::Relaxed)
    }

    /// Whether builds that predate feature levels can no longer take part.
    pub(crate) fn excludes_first_preview(&self) -> bool {
        self.applied() > FeatureLevel::FIRST.number()
    }

    /// The newest level that this member supports.
    pub(crate) fn newest(&self) -> FeatureLevel {
        self.0.config.newest
    }

    /// This member's report to its peers.
    pub(crate) fn own(&self) -> ReportedLevels {
        ReportedLevels {
            applied: self.applied(),
            supported: self.newest().number(),
            allowed: self.0.config.allowed,
            release: self.0.config.release.to_owned(),
        }
    }

    /// Records the report in a peer's request. Returns why the two members cannot work
    /// together, if they cannot.
    pub(crate) fn record(&self, peer: MemberId, levels: ReportedLevels) -> Result<(), String> {
        let applied = self.applied();
        let newest = self.newest().number();
        let result = if levels.supported < applied {
            Err(format!(
                "this ensemble requires feature level {applied}, but member {peer} supports level {}: \
                 start a newer version there",
                levels.supported
            ))
        } else if levels.applied > newest {
            Err(format!(
                "the ensemble requires feature level {}, but this member supports level {newest}: start a \
                 newer version here",
                levels.applied
            ))
        } else {
            Ok(())
        };

        self.0.peers.lock().insert(peer, PeerReport { levels, at: Instant::now() });
        result
    }

    /// The newest level that this member and all peers that have contacted it support and allow.
    pub(crate) fn allowed_by_callers(&self) -> u32 {
        let allowed = |levels: &ReportedLevels| levels.supported.min(levels.allowed);
        self.0.peers.lock().values().map(|peer| allowed(&peer.levels)).fold(allowed(&self.own()), u32::min)
    }

    /// The last report of a peer; `None` if it has not connected since this member started.
    pub(crate) fn last_report(&self, peer: MemberId) -> Option<PeerReport> {
        self.0.peers.lock().get(&peer).cloned()
    }
}

impl ApplyHook for FeatureLevels {
    fn applied(&self, machine: &Machine, _command: &Command, applied: &Applied) {
        if applied.outcome == Outcome::FeatureLevelRaised {
            // A new ensemble passes through all levels at once.
            let level = machine.feature_level();
            if level.next().is_none() || !machine.is_unwritten() {
                info!(%level, "feature level raised; versions without this level can no longer join");
            }
            self.replaced(machine);
        }
    }

    fn replaced(&self, machine: &Machine) {
        self.0.applied.store(machine.feature_level().number(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_without_a_common_level_refuse_each_other() {
        let levels = FeatureLevels::new(FeatureLevelConfig::default(), &Machine::new());
        let report = |applied, supported| {
            let levels_of_peer = ReportedLevels { applied, supported, ..ReportedLevels::default() };
            levels.record(MemberId::new(2), levels_of_peer)
        };
        let newest = FeatureLevel::NEWEST.number();

        assert_eq!(report(0, 0), Ok(()));
        assert_eq!(report(newest, newest + 1), Ok(()), "the peer has applied a raise earlier");
        assert!(report(newest + 1, newest + 1).is_err(), "this build is too old");

        levels.0.applied.store(1, Ordering::Relaxed);
        assert_eq!(report(0, 1), Ok(()), "the peer will apply the raise later");
        assert!(report(0, 0).is_err(), "the build of the peer is too old");
    }
}
