//! Wires together, starts and stops the parts of a running member.
//!
//! # Startup order
//!
//! 1. The member gets its own tokio runtime, opens the log and the state, and checks that they
//!    belong together ([`first_id`], [`resources`]). If the state is ahead of the log, the log and
//!    its vote are brought in line ([`reconcile`]).
//! 2. The hooks that follow each apply are created, because Raft may apply entries while it starts.
//! 3. Raft starts, along with the election timer, log compaction and the [`cleanup_guard`]
//!    ([`start_raft`]). Before it contacts a peer, the member finds the [`edited_addresses`] in its
//!    configuration.
//! 4. The [`leader_duties`] start and wait for this member to lead. The [`follower_duties`] start
//!    and wait for any leader.
//! 5. The status is published. Four tasks react to it: [`last_commit`], [`announce`],
//!    [`missing_leader`] and the [`Handover`]. A leader also outvotes [`diverged_logs`].
//! 6. The member listens for its peers ([`peer_port`]). This comes last, because their requests
//!    need all of the above.
//! 7. In the background, the [`JoinTask`] asks the other members, and the rules in
//!    [`recovery`](crate::recovery) decide whether this member bootstraps an ensemble, joins one,
//!    waits or refuses to serve.
//!
//! Startup returns without waiting for a leader. If a step fails, log and state are closed again.
//!
//! # Who owns what
//!
//! * [`Resources`] is what step 1 has opened: log, state store, the loaded state machine, the
//!   network, and the future that closes the files. The simulation supplies its own. Step 3
//!   consumes it.
//! * [`RaftNode`] (in `node.rs`) holds the handles that most tasks share: Raft, replica, election
//!   and status. A task that contacts other members also gets [`Peers`], and one that reaches the
//!   leader's duties gets [`LeaderHandles`].
//! * [`Engine`] owns what ends at [`shutdown`]: the tasks, Raft, the open files and the runtime.
//! * [`Member`] owns what [`Consensus`](crate::Consensus) uses for clients and operators, and the
//!   engine until shutdown. It outlives the engine, so a late caller can still read the replica.

mod announce;
mod cleanup_guard;
mod edited_addresses;
mod first_id;
mod follower_duties;
mod leader_duties;
mod missing_leader;
mod peer_port;
pub(crate) mod reconcile;
pub(crate) mod resources;
mod shutdown;
mod start_raft;

use std::sync::Arc;
use std::time::Instant;

use machine::Machine;
use parking_lot::Mutex;
use proto::MemberId;
use runtime::dedicated::DedicatedRuntime;
use runtime::tasks::Tasks;
use runtime::watch_channel;
use runtime::{Config, Fault};
use storage::replica::ApplyHook;
use tokio::task::JoinHandle;
use tracing::warn;

use crate::apply::Raft;
use crate::bootstrap::join::JoinTask;
use crate::bootstrap::{diverged_logs, last_commit};
use crate::election::Election;
use crate::forward::PendingProposals;
use crate::forward::read_index::ReadIndex;
use crate::forward::session_touches::{SessionTouches, TouchSender};
use crate::leader::LeaderHandles;
use crate::leader::{self, Handover, NamedSuccessor};
use crate::lifecycle::announce::Announcer;
use crate::lifecycle::leader_duties::LeaderDuties;
use crate::lifecycle::missing_leader::MissingLeaderReport;
use crate::lifecycle::resources::Resources;
use crate::lifecycle::shutdown::Engine;
use crate::lifecycle::start_raft::StartedRaft;
use crate::node::RaftNode;
use crate::operator::compare_digests::DigestComparison;
use crate::operator::query_feature_levels::FeatureLevelQuery;
use crate::operator::sync_check::SyncCheck;
use crate::peer::Peers;
use crate::peer::inspect::Inspections;
use crate::peer::{PeerServiceParts, TcpTransport};
use crate::recovery::Readiness;
use crate::status::StatusReporter;
use crate::timeouts::AdaptiveTimeouts;
use crate::{ApplyListener, Measurement, Status, TransferRefusal};

/// A running member. Clients use its public parts until the last reference is dropped; `engine`
/// ends at shutdown.
pub(crate) struct Member {
    pub(crate) node: Arc<RaftNode>,
    pub(crate) peers: Peers,
    pub(crate) leader: LeaderHandles,
    pub(crate) pending: Arc<PendingProposals>,
    pub(crate) read_index: ReadIndex,
    pub(crate) session_touches: Arc<SessionTouches>,
    pub(crate) inspections: Inspections,
    engine: Mutex<Option<Engine>>,
}

impl Member {
    /// Starts a member on a tokio runtime of its own, so that client load cannot delay heartbeats.
    pub(crate) async fn start(
        config: Config,
        network: TcpTransport,
        listener: Arc<dyn ApplyListener>,
        in_memory: Option<Machine>,
    ) -> Result<Self, Fault> {
        let starting = Self::spawn_start(config, network, listener, in_memory, DedicatedRuntime::new()?);
        starting.await.map_err(|error| Fault::Other(format!("could not start the member: {error}")))?
    }

    // Not an `async fn`, because its body, and with it all of openraft, would be compiled in each
    // crate that awaits it.
    fn spawn_start(
        config: Config,
        network: TcpTransport,
        listener: Arc<dyn ApplyListener>,
        in_memory: Option<Machine>,
        runtime: DedicatedRuntime,
    ) -> JoinHandle<Result<Self, Fault>> {
        let handle = runtime.handle();
        // Raft spawns all its tasks on the runtime on which it is created.
        runtime::spawn_on(&handle, async move {
            let started_at = Instant::now();
            let resources = first_id::open_or_renumber(&config, &network, in_memory).await?;
            listener.measured(Measurement::Opened(started_at.elapsed()));
            build_or_close(config, listener, resources, runtime).await
        })
    }

    /// Starts a member with the given log, state and network, on the current runtime.
    #[cfg(any(test, feature = "simulation"))]
    pub(crate) async fn start_with(
        resources: Resources,
        config: Config,
        listener: Arc<dyn ApplyListener>,
    ) -> Result<Self, Fault> {
        build_or_close(config, listener, resources, DedicatedRuntime::shared()).await
    }

    /// The Raft handle of a running member.
    pub(crate) fn raft(&self) -> Option<Raft> {
        self.engine.lock().as_ref().map(|engine| engine.node.raft.clone())
    }

    /// Transfers leadership to another member, if this one leads and another is ready.
    pub(crate) async fn transfer_leadership(&self) {
        if let Some(raft) = self.raft() {
            leader::transfer_leadership(&raft, &self.node.election).await;
        }
    }

    /// Begins a transfer to `successor`, unless this member has stopped. It runs on the member's
    /// own runtime, so that it completes even if the caller is cancelled.
    pub(crate) fn spawn_transfer(
        &self,
        successor: MemberId,
    ) -> Option<JoinHandle<Result<(), TransferRefusal>>> {
        let handle = self.engine.lock().as_ref()?.runtime.handle();
        let node = self.node.clone();
        let disk_limit = self.leader.disk_limit.clone();

        Some(runtime::spawn_on(&handle, async move {
            let RaftNode { raft, election, .. } = &*node;
            NamedSuccessor { raft, election, disk_limit: &disk_limit, successor }.transfer().await
        }))
    }

    pub(crate) fn sync_check(&self) -> SyncCheck {
        SyncCheck { node: self.node.clone(), peers: self.peers.clone() }
    }

    pub(crate) fn digest_comparison(&self) -> DigestComparison {
        DigestComparison { node: self.node.clone(), peers: self.peers.clone() }
    }

    pub(crate) fn feature_level_query(&self) -> FeatureLevelQuery {
        FeatureLevelQuery { peers: self.peers.clone(), raise: self.leader.feature_level_raise.clone() }
    }

    /// Stops the member and closes log and state. Further calls do nothing.
    pub(crate) async fn stop(&self) {
        let Some(engine) = self.engine.lock().take() else { return };
        let handle = engine.runtime.handle();

        // Raft cannot stop while it waits for a write.
        self.node.disk_space.stop_waiting();

        // On the member's own runtime, so that it completes even if the caller is cancelled.
        if let Err(error) = runtime::spawn_on(&handle, engine.shut_down()).await {
            warn!(%error, "member not stopped cleanly");
        }
    }
}

async fn build_or_close(
    config: Config,
    listener: Arc<dyn ApplyListener>,
    resources: Resources,
    runtime: DedicatedRuntime,
) -> Result<Member, Fault> {
    let close = resources.close.clone();
    let started = build(config, listener, resources, runtime).await;
    if started.is_err() {
        close.await;
    }

    started
}

/// Starts all parts, in the order that the introduction of this module explains.
async fn build(
    config: Config,
    listener: Arc<dyn ApplyListener>,
    resources: Resources,
    runtime: DedicatedRuntime,
) -> Result<Member, Fault> {
    reconcile::reconcile(&resources.log, &resources.progress).await?;
    let network = resources.network.clone();
    let close = resources.close.clone();
    let last_at_open = resources.log.last();

    // The hooks come first, because Raft may apply entries while it starts.
    let tasks = Tasks::default();
    let pending = Arc::new(PendingProposals::default());
    let timeouts = AdaptiveTimeouts::new(config.timeouts, config.sync_limit);
    let election = Election::new(config.member, timeouts, &resources.log);
    let (status_sender, status) = watch_channel::channel(Status::default());
    let leader_duties = LeaderDuties::new(
        &config,
        election.clone(),
        status.clone(),
        &resources.machine,
        resources.disk_space.clone(),
    );
    let session_touches = Arc::new(SessionTouches::new(config.member, config.boot));
    let cluster_id = Arc::new(resources.log.known_cluster_id().clone());
    let mut hooks: Vec<Arc<dyn ApplyHook>> = vec![session_touches.clone(), pending.clone(), cluster_id];
    hooks.extend(leader_duties.hooks());

    let started =
        StartedRaft::start(&config, election, status, &tasks, resources, hooks, listener.clone()).await?;
    let leader = leader_duties.start(&config, &tasks, &started, listener);
    let readiness = watch_channel::Sender::new(Readiness::AT_START);
    let reporter = status_reporter(&config, &started, pending.clone(), &status_sender, &readiness);
    tasks.spawn("publish the status", reporter.run(last_at_open));
    follow_status(&tasks, &started);

    let touch_sender = TouchSender {
        node: started.node.clone(),
        peers: started.peers.clone(),
        touches: session_touches.clone(),
        tracker: leader.session_tracker.clone(),
    };
    let read_index = follower_duties::start(
        &tasks,
        &started,
        pending.clone(),
        leader.sequencer.clone(),
        touch_sender.clone(),
        runtime.surrounding(),
    );

    let StartedRaft { node, peers, log, .. } = started;
    let engine = Engine {
        node: node.clone(),
        log: log.clone(),
        tasks: tasks.clone(),
        status: status_sender,
        pending: pending.clone(),
        touch_sender,
        close,
        runtime,
    };
    let member = Member {
        node: node.clone(),
        peers: peers.clone(),
        leader,
        pending,
        read_index,
        session_touches,
        inspections: Inspections { peers: peers.clone(), inspector: Arc::default() },
        engine: Mutex::new(Some(engine)),
    };

    tasks.spawn("compare the members", member.digest_comparison().run_repeatedly());
    let outvoting = diverged_logs::outvote(peers.clone(), member.read_index.clone(), node.leadership.clone());
    tasks.spawn("outvote other histories", outvoting);

    // The peer port opens last, because the peers' requests need all other parts.
    let service = PeerServiceParts {
        node: node.clone(),
        peers: peers.clone(),
        log: log.clone(),
        leader: member.leader.clone(),
        inspections: member.inspections.clone(),
    };
    if let Err(fault) = peer_port::listen(&config, &tasks, network, service).await {
        // The log is closed after its last user.
        drop(log);
        member.stop().await;
        return Err(fault);
    }

    let join_task = JoinTask { boot: config.boot, node, peers, log, readiness };
    tasks.spawn("join the ensemble", async { _ = join_task.run().await });
    Ok(member)
}

fn status_reporter(
    config: &Config,
    started: &StartedRaft,
    pending: Arc<PendingProposals>,
    status: &watch_channel::Sender<Status>,
    readiness: &watch_channel::Sender<Readiness>,
) -> StatusReporter {
    let StartedRaft { node, peers, log, role_changes, apply_failure } = started;
    StatusReporter {
        raft: node.raft.clone(),
        status: status.clone(),
        role_changes: role_changes.clone(),
        period: config.timeouts.election_max / 2,
        // A shorter limit would pass between two checks.
        sync_limit: config.sync_limit.max(config.timeouts.election_max),
        oldest_proposal_age: Box::new(move || pending.oldest_age()),
        election: node.election.clone(),
        log: log.clone(),
        feature_levels: peers.feature_levels().clone(),
        addresses: node.addresses.clone(),
        readiness: readiness.subscribe(),
        differences: peers.divergence_check().differences.clone(),
        apply_failure: apply_failure.clone(),
    }
}

/// Starts the tasks that act on changes of the status.
fn follow_status(tasks: &Tasks, started: &StartedRaft) {
    let StartedRaft { node, peers, .. } = started;
    tasks.spawn("ask for newer data", last_commit::probe(peers.clone(), node.status.clone()));

    let announcer = Announcer { node: node.clone(), peers: peers.clone() };
    tasks.spawn("announce the server lines", announcer.run());

    let report = MissingLeaderReport { node: node.clone(), peers: peers.clone() };
    tasks.spawn("report a missing leader", report.run());

    let status = node.status.clone();
    let is_lagging = move || status.borrow().lagging;
    let handover = Handover { raft: node.raft.clone(), election: node.election.clone(), is_lagging };
    tasks.spawn("hand over", handover.run(node.leadership.clone()));
}
