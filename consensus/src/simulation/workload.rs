//! Lets other crates run their own workloads on simulated members.
//!
//! The clients of this crate only propose and read. Another crate can run more of the server on top
//! of the simulated members, with one part in each member process. The workload checks its own
//! guarantees and reports violations.

use std::future::Future;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use machine::{Applied, Machine};
use proto::{MemberId, Zxid};
use runtime::rng::SimRng;
use runtime::sim_process::{SimProcess, TaskGroup};
use tokio::task::JoinHandle;

use super::cluster::SimCluster;
use crate::{ApplyListener, Consensus, Measurement};

/// A workload on the members of one simulation.
pub trait Workload: Send + Sync {
    /// Called when a member process starts. Returns the apply listener for that process.
    fn member_starts(&self, member: MemberId, boot: u64) -> Arc<dyn ApplyListener>;

    /// Called when the member has joined the ensemble.
    fn member_joined(&self, process: MemberHandle, consensus: Consensus);

    /// Called at a graceful shutdown. The future resolves when the member's clients are
    /// disconnected.
    fn member_leaves(&self, member: MemberId) -> BoxFuture<'static, ()>;

    /// Called when the member process has ended.
    fn member_stopped(&self, member: MemberId);

    /// Whether members may start with the previous build, and be upgraded later.
    fn has_previous_build(&self) -> bool {
        true
    }

    /// Called when the ensemble starts and clients may connect.
    fn start(&self, context: SimContext);

    /// Called when all faults have ended and every member serves. The future resolves when all
    /// clients have received everything that they are owed.
    fn finish(&self) -> BoxFuture<'static, ()>;
}

/// A running member process.
#[derive(Clone)]
pub struct MemberHandle {
    process: Arc<SimProcess>,
    boot: u64,
}

impl MemberHandle {
    pub(super) fn new(process: Arc<SimProcess>, boot: u64) -> Self {
        Self { process, boot }
    }

    /// The member's id.
    pub fn member(&self) -> MemberId {
        MemberId::new(self.process.member)
    }

    /// The number that identifies this run of the member.
    pub fn boot(&self) -> u64 {
        self.boot
    }

    /// Starts a task that serves clients. It is suspended and killed with this process.
    pub fn spawn<F>(&self, task: F) -> JoinHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        self.process.spawn_in(TaskGroup::Clients, Box::pin(task))
    }
}

/// Access to the simulation for a workload.
#[derive(Clone)]
pub struct SimContext {
    cluster: Arc<SimCluster>,
}

impl SimContext {
    pub(super) fn new(cluster: Arc<SimCluster>) -> Self {
        Self { cluster }
    }

    /// Creates a random number generator that repeats its choices for the same seed.
    pub fn rng(&self) -> SimRng {
        SimRng::new(self.cluster.rng.next_u64())
    }

    /// The number of members that may exist. Their ids start at 1.
    pub fn size(&self) -> u64 {
        self.cluster.size
    }

    /// Milliseconds since the simulation started.
    pub fn now(&self) -> u64 {
        self.cluster.checker.now()
    }

    /// Records the zxid of an answer to a client.
    pub fn acknowledge(&self, zxid: u64) {
        self.cluster.acknowledge(Zxid::new(zxid));
    }

    /// The newest zxid that any client has received in an answer.
    pub fn acknowledged(&self) -> u64 {
        self.cluster.acknowledged()
    }

    /// Records an event, which must be the same for the same seed.
    pub fn record(&self, event: &'static str, numbers: &[u64]) {
        self.cluster.checker.record(event, numbers);
    }

    /// Reports a violated guarantee. Only the first one is kept.
    pub fn report_violation(&self, violation: &str) {
        self.cluster.checker.report_violation(violation);
    }

    /// Whether a guarantee was violated, so that the simulation ends.
    pub fn has_violation(&self) -> bool {
        self.cluster.checker.has_violation()
    }
}

/// The empty workload, for simulations that use only this crate's clients.
pub(crate) struct NoWorkload;

impl Workload for NoWorkload {
    fn member_starts(&self, _: MemberId, _: u64) -> Arc<dyn ApplyListener> {
        Arc::new(Self)
    }

    fn member_joined(&self, _: MemberHandle, _: Consensus) {}

    fn member_leaves(&self, _: MemberId) -> BoxFuture<'static, ()> {
        Box::pin(std::future::ready(()))
    }

    fn member_stopped(&self, _: MemberId) {}

    fn start(&self, _: SimContext) {}

    fn finish(&self) -> BoxFuture<'static, ()> {
        Box::pin(std::future::ready(()))
    }
}

impl ApplyListener for NoWorkload {
    fn applied(&self, _: &Machine, _: &machine::Command, _: &Applied) {}

    fn replaced(&self, _: &Machine, _: &Machine) {}

    fn measured(&self, _: Measurement) {}
}
