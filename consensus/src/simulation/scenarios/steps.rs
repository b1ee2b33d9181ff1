//! Provides the building blocks of scenarios: create an ensemble, write, and wait for a condition.
//!
//! These ensembles get no random faults. Only the scenario injects any. Each function that creates
//! one takes the `bug` to inject into its members, or `None` for the correct code.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select_all;
use machine::{FeatureLevel, Machine, Outcome};
use proto::{Code, OpCode, Reply};
use runtime::injected_bugs::Bug;
use runtime::invariant_checker::InvariantChecker;
use runtime::rng::SimRng;
use runtime::{ElectionTimeouts, LogRetention};
use tokio::time::{Instant, sleep, timeout};

use crate::Status;
use crate::peer::simulated::NetworkFaults;
use crate::simulation::client_connection::{ClientConnection, SessionClient};
use crate::simulation::cluster::{RunningMember, SimCluster};
use crate::simulation::requests;
use crate::simulation::workload::NoWorkload;

/// Time limit for everything that a scenario waits for.
pub(super) const TIMEOUT: Duration = Duration::from_secs(20);

/// Creates three members whose log retention satisfies `is_wanted`.
pub(super) fn three_members(bug: Option<Bug>, is_wanted: impl Fn(&LogRetention) -> bool) -> Arc<SimCluster> {
    three_and_spare_members(bug, 0, is_wanted)
}

/// Creates five members.
pub(super) fn five_members(bug: Option<Bug>) -> Arc<SimCluster> {
    members_with(5, bug, 0, |_| true)
}

/// Creates three members, and `spares` more with the following ids, which can be added later.
pub(super) fn three_and_spare_members(
    bug: Option<Bug>,
    spares: u64,
    is_wanted: impl Fn(&LogRetention) -> bool,
) -> Arc<SimCluster> {
    members_with(3, bug, spares, is_wanted)
}

/// Creates voters and observers that keep their whole log, on a network without late messages. The
/// other machines up to number 6 are spare.
pub(super) fn ensemble(bug: Option<Bug>, voters: u64, observers: u64) -> Arc<SimCluster> {
    let mut cluster = members_with(5, bug, 1, |retention| retention.snapshot_every >= 1_000);
    let unstarted = Arc::get_mut(&mut cluster).unwrap();
    unstarted.voters = voters;
    unstarted.observers = observers;
    cluster.network.set_faults(NetworkFaults { delay: 0..5, late: 0, lost: 0, duplicated: 0 });
    cluster
}

/// Creates voters with the election timeouts and the `syncLimit` that a real member has by default.
pub(super) fn with_defaults(bug: Option<Bug>, voters: u64) -> Arc<SimCluster> {
    let mut cluster = ensemble(bug, voters, 0);
    let unstarted = Arc::get_mut(&mut cluster).unwrap();
    unstarted.timeouts = ElectionTimeouts::default();
    unstarted.sync_limit = Duration::from_secs(10);
    cluster
}

/// Tries seeds in order, until one draws an ensemble with the wanted size and log retention.
fn members_with(
    voters: u64,
    bug: Option<Bug>,
    spares: u64,
    is_wanted: impl Fn(&LogRetention) -> bool,
) -> Arc<SimCluster> {
    let candidates = (0..).map(|seed| {
        SimCluster::new(
            SimRng::new(seed),
            Arc::new(InvariantChecker::new(std::env::var_os("CORRAL_VERBOSE").is_some())),
            bug,
            spares > 0,
            Arc::new(NoWorkload),
        )
    });

    let fits = |cluster: &Arc<SimCluster>| {
        cluster.members().len() as u64 == voters
            && (cluster.voters, cluster.size) == (voters, voters + spares)
            && is_wanted(&cluster.retention)
    };
    candidates.into_iter().find(fits).unwrap()
}

/// Starts these members in the background.
pub(super) fn start(cluster: &Arc<SimCluster>, members: impl IntoIterator<Item = u64>) {
    for member in members {
        cluster.start_after(member, Duration::ZERO);
    }
}

/// Waits until `check` returns a value. Panics with `what` after the time limit.
pub(super) async fn wait_for<T>(cluster: &SimCluster, what: &str, check: impl Fn() -> Option<T>) -> T {
    let end = Instant::now() + TIMEOUT;
    loop {
        assert!(!cluster.checker.has_violation(), "{what}: {:?}", cluster.checker.violation());
        if let Some(found) = check() {
            return found;
        }
        assert!(Instant::now() < end, "{what}: not within {TIMEOUT:?}");
        sleep(Duration::from_millis(10)).await;
    }
}

/// The status of a running member.
pub(super) fn status(cluster: &SimCluster, member: u64) -> Status {
    cluster.running(member).unwrap().consensus.status().borrow().clone()
}

/// Waits until a member is running with a status that satisfies `condition`.
pub(super) async fn wait_for_status(
    cluster: &SimCluster,
    member: u64,
    what: &str,
    condition: impl Fn(&Status) -> bool,
) {
    let holds = || cluster.running(member).filter(|running| condition(&running.consensus.status().borrow()));
    wait_for(cluster, &format!("member {member} {what}"), holds).await;
}

/// Waits until all these members serve and have the same state.
pub(super) async fn all_serve(cluster: &SimCluster, members: &[u64]) {
    let serves = |member: &u64| cluster.running(*member).is_some_and(|running| running.serves());
    wait_for(cluster, "all serve", || members.iter().all(serves).then_some(())).await;

    let applied = |member: &u64| cluster.running(*member).unwrap().consensus.read(Machine::digest);
    wait_for(cluster, "all have the same state", || {
        let digests: BTreeSet<u64> = members.iter().map(applied).collect();
        (digests.len() == 1).then_some(())
    })
    .await;
}

/// Waits for a serving leader among these members.
pub(super) async fn leader(cluster: &SimCluster, members: &[u64]) -> u64 {
    wait_for(cluster, "one of them leads", || {
        let leads = |member: &u64| {
            let running = cluster.running(*member).filter(RunningMember::serves)?;
            let is_self = running.consensus.status().borrow().leader.is_some_and(|id| id.get() == *member);
            is_self.then_some(*member)
        };
        members.iter().find_map(leads)
    })
    .await
}

/// Waits until all voters have recovered their votes.
pub(super) async fn all_votes_recovered(cluster: &SimCluster) {
    let are_recovered = || (1..=cluster.voters).all(|member| !cluster.log(member).is_recovering());
    wait_for(cluster, "all have recovered their votes", || are_recovered().then_some(())).await;
}

/// Starts all voters and waits until they serve. Returns the leader.
pub(super) async fn start_voters(cluster: &Arc<SimCluster>) -> u64 {
    let voters: Vec<u64> = (1..=cluster.voters).collect();
    start(cluster, voters.clone());
    all_serve(cluster, &voters).await;
    all_votes_recovered(cluster).await;
    leader(cluster, &voters).await
}

/// Starts the configured members, and waits until the newest feature level is durable on them.
pub(super) async fn start_at_newest_level(cluster: &Arc<SimCluster>) -> Vec<u64> {
    let members: Vec<u64> = cluster.members().into_keys().collect();
    cluster.builds.set_raise_after(Some(Duration::ZERO));
    start(cluster, members.clone());
    all_serve(cluster, &members).await;

    let is_raised = |member: &u64| {
        cluster.running(*member).unwrap().consensus.read(Machine::feature_level) == FeatureLevel::NEWEST
    };
    wait_for(cluster, "the level is raised", || members.iter().all(is_raised).then_some(())).await;

    write(cluster, 1).await;
    all_serve(cluster, &members).await;
    members
}

/// Whether one of these members commits a transaction within `limit`.
pub(super) async fn commits_within(cluster: &SimCluster, members: &[u64], limit: Duration) -> bool {
    let attempts = members.iter().map(|member| {
        Box::pin(async move {
            let number = cluster.checker.event_count() * 8 + member;
            let mut client = SessionClient::new(number, 20_000).with_reply_timeout(limit);
            while client.connect(cluster, cluster.running(*member).unwrap()).await.unwrap().is_none() {}
        })
    });
    timeout(limit, select_all(attempts)).await.is_ok()
}

/// Commits four transactions through this member, by opening four sessions.
pub(super) async fn write(cluster: &SimCluster, member: u64) {
    // The numbers only identify the clients in the recorded events.
    let first = cluster.checker.event_count() * 4;
    for number in first..first + 4 {
        let mut client = SessionClient::new(number, 20_000);
        let end = Instant::now() + TIMEOUT;
        loop {
            let running = wait_for(cluster, "the member serves", || {
                cluster.running(member).filter(RunningMember::serves)
            })
            .await;
            if client.connect(cluster, running).await.unwrap().is_some() {
                break;
            }
            assert!(Instant::now() < end, "member {member} accepts no client for {TIMEOUT:?}");
        }
    }
}

/// Opens a session on this member, with a timeout that outlasts every scenario without pings.
pub(super) async fn connect(cluster: &SimCluster, member: u64) -> ClientConnection {
    let mut client = SessionClient::new(cluster.checker.event_count() * 8 + member, 600_000);
    let running = cluster.running(member).unwrap();
    client.connect(cluster, running).await.unwrap().expect("the member accepts a client")
}

/// Proposes the creation of a znode, and does not wait for the answer.
pub(super) fn propose_create(connection: &mut ClientConnection, path: &str) {
    connection.write(Vec::new(), OpCode::Create, requests::create(path, b"", 0));
}

/// Waits for the answer to the oldest unanswered write of the connection.
pub(super) async fn answer(connection: &mut ClientConnection) -> Result<Reply, Code> {
    match timeout(TIMEOUT, connection.outcomes.recv()).await {
        Ok(Some((_, Outcome::Answered { result, .. }))) => result,
        other => panic!("the write was not answered: {other:?}"),
    }
}

/// Creates a znode.
pub(super) async fn create(connection: &mut ClientConnection, path: &str) {
    propose_create(connection, path);
    answer(connection).await.unwrap();
}

/// Commits this number of entries with 10 kB each.
pub(super) async fn fill_log(cluster: &SimCluster, member: u64, entries: usize) {
    let mut writer = connect(cluster, member).await;
    for number in 0..entries {
        writer.write(Vec::new(), OpCode::Create, requests::create(&format!("/{number}"), &[7; 10_000], 0));
        answer(&mut writer).await.unwrap();
    }
}

/// The two other members of an ensemble of three.
pub(super) fn others(member: u64) -> (u64, u64) {
    (member % 3 + 1, (member + 1) % 3 + 1)
}
