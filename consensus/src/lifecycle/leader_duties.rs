//! Starts the duties of a leader. Each is active whenever this member leads.

use std::sync::Arc;

use machine::Machine;
use proto::ClusterId;
use runtime::Config;
use runtime::tasks::Tasks;
use runtime::watch_channel;
use storage::disk_space::DiskSpace;
use storage::replica::ApplyHook;

use crate::election::Election;
use crate::leader::disk_limit::{DiskLimit, DiskLimitTask};
use crate::leader::log_clock::LogClock;
use crate::leader::memory_limit::MemoryLimit;
use crate::leader::{
    FeatureLevelRaise, LeaderHandles, MeteredRaft, Reaper, ReconfigRequested, Reconfigurer, Sequencer,
    SessionExpiry, SessionTracker,
};
use crate::lifecycle::start_raft::StartedRaft;
use crate::{ApplyListener, Status};

/// Members contact their leader at least once per tick. One that has missed this many ticks may
/// have been stopped, and may come back with another build.
const TICKS_OF_SILENCE_MAX: u32 = 5;

/// The duties that track applied entries, even while another member leads.
pub(super) struct LeaderDuties {
    session_tracker: Arc<SessionTracker>,
    reconfig_requested: Arc<ReconfigRequested>,
    memory_limit: Arc<MemoryLimit>,
    clock: Arc<LogClock>,
    disk_limit: Arc<DiskLimit>,
}

impl LeaderDuties {
    /// Creates the duties of a member that starts with this state and these disks.
    pub(super) fn new(
        config: &Config,
        election: Election,
        status: watch_channel::Receiver<Status>,
        machine: &Machine,
        disk_space: Arc<DiskSpace>,
    ) -> Self {
        Self {
            session_tracker: Arc::new(SessionTracker::new(config, election, status)),
            reconfig_requested: Arc::default(),
            memory_limit: Arc::new(MemoryLimit::new(config.state_bytes_max, machine)),
            clock: Arc::new(LogClock::new(machine)),
            disk_limit: Arc::new(DiskLimit::new(disk_space, config.tick)),
        }
    }

    /// The duties that must be called after each apply.
    pub(super) fn hooks(&self) -> [Arc<dyn ApplyHook>; 4] {
        [
            self.session_tracker.clone(),
            self.reconfig_requested.clone(),
            self.memory_limit.clone(),
            self.clock.clone(),
        ]
    }

    /// Starts the tasks.
    pub(super) fn start(
        self,
        config: &Config,
        tasks: &Tasks,
        started: &StartedRaft,
        listener: Arc<dyn ApplyListener>,
    ) -> LeaderHandles {
        let Self { session_tracker, reconfig_requested, memory_limit, clock, disk_limit } = self;
        let StartedRaft { node, peers, .. } = started;

        let sequencer = Sequencer::start(
            tasks,
            MeteredRaft { node: node.clone(), clock, listener },
            node.leadership.clone(),
            config.entry_flags,
            memory_limit,
            disk_limit.clone(),
        );

        let judge_disks = DiskLimitTask { node: node.clone(), limit: disk_limit.clone() };
        tasks.spawn("judge the disk space", judge_disks.run());

        let expiry = SessionExpiry {
            node: node.clone(),
            tracker: session_tracker.clone(),
            sequencer: sequencer.clone(),
        };
        tasks.spawn("expire sessions", expiry.run(node.leadership.clone()));

        let feature_level_raise = FeatureLevelRaise {
            node: node.clone(),
            levels: peers.feature_levels().clone(),
            silence_max: TICKS_OF_SILENCE_MAX * config.tick,
            raise_after: config.feature_levels.raise_after,
            requests: Arc::default(),
        };

        let peers = peers.clone();
        let reconfigurer = Reconfigurer {
            node: node.clone(),
            sequencer: sequencer.clone(),
            requested: reconfig_requested,
            probe: Box::new(move |member, address| {
                let peers = peers.clone();
                Box::pin(async move { peers.log_state_at(member, &address).await.is_some() })
            }),
            new_cluster_id: ClusterId::new(config.boot),
            feature_level: feature_level_raise.clone(),
        };
        tasks.spawn("reconfigure", reconfigurer.run());

        let reaper =
            Reaper { node: node.clone(), config: config.container_cleanup, sequencer: sequencer.clone() };
        reaper.start(tasks);

        LeaderHandles { sequencer, session_tracker, feature_level_raise, disk_limit }
    }
}
