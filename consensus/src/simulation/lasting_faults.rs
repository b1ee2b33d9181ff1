//! Injects one long-lasting fault, and requires the healthy majority to serve while it lasts.
//!
//! All other faults are brief, so an ensemble that merely waited for them to end would pass. Half
//! of the seeds therefore add this *liveness phase*, modeled on TigerBeetle's simulator.
//!
//! 1. Idle sessions are opened, which must survive the fault ([`LockHolders`]).
//! 2. One [`LastingFault`] hits a single voter, the *victim*, or all members.
//! 3. After the fault has outlasted all timeouts, a majority of the voters must answer a write.
//! 4. The fault ends.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use machine::Machine;
use runtime::sim_process::TaskGroup;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::client_connection::SessionClient;
use super::cluster::{RunningMember, SimCluster};
use super::faults::end_faults;
use super::lock_holders::{LockHolders, MOVING_TIMEOUT, STAYING_TIMEOUT};

/// The time that the ensemble gets to adapt to a fault, for example by electing another leader. A
/// majority must answer a write within this time plus `syncLimit` and [`snapshot_time`].
const ADAPTATION_MAX: Duration = Duration::from_secs(8);

/// A fault that a majority must outlast.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LastingFault {
    /// Each fsync on every member takes this many milliseconds.
    SlowDisks(u64),
    /// All members can send this many bytes per second.
    SlowLinks(u64),
    /// Every fsync of the victim hangs.
    HungDisk,
    /// The victim's Raft tasks are blocked, while its client tasks keep running.
    BlockedRaft,
    /// Nobody can connect to the victim, but its own requests pass.
    ClosedInbound,
    /// The victim cannot connect to anybody, but requests to it pass.
    ClosedOutbound,
    /// Only small messages of the victim arrive, as on a path with a wrong MTU.
    LargeMessagesLost,
    /// The victim and one other member cannot reach each other.
    CutLink,
    /// The victim reaches no other member.
    Isolated,
    /// The victim crashes, and only small messages pass between the others. They elect a leader
    /// that can commit nothing, as during a long catch-up. This is the one fault in which no
    /// majority can serve, so no write is required, but the idle sessions are still checked.
    Outage,
}

impl LastingFault {
    /// Begins the fault.
    pub(super) fn inject(self, cluster: &SimCluster, victim: u64) {
        let all = 1..=cluster.size;
        let (name, number) = match self {
            Self::SlowDisks(millis) => {
                all.for_each(|member| cluster.set_disk_latency(member, millis * 9 / 10..millis, 0..millis));
                ("lasting slow disks", millis)
            }
            Self::SlowLinks(bytes_per_second) => {
                cluster.network.limit_bandwidth(all, bytes_per_second);
                ("lasting slow links", bytes_per_second)
            }
            Self::HungDisk => {
                cluster.log(victim).set_hangs(true);
                ("lasting hung disks", victim)
            }
            Self::BlockedRaft => {
                cluster
                    .running(victim)
                    .inspect(|running| running.process.pause_except(Some(TaskGroup::Clients)));
                ("lasting blocked threads", victim)
            }
            Self::ClosedInbound => {
                cluster.network.close_ports(all.map(|caller| (caller, victim)));
                ("lasting closed inbound ports", victim)
            }
            Self::ClosedOutbound => {
                cluster.network.close_ports(all.map(|callee| (victim, callee)));
                ("lasting closed outbound ports", victim)
            }
            Self::LargeMessagesLost => {
                cluster.network.stall_large_messages(all.map(|receiver| (victim, receiver)));
                ("lasting losses of large messages", victim)
            }
            Self::CutLink => {
                let other = victim % cluster.voters + 1;
                cluster.network.partition([(victim, other), (other, victim)]);
                ("lasting cut links", victim)
            }
            Self::Isolated => {
                cluster.partition(&[victim].into());
                ("lasting isolations", victim)
            }
            Self::Outage => {
                cluster.network.stall_large_messages(cluster.links());
                cluster.crash(victim);
                ("lasting outages", victim)
            }
        };
        cluster.checker.record_fault(name, &[number]);
    }

    /// Whether the fault affects all members alike, and not a victim.
    fn hits_all(self) -> bool {
        matches!(self, Self::SlowDisks(_) | Self::SlowLinks(_))
    }
}

/// Runs the liveness phase on an ensemble in which all members serve, and ends the fault.
pub(super) async fn run(cluster: &Arc<SimCluster>) {
    let rng = &cluster.rng;
    let voters: Vec<u64> =
        cluster.members().into_iter().filter(|(_, votes)| *votes).map(|(id, _)| id).collect();
    // With fewer than three voters, or while one is still recovering its vote, the victim's peers
    // are not a majority.
    if voters.len() < 3 || voters.iter().any(|voter| cluster.log(*voter).is_recovering()) {
        return;
    }
    let Some(holders) = LockHolders::start(cluster, &voters).await else { return };

    // Choose the fault and its victim. The slowest fsync takes a third of `syncLimit`. The argument
    // of `chance` is per mille, so 300 is 30%.
    let slowest_fsync_ms = u64::try_from(cluster.sync_limit.as_millis()).unwrap_or(0) / 3;
    let any_fault = rng.choose(&[
        LastingFault::SlowDisks(slowest_fsync_ms / 4),
        LastingFault::SlowDisks(slowest_fsync_ms),
        LastingFault::SlowLinks(rng.choose(&[5_000, 20_000])),
        LastingFault::HungDisk,
        LastingFault::BlockedRaft,
        LastingFault::ClosedInbound,
        LastingFault::ClosedOutbound,
        LastingFault::LargeMessagesLost,
        LastingFault::CutLink,
        LastingFault::Isolated,
        LastingFault::Outage,
    ]);
    // Few seeds allow fsyncs that outlast an election, so those seeds favor slow disks.
    let outlasts_elections = cluster.sync_limit / 3 > 2 * cluster.timeouts.election_max;
    let fault = if outlasts_elections && rng.chance(300) {
        LastingFault::SlowDisks(slowest_fsync_ms)
    } else {
        any_fault
    };
    let victim = cluster.leader().filter(|_| rng.chance(700)).unwrap_or_else(|| rng.choose(&voters));

    if matches!(fault, LastingFault::SlowDisks(_)) {
        // A member may still serve on a heartbeat from before the last fault.
        sleep(Duration::from_secs(2)).await;
    }
    fault.inject(cluster, victim);
    if fault == LastingFault::ClosedInbound {
        holders.avoid(victim);
    }

    // The fault must outlast the session timeouts, and every wait that `syncLimit` bounds. A lock
    // holder that stays on one member has the short `STAYING_TIMEOUT`, and one that tries all
    // members has the longer `MOVING_TIMEOUT`. An outage must outlast the longer one too.
    let sessions = if fault == LastingFault::Outage { 2 * MOVING_TIMEOUT } else { 2 * STAYING_TIMEOUT };
    let end = Instant::now() + cluster.sync_limit.max(sessions) + rng.millis(0..2_000);
    if matches!(fault, LastingFault::SlowDisks(_)) {
        check_leader_stays(cluster, &voters, end).await;
    }
    sleep_until(end).await;

    // A slow ensemble must also be able to lose a member.
    if fault.hits_all() && rng.chance(500) {
        cluster.crash(victim);
    }
    let others: Vec<u64> = voters.iter().copied().filter(|voter| *voter != victim).collect();
    if fault != LastingFault::Outage && !majority_writes(cluster, voters.len(), &others, fault).await {
        let text = format!("no majority serves while {fault:?} lasts, with victim {victim}");
        cluster.checker.report_violation(&text);
    }

    end_faults(cluster);
    holders.finish(cluster).await;
}

/// Checks until `end` that every voter keeps its current leader.
async fn check_leader_stays(cluster: &SimCluster, voters: &[u64], end: Instant) {
    let leader_of = |member: &u64| cluster.running(*member)?.consensus.status().borrow().leader;
    let before: Vec<_> = voters.iter().map(leader_of).collect();
    while Instant::now() < end {
        if !voters.iter().map(leader_of).eq(before.iter().copied()) {
            return cluster.checker.report_violation("a voter has lost its leader to slow disks");
        }
        sleep(Duration::from_millis(50)).await;
    }
}

/// Whether a quorum of the `others` each open a session for a new client. If a link is cut, the
/// member at either end may be left out.
async fn majority_writes(cluster: &SimCluster, voters: usize, others: &[u64], fault: LastingFault) -> bool {
    let needed = voters / 2 + usize::from(fault != LastingFault::CutLink);
    let limit = ADAPTATION_MAX + cluster.sync_limit + snapshot_time(cluster, fault);
    let write_at = async |member: &u64| {
        // No other client has this number.
        let mut client = SessionClient::new((1 << 25) + member, 1_000).with_reply_timeout(limit);
        loop {
            if let Some(running) = cluster.running(*member).filter(RunningMember::serves)
                && matches!(client.connect(cluster, running).await, Ok(Some(_)))
            {
                return;
            }
            sleep(Duration::from_millis(50)).await;
        }
    };

    let writes: FuturesUnordered<_> = others.iter().map(write_at).collect();
    timeout(limit, writes.take(needed).count()).await.is_ok()
}

/// How long a slow link takes to send a snapshot to all other members. Some seeds retain so few
/// entries that a new leader must send snapshots before it can commit.
fn snapshot_time(cluster: &SimCluster, fault: LastingFault) -> Duration {
    /// A generous size of a znode, a session or a transaction of the simulated clients.
    const RECORD_BYTES: u64 = 100;

    let LastingFault::SlowLinks(bytes_per_second) = fault else { return Duration::ZERO };
    let count = |machine: &Machine| machine.records().count() as u64;
    let records =
        cluster.all_running().values().map(|running| running.consensus.read(count)).max().unwrap_or(0);
    Duration::from_secs((cluster.size - 1) * records * RECORD_BYTES / bytes_per_second)
}
