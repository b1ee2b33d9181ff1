//! Simulates rolling upgrades by choosing the build that a member runs each time it starts.
//!
//! A member runs either the current build, or the previous one, which lacks the newest feature
//! level.

use std::time::Duration;

use machine::FeatureLevel;
use parking_lot::Mutex;

use runtime::FeatureLevelConfig;
use runtime::injected_bugs::Bug;
use runtime::invariant_checker::InvariantChecker;
use runtime::rng::SimRng;

/// Name of the event that a member has applied a raise beyond the previous build.
pub(super) const LEVELS_RAISED: &str = "feature levels raised";

/// The newest level of the previous build.
const PREVIOUS: FeatureLevel = FeatureLevel::LAST_RELEASED;

/// The build of a simulated member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct MemberBuild {
    /// The newest feature level that it supports.
    newest: FeatureLevel,
    /// Whether the member has run a newer build before. The leader may not have noticed the
    /// downgrade yet and raise the feature level, which stops this member.
    is_downgrade: bool,
}

impl MemberBuild {
    /// Whether the others refuse the member until it runs the newer build: it was downgraded just
    /// before the feature level was raised, or has been added since.
    pub(super) fn needs_upgrade(self, checker: &InvariantChecker) -> bool {
        self.newest == PREVIOUS && checker.has_recorded(LEVELS_RAISED)
    }

    /// Whether the member stopped with `fault` because its build is too old. Either it was
    /// downgraded just before the feature level was raised, or it `is_new` in an ensemble that
    /// bootstrapped before it had connected.
    pub(super) fn explains(self, fault: &str, is_new: bool) -> bool {
        fault.contains("feature level") && (is_new || self.is_downgrade)
    }
}

impl Default for MemberBuild {
    fn default() -> Self {
        Self { newest: PREVIOUS, is_downgrade: false }
    }
}

/// Decides when members run the previous build. By default they never do and the feature level is
/// never raised, so a scenario knows every entry in the log.
#[derive(Debug, Default)]
pub(super) struct BuildSchedule(Mutex<BuildMix>);

#[derive(Clone, Copy, Debug, Default)]
struct BuildMix {
    /// How many of a thousand starts use the previous build.
    previous_per_thousand: u64,
    /// Whether voters use it too, and not only observers.
    among_voters: bool,
    /// The simulated time in milliseconds after which all starts use the current build.
    previous_until: u64,
    raise_after: Duration,
    may_raise: bool,
}

impl BuildSchedule {
    /// Draws the schedule of one seed.
    pub(super) fn draw(&self, rng: &SimRng) {
        *self.0.lock() = BuildMix {
            previous_per_thousand: rng.choose(&[0, 100, 400, 1_000]),
            among_voters: rng.chance(600),
            previous_until: rng.in_range(1..6_000),
            raise_after: Duration::from_millis(rng.choose(&[0, 700, 3_000])),
            may_raise: true,
        };
    }

    /// Makes all members use the current build, and raise the feature level at once.
    pub(super) fn use_only_current(&self) {
        *self.0.lock() = BuildMix { may_raise: true, ..BuildMix::default() };
    }

    /// Makes each member use the previous build for its first start only.
    pub(super) fn begin_with_previous(&self) {
        let mut mix = self.0.lock();
        *mix = BuildMix { previous_per_thousand: 1_000, among_voters: true, previous_until: 1, ..*mix };
    }

    /// Sets how long all members must have supported a feature level before it is raised. `None`
    /// disables raising. This affects only members that start after the call.
    pub(super) fn set_raise_after(&self, time: Option<Duration>) {
        let mut mix = self.0.lock();
        mix.may_raise = time.is_some();
        mix.raise_after = time.unwrap_or_default();
    }

    /// Chooses the build of a starting member. Once the feature level has been raised, that is
    /// always the current build.
    pub(super) fn next_build(
        &self,
        last: MemberBuild,
        is_voter: bool,
        checker: &InvariantChecker,
        rng: &SimRng,
    ) -> MemberBuild {
        let mix = *self.0.lock();
        let is_previous = mix.previous_per_thousand > 0
            && (mix.among_voters || !is_voter)
            && checker.now() < mix.previous_until
            && rng.chance(mix.previous_per_thousand)
            && !last.is_downgrade
            && !checker.has_recorded(LEVELS_RAISED);

        if is_previous {
            return MemberBuild { newest: PREVIOUS, is_downgrade: last.newest > PREVIOUS };
        }

        MemberBuild { newest: FeatureLevel::NEWEST, is_downgrade: false }
    }

    /// The configuration of a member with this build.
    pub(super) fn config(&self, build: MemberBuild, bug: Option<Bug>) -> FeatureLevelConfig {
        let BuildMix { raise_after, may_raise, .. } = *self.0.lock();
        let allowed = match bug {
            Some(Bug::OldDeletionsDropped) => FeatureLevel::OLDEST_SERVED,
            _ if may_raise => build.newest,
            _ => PREVIOUS,
        };
        FeatureLevelConfig {
            newest: build.newest,
            allowed: allowed.number(),
            raise_after,
            release: env!("CARGO_PKG_VERSION"),
        }
    }
}
