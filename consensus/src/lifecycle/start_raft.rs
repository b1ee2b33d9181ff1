//! Starts Raft with its storage, its connections to the peers and the tasks that it always needs.

use std::fmt::Display;
use std::sync::Arc;

#[cfg(any(test, feature = "simulation"))]
use runtime::injected_bugs::{Bug, is_injected};
use runtime::tasks::Tasks;
use runtime::watch_channel;
use runtime::{Config, Fault};
use storage::disk_space::StateSize;
use storage::log::{CheckedLog, LogStore};
use storage::offline::DataDirs;
use storage::replica::{ApplyHook, Replica};
use storage::state::digest::MarkerDigests;
use storage::state::durable::DurablePosition;
use storage::state::{collect_garbage, reclaim_space};

use crate::apply::{Applier, ApplyFailure, ApplyLock, Raft};
use crate::compaction::LogCompaction;
use crate::election::Election;
use crate::election::leadership::RoleChanges;
use crate::lifecycle::cleanup_guard::CleanupGuard;
use crate::lifecycle::edited_addresses;
use crate::lifecycle::resources::Resources;
use crate::membership::addresses::PeerAddresses;
use crate::membership::announcements::Announcements;
use crate::membership::feature_levels::FeatureLevels;
use crate::node::RaftNode;
use crate::peer::{self, Peers};
use crate::recovery::Readiness;
use crate::{ApplyListener, Status};

/// The result of starting Raft, from which the later steps of a start take their handles.
pub(super) struct StartedRaft {
    pub(super) node: Arc<RaftNode>,
    pub(super) peers: Peers,
    pub(super) log: LogStore,
    pub(super) role_changes: RoleChanges,
    pub(super) apply_failure: ApplyFailure,
}

impl StartedRaft {
    /// Starts Raft on the current runtime. `hooks` are called after each apply, before `listener`.
    pub(super) async fn start(
        config: &Config,
        election: Election,
        status: watch_channel::Receiver<Status>,
        tasks: &Tasks,
        resources: Resources,
        mut hooks: Vec<Arc<dyn ApplyHook>>,
        listener: Arc<dyn ApplyListener>,
    ) -> Result<Self, Fault> {
        let Resources { log, store, machine, progress, network, disk_space, close: _ } = resources;
        log.set_listener(listener.clone());

        let feature_levels = FeatureLevels::new(config.feature_levels, &machine);
        // First, because the tasks that other hooks wake may ask for the level.
        hooks.insert(0, Arc::new(feature_levels.clone()));

        let addresses = PeerAddresses::new(config.member, config.servers.clone());
        let peers = Peers::new(network, config, &log, addresses.clone(), election.clone(), feature_levels);

        listener.loaded(&machine);
        let replica = Arc::new(Replica::new(machine, hooks, listener));
        let digests = MarkerDigests::new(log.last().map_or(0, |last| last.index()));
        let unapplied = election.unapplied().clone();
        let applier = Applier::new(
            log.clone(),
            replica.clone(),
            store.clone(),
            progress,
            digests.clone(),
            config.feature_levels.newest,
        )
        .with_store_waits(election.stall_detector().store_waits.clone())
        .notifying(move |applied| unapplied.applied(applied))
        .reporting_to(log.lineage().clone(), peers.divergence_check().differences.clone());
        let durable = applier.durable().clone();
        let apply_failure = applier.failure();
        let apply_lock = applier.lock();

        let raft_config = Arc::new(raft_config(config)?);
        let raft = Raft::new(config.member, raft_config, peers.clone(), CheckedLog(log.clone()), applier)
            .await
            .map_err(mismatch_fault)?;

        // The addresses in the log apply, except those that an operator has edited in the file.
        let membership = raft.with_raft_state(|state| state.membership_state.effective().clone()).await;
        let membership = membership.map_err(|error| Fault::Other(error.to_string()))?;
        addresses.adopt(&membership);
        addresses.compare_file(log.file_edits());
        edited_addresses::report(&addresses);

        // The member must not stand for election before the join task allows it.
        election.set_excluded(Readiness::AT_START.excluded);
        let (leadership, role_changes) = election.start(tasks, &raft);

        let node = Arc::new(RaftNode {
            id: config.member,
            raft,
            replica,
            store,
            digests,
            disk_space,
            addresses,
            announcements: Announcements::default(),
            election,
            leadership,
            status,
        });
        let started = Self { node, peers, log, role_changes, apply_failure };
        started.start_tasks(config, tasks, durable, apply_lock);
        Ok(started)
    }

    fn start_tasks(&self, config: &Config, tasks: &Tasks, durable: DurablePosition, apply_lock: ApplyLock) {
        let Self { node, peers, log, .. } = self;

        tasks.spawn("measure round trips", peer::measure_round_trips(peers.clone()));
        tasks.spawn("follow moved peers", peer::follow_moves(peers.clone()));
        let heartbeats = peer::send_heartbeats(node.raft.clone(), peers.clone(), node.leadership.clone());
        tasks.spawn("send heartbeats", heartbeats);

        let compaction = LogCompaction {
            node: node.clone(),
            durable,
            log: log.clone(),
            peers: peers.clone(),
            retention: config.retention,
        };
        tasks.spawn("compact the log", compaction.run());

        tasks.spawn("store the cluster id", log.clone().save_cluster_id());
        tasks.spawn("store the incarnations", log.clone().save_incarnations());
        tasks.spawn("store the edits", edited_addresses::store(node.addresses.clone(), log.clone()));
        tasks.spawn("manage the disk space", manage_disk_space(node));
        if node.disk_space.has_disks() {
            let guard =
                CleanupGuard { dirs: DataDirs::of(config), log: log.clone(), node: node.clone(), apply_lock };
            tasks.spawn("guard the files", guard.run(node.election.metronome()));
        }
    }
}

fn manage_disk_space(node: &RaftNode) -> impl Future<Output = ()> + use<> {
    let disk_space = node.disk_space.clone();
    let store = node.store.clone();
    let replica = node.replica.clone();

    let reclaiming = reclaim_space(store.clone(), disk_space.clone(), replica.clone());
    let state_bytes = move || replica.read(|machine| machine.state_bytes() + machine.watch_bytes());
    let collecting = collect_garbage(store.clone(), disk_space.clone());
    let state_size = move || StateSize { bytes: state_bytes(), compaction_bytes: store.compaction_bytes() };

    async move {
        if disk_space.has_disks() {
            tokio::join!(disk_space.run(state_size), reclaiming, collecting);
        }
    }
}

fn mismatch_fault(error: impl Display) -> Fault {
    Fault::Other(format!(
        "log and state on disk do not match: {error}. Check that `dataDir` is mounted, and has its \
         directory `state`. If that is lost, start the other voters, and run `corral recover` once they \
         have a quorum. Only if their data is lost too, restore a backup"
    ))
}

fn raft_config(config: &Config) -> Result<openraft::Config, Fault> {
    let raft_config = crate::raft::config::raft_config(
        config.timeouts,
        config.sync_limit,
        config.retention.snapshot_every,
    )?;
    #[cfg(any(test, feature = "simulation"))]
    let raft_config =
        openraft::Config { allow_log_reversion: Some(!is_injected(Bug::ReversionForbidden)), ..raft_config };
    Ok(raft_config)
}
