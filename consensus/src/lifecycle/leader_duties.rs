//! Starts the duties of a leader. Each is active whenever this member leads.

use std::sync::Arc;

use machine::Machine;
use proto::ClusterId;

use crate::disk_space::DiskSpace;
use crate::election::Election;
use crate::leader::disk_limit::{DiskLimit, DiskLimitTask};
use crate::leader::log_clock::LogClock;
use crate::leader::memory_limit::MemoryLimit;
use crate::leader::{
    FeatureLevelRaise, MeteredRaft, Reaper, ReconfigRequested, Reconfigurer, Sequencer, SessionExpiry,
    SessionTracker,
};
use crate::node::RaftNode;
use crate::replica::ApplyHook;
use crate::runtime::tasks::Tasks;
use crate::runtime::watch_channel;
use crate::{ApplyListener, Config, Status};

/// Members call their leader at least once a tick. One that has missed this many may be stopped,
/// and return with another build.
const TICKS_OF_SILENCE_MAX: u32 = 5;

/// The duties that follow what is applied, even while another member leads.
pub(super) struct LeaderDuties {
    session_tracker: Arc<SessionTracker>,
    reconfig_requested: Arc<ReconfigRequested>,
    memory_limit: Arc<MemoryLimit>,
    clock: Arc<LogClock>,
    /// Receives the reports of the members about their disks.
    pub(super) disk_limit: Arc<DiskLimit>,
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

    /// Starts the tasks. Returns the queue for proposals, the deadlines of the sessions, and what
    /// raises the feature level.
    pub(super) fn start(
        self,
        config: &Config,
        tasks: &Tasks,
        node: &RaftNode,
        listener: Arc<dyn ApplyListener>,
    ) -> (Sequencer, Arc<SessionTracker>, FeatureLevelRaise) {
        let Self { session_tracker, reconfig_requested, memory_limit, clock, disk_limit } = self;
        let RaftNode { raft, replica, leadership, .. } = node;

        let leader_lease = node.election.leader_lease.clone();
        let metered =
            MeteredRaft { replica: replica.clone(), raft: raft.clone(), leader_lease, clock, listener };
        let sequencer = Sequencer::start(
            tasks,
            metered,
            leadership.clone(),
            config.entry_flags,
            config.overlaps_syncs,
            memory_limit,
            disk_limit.clone(),
        );

        let judge_disks = DiskLimitTask {
            limit: disk_limit,
            raft: raft.clone(),
            leadership: leadership.clone(),
            election: node.election.clone(),
        };
        tasks.spawn("judge the disk space", judge_disks.run());

        let expiry = SessionExpiry {
            tracker: session_tracker.clone(),
            replica: replica.clone(),
            sequencer: sequencer.clone(),
            raft: raft.clone(),
        };
        tasks.spawn("expire sessions", expiry.run(leadership.clone()));

        let feature_level = FeatureLevelRaise {
            own_id: config.member,
            levels: node.peers.feature_levels().clone(),
            raft: raft.clone(),
            replica: replica.clone(),
            silence_max: TICKS_OF_SILENCE_MAX * config.tick,
            raise_after: config.feature_levels.raise_after,
            requests: Arc::default(),
        };

        let peers = node.peers.clone();
        let reconfigurer = Reconfigurer {
            own_id: config.member,
            announcements: node.announcements.clone(),
            raft: raft.clone(),
            replica: replica.clone(),
            sequencer: sequencer.clone(),
            leadership: leadership.clone(),
            requested: reconfig_requested,
            addresses: node.addresses.clone(),
            probe: Box::new(move |member, address| Box::pin(peers.clone().answers_at(member, address))),
            election: node.election.clone(),
            new_cluster_id: ClusterId::new(config.boot),
            feature_level: feature_level.clone(),
        };
        tasks.spawn("reconfigure", reconfigurer.run());

        let reaper = Reaper {
            config: config.container_cleanup,
            leadership: leadership.clone(),
            replica: replica.clone(),
            sequencer: sequencer.clone(),
        };
        reaper.start(tasks);

        (sequencer, session_tracker, feature_level)
    }
}
