//! Repeats one kind of fault, with a short period of service in between.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::time::Duration;

use consensus::simulation::{Controls, SimContext, SimRng};
use tokio::time::sleep;

/// The time that members may need to serve again when a fault has ended.
const RECOVERY_MAX: Duration = Duration::from_millis(1_500);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// No fault, but the disks are slow.
    None,
    /// A gap in the service: no member reaches any other.
    Gap,
    /// The leader reaches no other member.
    LeaderIsolation,
    /// The leader is frozen.
    LeaderPause,
    /// One member after another is frozen.
    RollingPauses,
    /// All members are frozen together, as if they shared a host.
    CommonPause,
    /// The leader crashes, and starts again when the fault ends.
    LeaderRestart,
}

/// A fault that lasts for `length`, and returns after each `interval`.
pub(super) struct RecurringFault {
    pub(super) kind: Kind,
    /// How long each fsync takes during the whole run.
    pub(super) fsync_millis: u64,
    pub(super) length: Duration,
    interval: Duration,
    count: Cell<u32>,
    is_active: Cell<bool>,
    /// The members that it has crashed so far.
    restarted: RefCell<Vec<u64>>,
}

impl RecurringFault {
    pub(super) fn draw(rng: &SimRng) -> Self {
        use Kind::{CommonPause, Gap, LeaderIsolation, LeaderPause, LeaderRestart, RollingPauses};
        let kind = rng.choose(&[
            Kind::None,
            Gap,
            Gap,
            LeaderIsolation,
            LeaderPause,
            RollingPauses,
            CommonPause,
            LeaderRestart,
        ]);
        let length = rng.millis(if rng.chance(700) { 300..1_500 } else { 3_000..7_000 });
        Self {
            kind,
            fsync_millis: if kind == Kind::None { rng.choose(&[50, 300]) } else { 1 },
            length,
            interval: rng.millis(2_000..4_000),
            count: Cell::default(),
            is_active: Cell::default(),
            restarted: RefCell::default(),
        }
    }

    /// Whether every gap in the service is shorter than half of this timeout.
    pub(super) fn is_short_for(&self, timeout: Duration) -> bool {
        self.kind == Kind::None || self.length + RECOVERY_MAX < timeout / 2
    }

    /// Whether a client with this timeout must keep its connection.
    pub(super) fn spares_connection(&self, timeout: Duration) -> bool {
        self.kind != Kind::LeaderRestart && self.is_short_for(timeout * 3 / 4)
    }

    /// How often the fault has begun.
    pub(super) fn count(&self) -> u32 {
        self.count.get()
    }

    pub(super) fn is_active(&self) -> bool {
        self.is_active.get()
    }

    pub(super) fn has_restarted(&self, member: u64) -> bool {
        self.restarted.borrow().contains(&member)
    }

    /// Injects the fault again and again. Never returns.
    pub(super) async fn repeat(&self, sim: &SimContext, controls: &Controls) {
        sleep(self.interval / 2).await;
        if self.kind == Kind::None {
            return std::future::pending().await;
        }

        loop {
            let victims: Vec<u64> = match self.kind {
                Kind::Gap | Kind::CommonPause => (1..=sim.size()).collect(),
                Kind::RollingPauses => vec![u64::from(self.count()) % sim.size() + 1],
                _ => controls.leader().into_iter().collect(),
            };

            self.count.set(self.count() + 1);
            self.set_active(true, &victims, controls);
            sleep(self.length).await;
            self.set_active(false, &victims, controls);
            sleep(self.interval).await;
        }
    }

    fn set_active(&self, is_active: bool, victims: &[u64], controls: &Controls) {
        self.is_active.set(is_active);
        match self.kind {
            Kind::Gap | Kind::LeaderIsolation => controls.isolate(if is_active { victims } else { &[] }),
            Kind::LeaderRestart if is_active => {
                victims.iter().for_each(|victim| controls.crash(*victim));
                self.restarted.borrow_mut().extend(victims);
            }
            Kind::LeaderRestart => victims.iter().for_each(|victim| controls.start(*victim)),
            _ => victims.iter().for_each(|victim| controls.set_paused(*victim, is_active)),
        }
    }
}

impl fmt::Display for RecurringFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} times {:?} of {:?}", self.count(), self.kind, self.length)
    }
}
