//! Runs the members of a simulated ensemble, and keeps their disks while they are down.
//!
//! [`SimCluster`] is the handle through which tests start, crash and inspect members. Neighboring
//! files add more methods to it, such as `disks.rs` and `copies.rs`.
//!
//! Members are addressed by the number of their *machine*, from 1 to `size`. That is also the
//! member's id, unless a scenario gives a machine the id or the disks of another. A *spare* is a
//! machine that is not in the initial configuration.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use machine::{EntryFlags, Machine};
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use proto::{MemberId, Zxid};

use super::apply_recorder::{ApplyRecorder, check_leaders, state_check};
use super::builds::{BuildSchedule, MemberBuild};
pub(crate) use super::member::RunningMember;
use super::member::SimMember;
use super::server_lines::server_list;
use super::workload::{MemberHandle, Workload};
use crate::lifecycle::Member;
use crate::lifecycle::reconcile::is_log_old;
use crate::lifecycle::resources;
use crate::lifecycle::resources::Resources;
use crate::peer::simulated::{NetworkFaults, SimNetwork};
use crate::{Consensus, Role};
use proto::server_list::parse_member_line;
use runtime::injected_bugs::Bug;
use runtime::invariant_checker::InvariantChecker;
use runtime::rng::SimRng;
use runtime::sim_process::SimProcess;
use runtime::spawn_unowned;
use runtime::{Config, ContainerCleanup, ElectionTimeouts, Fault, LogRetention};
use storage::cluster_id::check_same_cluster;
use storage::{log, state};

/// The election timeouts of most seeds.
const TIMING: ElectionTimeouts = ElectionTimeouts {
    heartbeat: Duration::from_millis(100),
    election_min: Duration::from_millis(300),
    election_max: Duration::from_millis(600),
};

/// The `syncLimit` of most scenarios.
pub(super) const SYNC_LIMIT: Duration = Duration::from_secs(1);

/// A simulated ensemble with its network and disks.
pub(crate) struct SimCluster {
    pub(crate) rng: SimRng,
    pub(crate) checker: Arc<InvariantChecker>,
    pub(crate) network: SimNetwork,
    /// The bug that is injected into all members, if any.
    pub(crate) bug: Option<Bug>,
    /// Number of voters at the start. They have the lowest ids.
    pub(crate) voters: u64,
    /// Number of observers at the start. They have the next ids.
    pub(super) observers: u64,
    /// Number of all members that may exist, including the spares that a reconfiguration can add.
    pub(crate) size: u64,
    pub(super) retention: LogRetention,
    pub(super) timeouts: ElectionTimeouts,
    pub(super) tick: Duration,
    pub(super) sync_limit: Duration,
    pub(super) distances: Distances,
    /// Whether the members have small limits. See [`runtime::tiny_stores`].
    pub(super) has_tiny_stores: bool,
    /// What another crate runs on top of the members.
    pub(super) workload: Arc<dyn Workload>,
    /// The disks and the process of each machine, by its number.
    pub(super) sim_members: Mutex<BTreeMap<u64, SimMember>>,
    /// Decides which members start with the previous build.
    pub(super) builds: BuildSchedule,
    /// The newest zxid that any client has received in an answer.
    acknowledged: Mutex<u64>,
    /// The next connection number for this crate's clients. A workload uses lower numbers.
    pub(super) connections: AtomicU64,
    /// Tells the clients to stop.
    pub(crate) is_over: AtomicBool,
}

/// The network round-trip times without faults.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Distances {
    pub(super) between_voters: Duration,
    pub(super) to_observers: Duration,
}

impl SimCluster {
    /// Creates an ensemble whose size, network and log retention are drawn from `rng`. With
    /// `with_reconfig`, it gets one or two spares. No member is running yet.
    pub(crate) fn new(
        rng: SimRng,
        checker: Arc<InvariantChecker>,
        bug: Option<Bug>,
        with_reconfig: bool,
        workload: Arc<dyn Workload>,
    ) -> Arc<Self> {
        let voters = rng.choose(&[3, 3, 3, 5, 4]);
        let observers = rng.choose(&[0, 0, 1]);
        let spares = if with_reconfig { rng.in_range(1..3) } else { 0 };
        Self::with_size(rng, checker, bug, [voters, observers, spares], workload)
    }

    /// Like [`Self::new`], with these numbers of machines.
    pub(super) fn with_size(
        rng: SimRng,
        checker: Arc<InvariantChecker>,
        bug: Option<Bug>,
        [voters, observers, spares]: [u64; 3],
        workload: Arc<dyn Workload>,
    ) -> Arc<Self> {
        let size = voters + observers + spares;
        let faults = NetworkFaults {
            delay: 0..rng.choose(&[1, 2, 4, 8]),
            late: rng.choose(&[0, 2, 10]),
            lost: 0,
            duplicated: 20,
        };
        let network = SimNetwork::new(SimRng::new(rng.next_u64()), checker.clone(), faults);

        let snapshot_every = rng.choose(&[4, 10, 25, 60, 1_000]);
        let retention = LogRetention {
            snapshot_every,
            keep: rng.in_range(1..snapshot_every),
            bytes_max: if rng.in_range(1..20) < 3 { 50_000 } else { u64::MAX },
        };

        let sim_member = |id| SimMember {
            id,
            edited_file: None,
            log: log::simulated::SimLogDisk::new(bug == Some(Bug::AcknowledgedBeforeSync)),
            state: state::simulated::SimStateDisk::default(),
            is_damaged: false,
            has_unrelated_volumes: false,
            build: MemberBuild::default(),
            process: None,
            running: None,
        };
        let sim_members = (1..=size).map(|member| (member, sim_member(member))).collect();
        Arc::new(Self {
            rng,
            checker,
            network,
            bug,
            voters,
            observers,
            size,
            retention,
            timeouts: TIMING,
            tick: Duration::from_millis(500),
            sync_limit: SYNC_LIMIT,
            distances: Distances::default(),
            has_tiny_stores: false,
            workload,
            sim_members: Mutex::new(sim_members),
            builds: BuildSchedule::default(),
            acknowledged: Mutex::new(0),
            connections: AtomicU64::new(1 << 32),
            is_over: AtomicBool::new(false),
        })
    }

    /// Starts a member unless it is already running. Returns when it has joined the ensemble.
    pub(crate) async fn start(self: Arc<Self>, member: u64) {
        let boot = self.rng.next_u64();
        let (process, log, state, has_unrelated_volumes) = {
            let mut sim_members = self.sim_members.lock();
            let sim_member = sim_members.get_mut(&member).expect("the member exists");
            if sim_member.process.is_some() {
                return;
            }
            let process = SimProcess::new(
                member,
                self.checker.clone(),
                self.bug,
                self.has_tiny_stores,
                self.rng.next_u64(),
            );
            sim_member.process = Some(process.clone());
            sim_member.build =
                self.builds.next_build(sim_member.build, member <= self.voters, &self.checker, &self.rng);
            sim_member.repair_disks();
            (process, sim_member.log.clone(), sim_member.state.clone(), sim_member.has_unrelated_volumes)
        };

        self.checker.record("starts", &[member]);
        self.checker.forget_history(member);
        let listener = self.workload.member_starts(MemberId::new(member), boot);
        let recorder = ApplyRecorder::new(member, self.checker.clone(), listener);

        let starting = {
            let config = self.config(member, boot);
            let network = self.network.transport_of(member);
            let process = process.clone();
            let recorder = recorder.clone();
            let checker = self.checker.clone();
            async move {
                // The member does not exist yet when its state is opened, so the check gets it
                // later.
                let own = Arc::new(OnceLock::new());
                let checksum_listener = state_check(member, own.clone(), checker.clone());
                let log_disk = log;
                let (mut log, mut close_log) = log_disk.open(&process)?;
                let (store, machine, progress) = state.open(&process, checksum_listener)?;
                check_same_cluster(log.known_cluster_id(), &machine)?;

                // As `resources::open` does.
                let was_complete = state.mark_complete(false);
                if is_log_old(&log, &progress) {
                    checker.record("old logs moved aside", &[member]);
                    if !has_unrelated_volumes && process.bug.is_none() {
                        checker
                            .report_violation(&format!("member {member} takes its own log for an old one"));
                    }

                    drop(log);
                    close_log.await;
                    if was_complete {
                        log_disk.replace();
                    } else {
                        log_disk.recover();
                    }
                    (log, close_log) = log_disk.open(&process)?;
                    check_same_cluster(log.known_cluster_id(), &machine)?;
                }

                let store_to_close = store.clone();
                let (closing_log, last_at_open) = (log.clone(), log.last());
                let disk_space = Arc::default();
                let close = resources::close_future(async move {
                    let lacks_entries = closing_log.may_have_lost_votes();
                    drop(closing_log);
                    close_log.await;
                    let durable = store_to_close.close();
                    state.mark_complete(durable.is_some() && durable >= last_at_open && !lacks_entries);
                });
                let resources = Resources { log, store, machine, progress, network, disk_space, close };
                let started = Arc::new(Member::start_with(resources, config, recorder).await?);
                let _ = own.set(Arc::downgrade(&started));
                Ok(Consensus { member: started })
            }
        };

        match process.spawn(starting).await {
            Ok(Ok(consensus)) => {
                self.on_started(member, RunningMember { process, boot, consensus, recorder });
            }
            Ok(Err(fault)) => self.on_start_failed(member, &process, &fault),
            // The member was killed during its start.
            Err(error) if error.is_cancelled() => {}
            Err(error) => self.checker.report_violation(&format!("member {member} does not start: {error}")),
        }
    }

    /// Records that a member is running, unless its process was killed in the meantime.
    fn on_started(&self, member: u64, running: RunningMember) {
        let mut sim_members = self.sim_members.lock();
        let sim_member = sim_members.get_mut(&member).expect("the member exists");
        if !sim_member.process.as_ref().is_some_and(|current| Arc::ptr_eq(current, &running.process)) {
            return;
        }

        if sim_member.is_damaged {
            self.checker.report_violation(&format!("member {member} starts with a damaged log"));
        }

        if let Some(raft) = running.consensus.member.raft() {
            drop(running.process.spawn(check_leaders(member, raft, self.checker.clone())));
        }
        let handle = MemberHandle::new(running.process.clone(), running.boot);
        let consensus = running.consensus.clone();
        sim_member.running = Some(running);
        drop(sim_members);
        self.workload.member_joined(handle, consensus);
    }

    /// Handles a failed start. It is a violation unless an injected disk fault explains it.
    fn on_start_failed(self: &Arc<Self>, member: u64, process: &Arc<SimProcess>, fault: &Fault) {
        let (is_damaged, has_unrelated_volumes, has_failed) = {
            let sim_members = self.sim_members.lock();
            let sim_member = &sim_members[&member];
            if !sim_member.process.as_ref().is_some_and(|current| Arc::ptr_eq(current, process)) {
                return;
            }
            (sim_member.is_damaged, sim_member.has_unrelated_volumes, sim_member.has_failed())
        };

        match fault {
            Fault::Damaged(_) if is_damaged => {
                self.checker.record("damaged logs detected", &[member]);
                self.crash(member);
                self.wipe_disks(member);
            }
            _ if has_failed => self.crash(member),
            _ if has_unrelated_volumes && fault.to_string().contains("corral recover") => {
                self.checker.record("unrelated volumes recovered", &[member]);
                return self.recover(member);
            }
            _ => return self.checker.report_violation(&format!("member {member} does not start: {fault}")),
        }
        self.start_later(member);
    }

    /// Builds the configuration of the member that runs on this machine.
    fn config(&self, machine: u64, boot: u64) -> Config {
        let (member, build) = {
            let member = &self.sim_members.lock()[&machine];
            (member.id, member.build)
        };

        Config {
            member: MemberId::new(member),
            boot,
            servers: server_list(&self.file(machine)),
            listen: Some(format!("member{machine}:1")),
            data_dir: PathBuf::new(),
            log_dir: PathBuf::new(),
            timeouts: self.timeouts,
            tick: self.tick,
            session_timeout_min: Duration::from_secs(1),
            sync_limit: self.sync_limit,
            retention: self.retention,
            sync_delay: Duration::ZERO,
            feature_levels: self.builds.config(build, self.bug),
            entry_flags: EntryFlags::RECONFIG_ENABLED,
            container_cleanup: ContainerCleanup {
                check_interval: Duration::from_secs(2),
                ..ContainerCleanup::default()
            },
            state_bytes_max: None,
            disk_reserve: 0,
        }
    }

    /// Restarts a member after a random delay, which may be zero.
    pub(crate) fn start_later(self: &Arc<Self>, member: u64) {
        let time = match self.rng.in_range(0..3) {
            0 => Duration::ZERO,
            1 => self.rng.millis(1..100),
            _ => self.rng.millis(300..3_000),
        };
        self.start_after(member, time);
    }

    /// Restarts a member after `time`.
    pub(crate) fn start_after(self: &Arc<Self>, member: u64, time: Duration) {
        let cluster = self.clone();
        spawn_unowned(async move {
            tokio::time::sleep(time).await;
            cluster.start(member).await;
        });
    }

    /// Returns a member if it is running.
    pub(crate) fn running(&self, member: u64) -> Option<RunningMember> {
        self.sim_members.lock().get(&member)?.running.clone()
    }

    /// Returns all running members.
    pub(crate) fn all_running(&self) -> BTreeMap<u64, RunningMember> {
        let sim_members = self.sim_members.lock();
        sim_members
            .iter()
            .filter_map(|(member, sim_member)| Some((*member, sim_member.running.clone()?)))
            .collect()
    }

    /// Returns a member that considers itself the leader.
    pub(crate) fn leader(&self) -> Option<u64> {
        let running = self.all_running();
        let leads = |node: &RunningMember| node.consensus.status().borrow().role == Role::Leader;
        running.into_iter().find(|(_, node)| leads(node)).map(|(member, _)| member)
    }

    /// The published members according to the most advanced state, and whether each votes.
    pub(crate) fn members(&self) -> BTreeMap<u64, bool> {
        let running = self.all_running();
        let newest = running.values().max_by_key(|node| node.consensus.read(Machine::last_zxid));
        let published = newest.into_iter().flat_map(|node| node.consensus.read(Machine::member_list));
        let published: BTreeMap<u64, bool> = published
            .filter_map(|line| parse_member_line(&line))
            .map(|(id, line)| (id.get(), !line.observer))
            .collect();
        if published.is_empty() { self.first_members() } else { published }
    }

    /// The members at the start, and whether each votes.
    pub(super) fn first_members(&self) -> BTreeMap<u64, bool> {
        (1..=self.voters + self.observers).map(|member| (member, member <= self.voters)).collect()
    }

    /// Kills a member. It loses all data that it has not fsynced, and its connections are closed.
    pub(crate) fn crash(&self, member: u64) {
        self.crash_with(member, SimNetwork::crash);
    }

    /// Like `crash`, but half of the time the connections go silent instead of closing, as after a
    /// power loss.
    pub(crate) fn crash_either_way(&self, member: u64) {
        self.crash_with(member, self.rng.choose(&[SimNetwork::crash, SimNetwork::cut_power]));
    }

    /// Like `crash`, with `disconnect` as the effect on the network.
    pub(crate) fn crash_with(&self, member: u64, disconnect: fn(&SimNetwork, u64)) {
        let mut sim_members = self.sim_members.lock();
        let sim_member = sim_members.get_mut(&member).expect("the member exists");
        let Some(process) = sim_member.process.take() else { return };

        sim_member.running = None;
        process.kill();
        self.workload.member_stopped(MemberId::new(member));
        sim_member.log.crash(&self.rng);
        sim_member.state.crash(&self.rng, self.bug);
        drop(sim_members);
        disconnect(&self.network, member);
    }

    /// Shuts a member down gracefully.
    pub(crate) async fn shut_down(&self, member: u64) {
        let Some(running) = self.running(member) else { return };
        self.checker.record_fault("shutdowns", &[member]);
        self.sim_members.lock().get_mut(&member).expect("the member exists").running = None;

        let consensus = running.consensus.clone();
        let clients = self.workload.member_leaves(MemberId::new(member));
        let leaving = async move {
            consensus.transfer_leadership().await;
            clients.await;
            consensus.shutdown().await;
        };
        // A crash may interrupt the shutdown.
        let _ = running.process.spawn(leaving).await;

        let mut sim_members = self.sim_members.lock();
        let sim_member = sim_members.get_mut(&member).expect("the member exists");
        if let Some(process) = sim_member.process.take_if(|process| Arc::ptr_eq(process, &running.process)) {
            process.kill();
            self.workload.member_stopped(MemberId::new(member));
            // Changes that were not written at shutdown were only in memory.
            sim_member.state.crash(&self.rng, self.bug);
            drop(sim_members);
            self.network.crash(member);
        }
    }

    /// Checks all members for panics and faults, and restarts those that a failed disk has stopped.
    pub(crate) fn check_members(self: &Arc<Self>) {
        for (member, running) in self.all_running() {
            let Some(raft) = running.consensus.member.raft() else { continue };
            let stopped = raft.metrics().borrow_watched().running_state.clone();
            if running.process.has_panicked() {
                self.checker.report_violation(&format!("a task of member {member} has panicked"));
            }

            if self.restart_if_requested(member, &running) {
                continue;
            }

            let build = self.sim_members.lock()[&member].build;

            // Raft is running. The member still needs a restart if its build has become too old.
            let Err(fatal) = stopped else {
                if build.needs_upgrade(&self.checker) {
                    self.checker.record("members upgraded", &[member]);
                    self.crash(member);
                    self.start_later(member);
                }
                continue;
            };

            // Raft has stopped, which is a violation unless an injected fault explains it.
            let is_new = running.consensus.read(Machine::cluster).is_none();
            if !self.has_failed(member) && !build.explains(&fatal.to_string(), is_new) {
                self.checker.report_violation(&format!("member {member} has stopped: {fatal}"));
            }
            self.checker.record("members stopped by a fault", &[member]);
            self.crash(member);
            self.start_later(member);
        }
    }

    /// Records the zxid of an answer to a client.
    pub(crate) fn acknowledge(&self, zxid: Zxid) {
        let mut acknowledged = self.acknowledged.lock();
        *acknowledged = zxid.get().max(*acknowledged);
    }

    /// Forgets all acknowledged writes, because restored disks may have lost them.
    pub(super) fn forget_acknowledged(&self) {
        *self.acknowledged.lock() = 0;
    }

    /// The newest zxid that any client has received in an answer.
    pub(crate) fn acknowledged(&self) -> u64 {
        *self.acknowledged.lock()
    }

    pub(crate) fn finish(&self) {
        self.is_over.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Relaxed) || self.checker.has_violation()
    }

    /// All network links between members, in both directions.
    pub(crate) fn links(&self) -> impl Iterator<Item = (u64, u64)> {
        let size = self.size;
        (1..=size).flat_map(move |from| (1..=size).map(move |to| (from, to)))
    }

    /// Partitions the network: cuts all links between `some` members and the others.
    pub(crate) fn partition(&self, some: &BTreeSet<u64>) {
        self.network.partition(self.links().filter(|(from, to)| some.contains(from) != some.contains(to)));
    }
}

impl Drop for SimCluster {
    fn drop(&mut self) {
        self.network.clear();
    }
}
