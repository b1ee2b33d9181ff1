//! Injects random faults into the processes, disks, clocks and network of a simulated ensemble.
//!
//! Most faults are single events, such as a crash. Some are short scripts that reach a state which
//! independent faults would rarely produce.
//!
//! [`FaultSchedule`] draws the faults of a seed, and [`inject_fault`] carries one out. Throughout
//! this file, `rng.chance(n)` is true in `n` of 1,000 cases, and bare times are milliseconds.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use runtime::injected_bugs::Bug;
use runtime::rng::SimRng;
use runtime::sim_process::TaskGroup;
use runtime::spawn_unowned;
use tokio::time::{Instant, sleep};

use super::cluster::SimCluster;
use super::link_faults;
use crate::peer::simulated::NetworkFaults;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FaultKind {
    Crash,
    /// All members crash at once.
    CrashAll,
    /// A member restarts with empty disks.
    LoseDisk,
    /// A bit of a member's log is flipped.
    DamageDisk,
    /// Writes to a member's log or state fail.
    FailDisk,
    SlowDisk,
    Partition,
    HealPartition,
    SlowNetwork,
    TransferLeadership,
    ShutDown,
    /// A member freezes for up to four seconds.
    Pause,
    /// Blocks either the Raft tasks or the tasks that serve clients, while the others keep running.
    BlockThread,
    /// A member's wall clock is set up to an hour ahead or behind.
    SetClock,
    /// The leader's disk hangs, and the leader crashes and restarts at once. The entries that it
    /// sent but did not write are then only on other members.
    StallLeader,
    /// A bare quorum continues without the others. Then one of its members loses its disk, and the
    /// rest of the quorum is down for a while.
    LoseQuorumMember,
    /// The leader is isolated for a while, and crashes when it is deposed.
    IsolateLeader,
    /// A new leader is elected and isolated, and all other members restart.
    RepeatElection,
    /// The leader receives the acknowledgements of an entry after another leader has been elected.
    LateReplies,
    /// One link carries heartbeats, but no entries.
    WrongMtu,
    /// One member, or each, moves far away from the others.
    Distance,
    /// For a while, host names resolve to the wrong members.
    WrongNames,
    /// For a while, host names do not resolve.
    NoNames,
}

/// The relative frequency of each fault, in a seed with all of them.
const FAULT_WEIGHTS: [(FaultKind, u64); 23] = [
    (FaultKind::Crash, 25),
    (FaultKind::CrashAll, 3),
    (FaultKind::LoseDisk, 5),
    (FaultKind::DamageDisk, 3),
    (FaultKind::FailDisk, 6),
    (FaultKind::SlowDisk, 4),
    (FaultKind::Partition, 22),
    (FaultKind::HealPartition, 8),
    (FaultKind::SlowNetwork, 4),
    (FaultKind::TransferLeadership, 6),
    (FaultKind::ShutDown, 4),
    (FaultKind::Pause, 6),
    (FaultKind::BlockThread, 4),
    (FaultKind::SetClock, 3),
    (FaultKind::StallLeader, 4),
    (FaultKind::LoseQuorumMember, 4),
    (FaultKind::IsolateLeader, 4),
    (FaultKind::RepeatElection, 3),
    (FaultKind::LateReplies, 6),
    (FaultKind::WrongMtu, 3),
    (FaultKind::Distance, 3),
    (FaultKind::WrongNames, 3),
    (FaultKind::NoNames, 3),
];

/// The faults of one seed. Each seed enables only some kinds. This finds both the bugs that need
/// one kind of fault many times and those that need several kinds together.
pub(crate) struct FaultSchedule {
    /// The enabled kinds, each with its weight.
    kinds: Vec<(FaultKind, u64)>,
    /// The longest pause between two faults, in milliseconds.
    pause_max: u64,
}

impl FaultSchedule {
    /// Selects the faults. If `with_reconfig` is set, the membership changes during the run. No
    /// disk is lost in that case, because a change may depend on the member that would lose it.
    pub(crate) fn new(rng: &SimRng, with_reconfig: bool) -> Self {
        let disk_losses = [FaultKind::LoseDisk, FaultKind::DamageDisk, FaultKind::LoseQuorumMember];
        let possible =
            FAULT_WEIGHTS.into_iter().filter(|(kind, _)| !with_reconfig || !disk_losses.contains(kind));
        // Enable 60% of the kinds, with varied weights. Crashes are always possible.
        let drawn = possible.filter(|_| rng.chance(600));
        let mut kinds: Vec<_> =
            drawn.map(|(kind, weight)| (kind, weight * rng.choose(&[1, 1, 2, 5]))).collect();
        kinds.push((FaultKind::Crash, 2));
        Self { kinds, pause_max: rng.choose(&[150, 400, 900]) }
    }

    /// Removes the `WrongNames` fault, for a scenario that controls name resolution itself.
    pub(crate) fn with_own_names(mut self) -> Self {
        self.kinds.retain(|(kind, _)| *kind != FaultKind::WrongNames);
        self
    }

    /// Favors the faults that reveal `bug`, for bugs that would otherwise survive hundreds of
    /// seeds.
    pub(crate) fn aimed_at(mut self, bug: Option<Bug>) -> Self {
        let revealing: &[FaultKind] = match bug {
            Some(Bug::VoteNotFlushed) => &[FaultKind::RepeatElection],
            Some(Bug::LagIgnored) => &[FaultKind::WrongMtu],
            Some(Bug::FailedWriteAcknowledged) => &[FaultKind::FailDisk, FaultKind::CrashAll],
            Some(Bug::PurgedAtStart) => &[FaultKind::CrashAll],
            Some(Bug::AcknowledgementsMisdated) => &[FaultKind::LateReplies],
            Some(Bug::WrongPartyKept) => &[FaultKind::WrongNames],
            _ => &[],
        };
        self.kinds.extend(revealing.iter().map(|kind| (*kind, 1_000)));
        self
    }

    /// Draws a kind, with a probability in proportion to its weight.
    fn draw(&self, rng: &SimRng) -> FaultKind {
        let mut left = rng.in_range(0..self.kinds.iter().map(|(_, weight)| weight).sum());
        for (kind, weight) in &self.kinds {
            match left.checked_sub(*weight) {
                Some(rest) => left = rest,
                None => return *kind,
            }
        }
        FaultKind::Crash
    }

    /// Injects faults for `time`.
    pub(crate) async fn inject(&self, cluster: &Arc<SimCluster>, time: Duration) {
        let end = Instant::now() + time;
        while Instant::now() < end && !cluster.checker.has_violation() {
            sleep(cluster.rng.millis(5..self.pause_max)).await;
            let member = cluster.rng.in_range(1..cluster.size + 1);
            inject_fault(cluster, self.draw(&cluster.rng), member).await;
        }
    }
}

/// Injects one fault. `member` is a random victim, which some faults replace by the leader.
async fn inject_fault(cluster: &Arc<SimCluster>, kind: FaultKind, member: u64) {
    match kind {
        FaultKind::Crash => {
            let leader = cluster.leader().filter(|_| cluster.rng.chance(500));
            crash(cluster, leader.unwrap_or(member));
        }
        FaultKind::CrashAll => (1..=cluster.size).for_each(|member| crash(cluster, member)),
        FaultKind::LoseDisk if cluster.lose_disk(member) => cluster.start_later(member),
        FaultKind::DamageDisk if cluster.damage_disk(member) => cluster.start_later(member),
        FaultKind::LoseDisk | FaultKind::DamageDisk => {}
        FaultKind::FailDisk => cluster.fail_disk(member, cluster.rng.chance(700)),
        FaultKind::SlowDisk => {
            let slow = cluster.rng.choose(&[1, 5, 30, 200]);
            cluster.checker.record_fault("disks slowed", &[member, slow]);
            cluster.set_disk_latency(member, 0..slow, 0..cluster.rng.choose(&[1, 20, 500]));
        }
        FaultKind::Partition => partition(cluster),
        FaultKind::HealPartition => cluster.network.partition([]),
        FaultKind::SlowNetwork => {
            let faults = NetworkFaults {
                delay: 0..cluster.rng.choose(&[1, 2, 5, 20, 80]),
                late: cluster.rng.choose(&[0, 5, 50]),
                lost: cluster.rng.choose(&[0, 2, 20]),
                duplicated: cluster.rng.choose(&[0, 20, 200]),
            };
            cluster.checker.record_fault("networks slowed", &[faults.delay.end, faults.late, faults.lost]);
            cluster.network.set_faults(faults);
        }
        FaultKind::TransferLeadership => transfer_leadership(cluster),
        FaultKind::ShutDown => {
            let cluster = cluster.clone();
            spawn_unowned(async move {
                cluster.shut_down(member).await;
                cluster.start_later(member);
            });
        }
        FaultKind::Pause | FaultKind::BlockThread => {
            let leader = cluster.leader().filter(|_| cluster.rng.chance(500));
            let groups = [TaskGroup::Clients, TaskGroup::Clients, TaskGroup::Raft];
            let exempt = (kind == FaultKind::BlockThread).then(|| cluster.rng.choose(&groups));
            pause(cluster, leader.unwrap_or(member), exempt);
        }
        FaultKind::SetClock => {
            let ahead = i64::try_from(cluster.rng.in_range(0..7_200_000)).unwrap_or(0) - 3_600_000;
            if let Some(running) = cluster.running(member) {
                cluster.checker.record_fault("clocks set", &[member]);
                running.process.set_clock(ahead);
            }
        }
        FaultKind::StallLeader => stall_leader(cluster).await,
        FaultKind::LoseQuorumMember => lose_quorum_member(cluster).await,
        FaultKind::IsolateLeader => isolate_leader(cluster).await,
        FaultKind::RepeatElection => repeat_election(cluster).await,
        FaultKind::LateReplies => link_faults::deliver_replies_late(cluster).await,
        FaultKind::WrongMtu => link_faults::stall_entries(cluster, member).await,
        FaultKind::Distance => link_faults::add_distance(cluster, member),
        FaultKind::WrongNames => link_faults::mix_up_names(cluster, member).await,
        FaultKind::NoNames => link_faults::fail_lookups(cluster),
    }
}

/// Ends all faults.
pub(crate) fn end_faults(cluster: &Arc<SimCluster>) {
    cluster.checker.record("fault phases ended", &[]);
    cluster.network.partition([]);
    cluster.network.close_ports([]);
    cluster.network.stall_large_messages([]);
    cluster.network.limit_bandwidth([], 1);
    cluster.clear_network_faults();

    for member in 1..=cluster.size {
        cluster.set_disk_latency(member, 0..2, 0..2);
        cluster.log(member).set_hangs(false);
        if cluster.has_failed(member) {
            cluster.crash(member);
        }
        cluster.repair_disks(member);
        match cluster.running(member) {
            Some(running) => running.process.resume(),
            None => cluster.start_after(member, Duration::ZERO),
        }
    }
}

fn crash(cluster: &Arc<SimCluster>, member: u64) {
    cluster.checker.record_fault("crashes", &[member]);
    cluster.crash_either_way(member);
    cluster.start_later(member);
}

async fn stall_leader(cluster: &Arc<SimCluster>) {
    let Some(leader) = cluster.leader() else { return };
    cluster.checker.record_fault("leaders stalled", &[leader]);
    cluster.set_disk_latency(leader, 300..600, 0..1);
    sleep(cluster.rng.millis(50..250)).await;
    cluster.crash(leader);
    cluster.set_disk_latency(leader, 0..1, 0..1);
    cluster.start_after(leader, Duration::ZERO);
}

async fn lose_quorum_member(cluster: &Arc<SimCluster>) {
    let Some(leader) = cluster.leader() else { return };
    // The leader and the voters with the next ids.
    let quorum: Vec<u64> =
        (0..=cluster.voters / 2).map(|other| (leader - 1 + other) % cluster.voters + 1).collect();
    cluster.checker.record_fault("quorums reduced", &quorum);
    cluster.partition(&quorum.iter().copied().collect());

    sleep(cluster.rng.millis(300..900)).await;
    if cluster.lose_disk(quorum[1]) {
        cluster.start_after(quorum[1], Duration::ZERO);
        for member in quorum.iter().filter(|member| **member != quorum[1]) {
            cluster.crash(*member);
            cluster.start_after(*member, cluster.rng.millis(2_000..4_000));
        }
    }
    cluster.network.partition([]);
}

async fn isolate_leader(cluster: &Arc<SimCluster>) {
    let Some(leader) = cluster.leader() else { return };
    cluster.checker.record_fault("leaders deposed", &[leader]);
    cluster.partition(&BTreeSet::from([leader]));
    sleep(cluster.rng.millis(500..2_000)).await;
    cluster.network.partition([]);
    sleep(cluster.rng.millis(0..150)).await;
    cluster.crash(leader);
    cluster.start_after(leader, cluster.rng.millis(0..50));
}

async fn repeat_election(cluster: &Arc<SimCluster>) {
    let Some(old) = cluster.leader() else { return };
    cluster.checker.record_fault("elections repeated", &[old]);
    cluster.crash(old);

    let mut checks_left = 150;
    let new = loop {
        sleep(Duration::from_millis(10)).await;
        checks_left -= 1;
        match cluster.leader() {
            Some(new) => break new,
            None if checks_left == 0 || cluster.checker.has_violation() => {
                return cluster.start_after(old, Duration::ZERO);
            }
            None => {}
        }
    };

    for member in (1..=cluster.size).filter(|member| *member != new) {
        cluster.crash(member);
        cluster.start_after(member, Duration::ZERO);
    }

    cluster.partition(&BTreeSet::from([new]));
    sleep(cluster.rng.millis(1_000..1_800)).await;
    cluster.network.partition([]);
}

/// Cuts links in one of six patterns, which the names of the events describe.
fn partition(cluster: &SimCluster) {
    let members: Vec<u64> = (1..=cluster.size).collect();
    let isolated = cluster.leader().filter(|_| cluster.rng.chance(500));
    let isolated = isolated.unwrap_or_else(|| cluster.rng.choose(&members));
    let other = cluster.rng.choose(&members);
    // One random bit for each member selects its side.
    let sides = cluster.rng.next_u64();
    let side = |member: u64| sides >> member & 1;

    let all = || cluster.links();
    let (kind, cut): (_, Vec<(u64, u64)>) = match cluster.rng.in_range(0..6) {
        0 => (
            "members isolated",
            all().filter(|(from, to)| (*from == isolated) != (*to == isolated)).collect(),
        ),
        1 => ("outgoing links cut", all().filter(|(from, _)| *from == isolated).collect()),
        2 => ("incoming links cut", all().filter(|(_, to)| *to == isolated).collect()),
        3 => ("network partitions", all().filter(|(from, to)| side(*from) != side(*to)).collect()),
        4 => {
            // The member `other` still reaches both sides.
            let apart = |from: u64, to: u64| side(from) != side(to) && ![from, to].contains(&other);
            ("partitions with a bridge", all().filter(|(from, to)| apart(*from, *to)).collect())
        }
        _ => ("random links cut", all().filter(|_| cluster.rng.chance(300)).collect()),
    };
    cluster.checker.record_fault(kind, &[isolated, other]);

    // If a firewall resets the connections, a live leader is replaced long before its lease ends.
    if cluster.rng.chance(300) {
        cut.iter().for_each(|(from, to)| cluster.network.close_connections(*from, *to));
    }
    cluster.network.partition(cut);
}

fn transfer_leadership(cluster: &SimCluster) {
    let Some(running) = cluster.leader().and_then(|leader| cluster.running(leader)) else { return };
    cluster.checker.record_fault("leadership transfers", &[running.process.member]);
    let consensus = running.consensus.clone();
    drop(running.process.spawn(async move { consensus.transfer_leadership().await }));
}

/// Pauses a member for a random time. The `exempt` group of its tasks keeps running.
fn pause(cluster: &SimCluster, member: u64, exempt: Option<TaskGroup>) {
    let Some(running) = cluster.running(member) else { return };
    cluster.checker.record_fault(if exempt.is_some() { "threads blocked" } else { "pauses" }, &[member]);
    running.process.pause_except(exempt);

    let time = cluster.rng.millis(20..4_000);
    spawn_unowned(async move {
        sleep(time).await;
        running.process.resume();
    });
}
