//! Runs one random simulation, from its seed to the final checks.
//!
//! `simulate` has the phases of a run: start, faults, recovery, a lasting fault, and the comparison
//! of all states. A seed repeats its run only as long as random draws and spawns keep their order.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use machine::Machine;
use openraft::async_runtime::WatchReceiver;
use runtime::injected_bugs::Bug;
use runtime::invariant_checker::{EventCounts, InvariantChecker};
use runtime::rng::SimRng;
use runtime::spawn_unowned;
use runtime::tiny_stores::has_tiny_stores;
use tokio::time::{Instant, sleep, timeout};

use super::client::{Client, ClientHistory};
use super::cluster::{RunningMember, SimCluster};
use super::faults;
use super::faults::FaultSchedule;
use super::lasting_faults;
use super::operator::{membership_changes, rolling_edit};
use super::view_oracles;
use super::workload::{NoWorkload, SimContext, Workload};

/// How long the ensemble may take to recover after the last fault.
const RECOVERY_MAX: Duration = Duration::from_secs(40);

/// Bugs that only a workload of real client sessions can notice.
pub const SESSION_BUGS: [Bug; 1] = [Bug::WatchesNotReplicated];

/// Bugs that only the workload of caches can notice.
pub const CACHE_BUGS: [Bug; 2] = [Bug::OldDeletionsDropped, Bug::UnconfirmedCountsAsMissed];

/// The result of a simulation.
pub struct SimResult {
    /// The first violated invariant, with its time.
    pub violation: Option<String>,
    /// A hash over all events, which is equal for equal runs.
    pub trace_hash: u64,
    /// Simulated milliseconds.
    pub millis: u64,
    /// Number of events.
    pub event_count: u64,
    /// How often each fault was injected.
    pub faults: EventCounts,
    /// How often other events occurred.
    pub counts: EventCounts,
}

/// Creates a runtime whose clock advances only when all tasks wait.
pub(super) fn runtime() -> tokio::runtime::Runtime {
    runtime::sim_process::mark_thread();
    tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .expect("the runtime starts")
}

/// Simulates an ensemble: it starts, suffers faults for some seconds, and must then recover.
pub(crate) fn run(seed: u64, bug: Option<Bug>, verbose: bool) -> SimResult {
    run_with_workload(seed, bug, verbose, Arc::new(NoWorkload))
}

/// Like `run`, with a workload on top of the members. `verbose` prints each event.
pub fn run_with_workload(
    seed: u64,
    bug: Option<Bug>,
    verbose: bool,
    workload: Arc<dyn Workload>,
) -> SimResult {
    record_run(verbose, async |checker| simulate(seed, checker, bug, workload).await)
}

/// Runs a simulation in simulated time, and collects what its checker has recorded.
pub(super) fn record_run(verbose: bool, simulation: impl AsyncFnOnce(Arc<InvariantChecker>)) -> SimResult {
    let (checker, millis) = runtime().block_on(async {
        let checker = Arc::new(InvariantChecker::new(verbose));
        simulation(checker.clone()).await;
        let millis = checker.now();
        (checker, millis)
    });

    let (faults, mut counts) = checker.counts();
    counts.insert("terms", checker.term_count());
    let violation = checker.violation();
    let trace_hash = checker.trace_hash();
    let event_count = checker.event_count();
    SimResult { violation, trace_hash, millis, event_count, faults, counts }
}

async fn simulate(seed: u64, checker: Arc<InvariantChecker>, bug: Option<Bug>, workload: Arc<dyn Workload>) {
    // Draw the faults and the configuration.
    let rng = SimRng::new(seed);
    let with_reconfig = rng.chance(300);
    let faults = FaultSchedule::new(&rng, with_reconfig).aimed_at(bug);
    let mut cluster = SimCluster::new(rng.clone(), checker.clone(), bug, with_reconfig, workload);
    let unstarted = Arc::get_mut(&mut cluster).expect("no task has the cluster yet");
    unstarted.has_tiny_stores = has_tiny_stores(seed);
    unstarted.draw_configuration();
    if bug == Some(Bug::LagIgnored) {
        // With longer limits, a member may be stale for longer than any fault lasts.
        unstarted.timeouts = runtime::ElectionTimeouts::default();
        unstarted.sync_limit = Duration::from_secs(1);
    }

    cluster.builds.draw(&rng);
    if !cluster.workload.has_previous_build() {
        cluster.builds.use_only_current();
    }
    if bug == Some(Bug::RaiseIgnoresObservers) {
        upgrade_only_voters(cluster.clone());
    }

    // Start the members, the oracles and the clients.
    supervise(cluster.clone());
    for member in 1..=cluster.size {
        spawn_unowned(cluster.clone().start(member));
    }
    spawn_unowned(view_oracles::check_read_indexes(cluster.clone()));
    spawn_unowned(view_oracles::check_serving_members_are_current(cluster.clone()));
    let clients = start_clients(&cluster);
    cluster.workload.start(SimContext::new(cluster.clone()));

    // Inject faults, possibly during membership changes.
    sleep(rng.millis(0..1_500)).await;
    let edits = (with_reconfig && rng.chance(400)).then(|| spawn_unowned(rolling_edit::run(cluster.clone())));
    let operator =
        (with_reconfig && edits.is_none()).then(|| spawn_unowned(membership_changes::run(cluster.clone())));
    faults.inject(&cluster, rng.millis(500..4_000)).await;

    // End the faults. The ensemble must recover.
    faults::end_faults(&cluster);
    operator.inspect(tokio::task::JoinHandle::abort);
    if let Some(edits) = edits
        && timeout(RECOVERY_MAX, edits).await.is_err()
    {
        let views: Vec<_> = cluster.all_running().values().filter_map(raft_view).collect();
        cluster.checker.report_violation(&format!("the edited files have no effect; Raft's view: {views:?}"));
    }
    wait_until_recovered(&cluster, &clients).await;

    // In half of the seeds, a majority must also serve through a lasting fault.
    if rng.chance(500) && !cluster.checker.has_violation() {
        lasting_faults::run(&cluster).await;
        wait_until_recovered(&cluster, &clients).await;
    }

    // Stop the clients, and compare the final states.
    cluster.finish();
    if timeout(RECOVERY_MAX, cluster.workload.finish()).await.is_err() {
        cluster.checker.report_violation(&format!(
            "all faults ended {RECOVERY_MAX:?} ago, and the workload has not finished"
        ));
    }
    check_final_states(&cluster, &clients).await;
    cluster.check_members();
}

/// Starts all members with the previous build, and then upgrades only the voters. Random restarts
/// would rarely leave exactly the observers behind.
fn upgrade_only_voters(cluster: Arc<SimCluster>) {
    cluster.builds.begin_with_previous();
    spawn_unowned(async move {
        sleep(Duration::from_secs(2)).await;
        for voter in 1..=cluster.voters {
            cluster.crash(voter);
            cluster.start_after(voter, Duration::ZERO);
        }
    });
}

/// Spawns a task that keeps checking the members for panics and faults.
pub(super) fn supervise(cluster: Arc<SimCluster>) {
    spawn_unowned(async move {
        loop {
            sleep(Duration::from_millis(50)).await;
            cluster.check_members();
        }
    });
}

/// Starts a few clients, and returns their histories.
pub(super) fn start_clients(cluster: &Arc<SimCluster>) -> Vec<Arc<ClientHistory>> {
    let start = |number| {
        let history = Arc::new(ClientHistory::default());
        spawn_unowned(Client::new(number, cluster.clone(), history.clone()).run());
        history
    };
    (0..cluster.rng.in_range(2..6)).map(start).collect()
}

/// Waits until every client has received a reply, every member serves, and no reconfiguration is
/// pending.
async fn wait_until_recovered(cluster: &SimCluster, clients: &[Arc<ClientHistory>]) {
    let faults_ended_at = cluster.checker.now();
    let until = Instant::now() + RECOVERY_MAX;
    while !cluster.checker.has_violation() {
        sleep(Duration::from_millis(50)).await;

        let running = cluster.all_running();
        let members = cluster.members();
        let serves = |member: &u64| running.get(member).is_some_and(RunningMember::serves);
        let unserved: Vec<_> = members.keys().filter(|member| !serves(member)).collect();
        let unanswered = clients.iter().filter(|history| history.answered_at() <= faults_ended_at).count();
        // A removed member may never learn that its removal is complete.
        let is_changing = running
            .iter()
            .filter(|(member, _)| members.contains_key(member))
            .any(|(_, node)| node.consensus.read(|machine| machine.pending_reconfiguration().is_some()));

        if unserved.is_empty() && unanswered == 0 && !is_changing {
            return;
        }
        if Instant::now() > until {
            let views: Vec<_> = running.values().filter_map(raft_view).collect();
            cluster.checker.report_violation(&format!(
                "all faults ended {RECOVERY_MAX:?} ago, and of the members {members:?} these do not serve: \
                 {unserved:?}; {unanswered} clients have no answer; reconfiguration pending: \
                 {is_changing}; Raft's view: {views:?}"
            ));
        }
    }
}

/// Describes what this member's Raft knows of the others.
fn raft_view(running: &RunningMember) -> Option<String> {
    let raft = running.consensus.member.raft()?;
    let metrics = raft.metrics().borrow_watched().clone();
    let own = metrics.id;
    let members = metrics.membership_config;
    Some(format!("{own} ({:?}): {members}, replicated up to {:?}", metrics.state, metrics.replication))
}

/// Checks that all members converge on one state, which contains every acknowledged write.
pub(super) async fn check_final_states(cluster: &SimCluster, clients: &[Arc<ClientHistory>]) {
    let until = Instant::now() + RECOVERY_MAX;
    let members = cluster.members();
    let running = || cluster.all_running().into_iter().filter(|(member, _)| members.contains_key(member));
    let states = || -> BTreeMap<u64, (u64, u64)> {
        let zxid_and_digest = |machine: &Machine| (machine.last_zxid().get(), machine.digest());
        running().map(|(member, node)| (member, node.consensus.read(zxid_and_digest))).collect()
    };

    // The last requests of the clients may still be in flight.
    sleep(Duration::from_secs(1)).await;
    while !cluster.checker.has_violation() {
        let states = states();
        let first = states.values().next().copied().unwrap_or_default();
        if states.values().all(|state| *state == first) {
            break;
        }
        if Instant::now() > until {
            cluster.checker.report_violation(&format!("the states do not converge: {states:x?}"));
        }
        sleep(Duration::from_millis(100)).await;
    }
    if cluster.checker.has_violation() {
        return;
    }

    for (member, running) in running() {
        running.consensus.read(|machine| {
            machine.assert_invariants();
            if machine.last_zxid().get() < cluster.acknowledged() {
                cluster.checker.report_violation(&format!("member {member} lacks acknowledged transactions"));
            }
            for history in clients {
                if let Err(violation) = history.check(machine) {
                    cluster.checker.report_violation(&format!("on member {member}: {violation}"));
                }
            }
        });
    }
}
