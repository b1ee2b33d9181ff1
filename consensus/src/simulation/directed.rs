//! Runs a simulated ensemble whose faults are injected by a test in another crate.
//!
//! The random simulation chooses its own faults. Here the test chooses them, through [`Controls`].

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use runtime::injected_bugs::Bug;
use runtime::rng::SimRng;
use runtime::{ElectionTimeouts, LogRetention};
use tokio::time::sleep;

use super::cluster::SimCluster;
use super::run::{SimResult, record_run, supervise};
use super::workload::{SimContext, Workload};

/// Bugs that `make simulate-sessions SIMULATION=recurring` finds: a session ends too early, or too
/// late.
pub const SESSION_CLOCK_BUGS: [Bug; 2] = [Bug::SessionsAgeInOutage, Bug::ElectionRenewsSessions];

/// Bugs that `make simulate-sessions SIMULATION=session_lease` finds.
pub const LEASE_BUGS: [Bug; 1] = [Bug::LeaseTooLong];

/// Bugs that `make simulate-sessions SIMULATION=linearizable` finds.
pub const LINEARIZABILITY_BUGS: [Bug; 1] = [Bug::ReadJoinsEarlierIndex];

/// Bugs that `make simulate-sessions SIMULATION=read_waits` finds: a read waits without a cause, or
/// does not wait.
pub const READ_WAIT_BUGS: [Bug; 2] = [Bug::SessionEndTouchesAllReads, Bug::SessionEndTouchesNoRead];

/// The `tickTime`, the `syncLimit` and the network round trips of an ensemble.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Configuration {
    /// A `tickTime` of 500 ms, a `syncLimit` of 5 s, and members close to each other.
    Usual,
    /// Like `Usual`, with a single server.
    Single,
    /// Like `Usual`, with a `syncLimit` of 30 s.
    LongSyncLimit,
    /// Drawn from the seed.
    Drawn,
    /// Like `Drawn`, but as in production, no member needs a snapshot without a fault, and no
    /// message waits for the arrival of an earlier one.
    DrawnWithRoom,
}

/// The controls of a running ensemble.
pub struct Controls(Arc<SimCluster>);

/// Starts members with the default election timeouts, and runs `test` once all of them serve. The
/// `workload` is notified of the members, but its `start` is not called.
pub fn run_directed(
    seed: u64,
    bug: Option<Bug>,
    verbose: bool,
    configuration: Configuration,
    workload: Arc<dyn Workload>,
    test: &dyn Fn(SimContext, Controls) -> LocalBoxFuture<'static, ()>,
) -> SimResult {
    record_run(verbose, async |checker| {
        let mut cluster = SimCluster::new(SimRng::new(seed), checker, bug, false, workload);
        let unstarted = Arc::get_mut(&mut cluster).expect("no task has the cluster yet");
        unstarted.timeouts = ElectionTimeouts::default();
        unstarted.sync_limit = Duration::from_secs(5);
        match configuration {
            Configuration::Usual => {}
            Configuration::Single => [unstarted.voters, unstarted.observers, unstarted.size] = [1, 0, 1],
            Configuration::LongSyncLimit => unstarted.sync_limit = Duration::from_secs(30),
            Configuration::Drawn => unstarted.draw_configuration(),
            Configuration::DrawnWithRoom => {
                unstarted.draw_configuration();
                unstarted.network.pipeline_streams(usize::MAX);
                unstarted.retention =
                    LogRetention { snapshot_every: 10_000, keep: 10_000, bytes_max: u64::MAX };
            }
        }

        cluster.clear_network_faults();
        cluster.builds.set_raise_after(Some(Duration::ZERO));
        supervise(cluster.clone());

        let controls = Controls(cluster.clone());
        (1..=cluster.size).for_each(|member| controls.start(member));
        while !(1..=cluster.size)
            .all(|member| controls.serves(member) && !cluster.log(member).is_recovering())
        {
            sleep(Duration::from_millis(50)).await;
        }

        test(SimContext::new(cluster.clone()), controls).await;
        cluster.check_members();
    })
}

impl Controls {
    /// The number of voters. They have the lowest ids.
    pub fn voters(&self) -> u64 {
        self.0.voters
    }

    /// The `tickTime` of the members.
    pub fn tick(&self) -> Duration {
        self.0.tick
    }

    /// The `syncLimit` of the members.
    pub fn sync_limit(&self) -> Duration {
        self.0.sync_limit
    }

    /// The round trip from this member to a voter.
    pub fn round_trip(&self, member: u64) -> Duration {
        self.0.round_trip(member)
    }

    /// A member that considers itself the leader.
    pub fn leader(&self) -> Option<u64> {
        self.0.leader()
    }

    /// Whether this member accepts clients.
    pub fn serves(&self, member: u64) -> bool {
        self.0.running(member).is_some_and(|running| running.serves())
    }

    /// Cuts each of these members off from all others, and restores the other links.
    pub fn isolate(&self, members: &[u64]) {
        self.0.checker.record_fault("partitions", members);
        self.0
            .network
            .partition(self.0.links().filter(|(from, to)| members.contains(from) || members.contains(to)));
    }

    /// Cuts this group off from the other members, and restores the other links.
    pub fn separate(&self, group: &[u64]) {
        self.0.checker.record_fault("partitions", group);
        self.0
            .network
            .partition(self.0.links().filter(|(from, to)| group.contains(from) != group.contains(to)));
    }

    /// Closes all connections between this member and the others.
    pub fn reset_connections(&self, member: u64) {
        self.0.checker.record_fault("connections reset", &[member]);
        (1..=self.0.size).for_each(|other| self.0.network.close_connections(member, other));
    }

    /// Blocks the entries and proposals that this member sends. Its heartbeats still pass.
    pub fn stall_entries(&self, member: u64) {
        self.0.checker.record_fault("entries stalled", &[member]);
        self.0.network.stall_large_messages(self.0.links().filter(|(from, _)| *from == member));
    }

    /// Makes every fsync of every log hang, or ends that fault.
    pub fn set_disks_stalled(&self, is_stalled: bool) {
        self.0.checker.record_fault("disks stalled", &[is_stalled.into()]);
        (1..=self.0.size).for_each(|member| self.0.log(member).set_hangs(is_stalled));
    }

    /// Freezes or resumes a member.
    pub fn set_paused(&self, member: u64, is_paused: bool) {
        self.0.checker.record_fault("pauses", &[member, is_paused.into()]);
        let Some(running) = self.0.running(member) else { return };
        if is_paused { running.process.pause_except(None) } else { running.process.resume() }
    }

    /// Makes each fsync on all members take this long.
    pub fn set_fsync_time(&self, millis: u64) {
        (1..=self.0.size).for_each(|member| self.0.set_disk_latency(member, millis..millis + 1, 0..2));
    }

    /// Kills a member, or cuts its power.
    pub fn crash(&self, member: u64) {
        self.0.checker.record_fault("crashes", &[member]);
        self.0.crash_either_way(member);
    }

    /// Starts a member unless it is already running.
    pub fn start(&self, member: u64) {
        self.0.start_after(member, Duration::ZERO);
    }
}
