//! Tracks which feature levels this member and its peers support, and refuses builds that are too
//! old.
//!
//! The *feature level* is a replicated number that selects the rules of apply, like etcd's cluster
//! version. Each peer request carries the sender's levels and its version. So the leader knows when
//! all members support the next level.
//!
//! A member works only with the previous release and with later ones. [`FeatureLevels::record`]
//! enforces that, so no other code needs a fallback for anything older.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use machine::{Applied, Command, FeatureLevel, Machine, Outcome};
use parking_lot::Mutex;
use proto::MemberId;
use proto::release::PREVIOUS_RELEASE;
use tokio::time::Instant;
use tracing::info;

use runtime::FeatureLevelConfig;
use storage::replica::ApplyHook;

use super::processes::CALL_INTERVAL_MAX;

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
    /// The version of its build, such as `0.1.0` or `0.1.0-dev.20270130120000.g1a2b3c4d`.
    pub(crate) release: String,
}

impl ReportedLevels {
    /// Whether the build is older than the previous release. The level matters for a build of that
    /// release's number whose commit is unknown.
    fn predates_previous_release(&self) -> bool {
        PREVIOUS_RELEASE.is_newer_than(&self.release) || self.supported < PREVIOUS_RELEASE.feature_level
    }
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

    /// Whether the replicated state has reached a level at which clients are served.
    pub(crate) fn is_served(&self) -> bool {
        self.applied() >= FeatureLevel::OLDEST_SERVED.number()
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
        let result = if levels.predates_previous_release() {
            Err(old_peer_refusal(peer))
        } else if levels.supported < applied {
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

    /// Why a peer that is older than the previous release is refused, if one has called recently.
    pub(crate) fn old_peer(&self) -> Option<String> {
        let peers = self.0.peers.lock();
        let mut recent = peers.iter().filter(|(_, report)| report.at.elapsed() < CALL_INTERVAL_MAX);
        recent
            .find(|(_, report)| report.levels.predates_previous_release())
            .map(|(peer, _)| old_peer_refusal(*peer))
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

fn old_peer_refusal(peer: MemberId) -> String {
    let previous = PREVIOUS_RELEASE.version;
    format!(
        "member {peer} runs a version older than {previous}: upgrade all members to {previous} first, or \
         stop all of them and upgrade them together"
    )
}

impl ApplyHook for FeatureLevels {
    fn applied(&self, machine: &Machine, _command: &Command, applied: &Applied) {
        if applied.outcome == Outcome::FeatureLevelRaised {
            // One entry can pass through several levels. Only those that it may end at are logged.
            let level = machine.feature_level();
            let is_upgrade = !machine.is_unwritten() && level >= FeatureLevel::OLDEST_SERVED;
            if level.next().is_none() || is_upgrade {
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
            let levels_of_peer = ReportedLevels { applied, supported, ..levels.own() };
            levels.record(MemberId::new(2), levels_of_peer)
        };
        let newest = FeatureLevel::NEWEST.number();

        assert_eq!(report(newest, newest + 1), Ok(()), "the peer has applied a raise earlier");
        assert!(report(newest + 1, newest + 1).is_err(), "this build is too old");

        assert_eq!(report(0, newest - 1), Ok(()));
        levels.0.applied.store(newest, Ordering::Relaxed);
        assert_eq!(report(0, newest), Ok(()), "the peer will apply the raise later");
        assert!(report(0, newest - 1).is_err(), "the build of the peer is too old");
    }

    #[test]
    fn builds_before_the_previous_release_are_refused_with_the_way_to_upgrade() {
        let levels = FeatureLevels::new(FeatureLevelConfig::default(), &Machine::new());
        for (supported, release, is_refused) in [
            (0, "", true),
            (4, "0.0.9", true),
            (3, "0.1.0-dev.0.unknown", true),
            (3, "0.1.0-dev.20270105095124.g0fde538a", true),
            (4, "0.1.0-dev.20270109120759.g81e0b623", true),
            (4, "0.1.0-dev.20270109233203.ga0e53e52", false),
            (4, "0.1.0-dev.0.unknown", false),
            (4, "0.1.0", false),
            (5, "0.2.0-dev.20280101000000.g1a2b3c4d", false),
        ] {
            let report =
                ReportedLevels { supported, release: release.to_owned(), ..ReportedLevels::default() };
            let refusal = levels.record(MemberId::new(2), report).err();
            assert_eq!(levels.old_peer(), refusal);
            let names_the_way = refusal.map(|text| text.contains("upgrade all members to 0.1.0 first"));
            assert_eq!(names_the_way, is_refused.then_some(true), "{release}");
        }
    }
}
