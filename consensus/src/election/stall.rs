//! Distinguishes a member that is slow from one that cannot do its work.
//!
//! A slow disk alone stops nothing, because a member applies what a quorum has committed. The
//! member is *blocked* only while Raft or apply waits. It is *stalled* when it has been blocked for
//! `STALL_TIMEOUT` and the others do better without it, or when any step takes longer than
//! `syncLimit`.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use proto::limits::{OVERDUE_AFTER, STALL_TIMEOUT};
use runtime::metronome::Metronome;
use runtime::work_clock::WorkClock;
use storage::log::LogView;
use tokio::time::Instant;

use crate::apply::Raft;

/// How often Raft is probed.
const PROBE_INTERVAL: Duration = Duration::from_millis(200);

/// Work that a member may have to wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    /// A write of the log, with its fsync.
    LogSync,
    /// A write of the state.
    StateWrite,
    /// A step of Raft that waits for no disk: its thread is blocked, or gets no CPU time.
    Raft,
}

impl fmt::Display for Work {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::LogSync => "an fsync of the log disk",
            Self::StateWrite => "a write to the state disk",
            Self::Raft => "the Raft thread",
        })
    }
}

/// The age of this member's oldest unfinished work of each kind; zero if there is none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UnfinishedWork {
    /// See [`Work::LogSync`].
    pub log_sync: Duration,
    /// See [`Work::StateWrite`].
    pub state_write: Duration,
    /// How long Raft's thread has not run its timers.
    pub raft_thread: Duration,
    /// How long the oldest write of this member's clients has been the oldest.
    pub client_write: Duration,
}

impl UnfinishedWork {
    /// The oldest work, if it has been unfinished for too long. A client's write does not count,
    /// because it may wait for other members.
    pub fn overdue(&self) -> Option<(Work, Duration)> {
        let all = [
            (Work::LogSync, self.log_sync),
            (Work::StateWrite, self.state_write),
            (Work::Raft, self.raft_thread),
        ];
        all.into_iter().filter(|(_, age)| *age >= OVERDUE_AFTER).max_by_key(|(_, age)| *age)
    }
}

/// Watches the work of this member. It can be queried from any thread. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct StallDetector {
    log: LogView,
    sync_limit: Duration,
    /// Runs while apply waits for the state store.
    pub(crate) store_waits: WorkClock,
    /// Runs while a probe of Raft is unanswered.
    raft_probes: WorkClock,
    /// When a timer last ran on Raft's thread.
    timer_ran_at: Arc<Mutex<Instant>>,
}

impl StallDetector {
    pub(super) fn new(log: LogView, sync_limit: Duration) -> Self {
        let timer_ran_at = Arc::new(Mutex::new(Instant::now()));
        Self {
            log,
            sync_limit,
            store_waits: WorkClock::default(),
            raft_probes: WorkClock::default(),
            timer_ran_at,
        }
    }

    /// Probes Raft and its thread, until Raft has stopped.
    pub(super) async fn run(self, raft: Raft, metronome: Metronome) {
        loop {
            let probe = async {
                let _running = self.raft_probes.begin();
                raft.with_raft_state(|_| ()).await
            };

            // The timer keeps running during the probe, because a Raft that waits for the disk must
            // not look like a blocked thread.
            tokio::select! {
                biased;
                answer = probe => if answer.is_err() { return },
                () = async { loop { self.run_timer(metronome).await } } => {}
            }
            self.run_timer(metronome).await;
        }
    }

    async fn run_timer(&self, metronome: Metronome) {
        *self.timer_ran_at.lock() = Instant::now();
        metronome.next_beat(PROBE_INTERVAL).await;
    }

    /// How long Raft's thread has been blocked, by the clock of the caller.
    pub(crate) fn thread_blocked_for(&self) -> Duration {
        self.timer_ran_at.lock().elapsed().saturating_sub(PROBE_INTERVAL)
    }

    /// The age of the running write of the log.
    pub(crate) fn log_sync_age(&self) -> Duration {
        self.log.syncs().age()
    }

    /// Whether a write of the log has taken more than `syncLimit`. Such a member does not count
    /// toward a quorum, as in ZooKeeper.
    pub(crate) fn log_hangs(&self) -> bool {
        self.log_sync_age() > self.sync_limit
    }

    /// How long the disks make this member wait at present.
    pub(super) fn disk_wait(&self) -> Duration {
        self.log.syncs().duration().max(self.raft_probes.age()).max(self.store_waits.age())
    }

    /// The work that stalls this member. `is_spare` says that a quorum does better without it.
    pub(super) fn stall(&self, is_spare: bool) -> Option<Work> {
        let blocked_max = if is_spare { STALL_TIMEOUT } else { self.sync_limit };
        let is_raft_blocked = self.raft_probes.age() > blocked_max;

        if self.log_hangs() || (is_raft_blocked && self.log.syncs().is_running()) {
            return Some(Work::LogSync);
        }
        if self.store_waits.age() > blocked_max {
            return Some(Work::StateWrite);
        }
        is_raft_blocked.then_some(Work::Raft)
    }
}
