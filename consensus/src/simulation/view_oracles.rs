//! Checks that no member answers from a stale view of the ensemble.
//!
//! There are two oracles. A read index must cover every write that was acknowledged before it was
//! requested. And a member that serves must not lag by more than a bounded time.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use machine::Machine;
use tokio::time::{Instant, sleep};

use super::cluster::{RunningMember, SimCluster};

/// The interval at which the state of serving members is checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Requests a read index from this member, whether it serves or not. If the request succeeds, the
/// member must have applied every write that was acknowledged before it.
pub(super) fn check_read_index(cluster: &Arc<SimCluster>, member: u64) {
    let Some(RunningMember { process, consensus, .. }) = cluster.running(member) else { return };
    let acknowledged = cluster.acknowledged();
    let checker = cluster.checker.clone();
    let baseline = checker.baseline();

    drop(process.spawn(async move {
        if consensus.wait_for_read_index().await.is_err() {
            return;
        }

        checker.record("read indexes confirmed", &[member]);
        let applied = consensus.read(Machine::last_zxid).get();
        // A restore from an old copy may lose acknowledged writes.
        if applied < acknowledged && baseline.is_some() && baseline == checker.baseline() {
            checker.report_violation(&format!(
                "stale read index on member {member}: {acknowledged:x} was acknowledged before it, but \
                 only {applied:x} is applied after it"
            ));
        }
    }));
}

/// Requests read indexes from random members until the simulation ends. The seed selects how often,
/// because each request causes heartbeats, which could hide a bug in an idle ensemble.
pub(super) async fn check_read_indexes(cluster: Arc<SimCluster>) {
    let pause_max = cluster.rng.choose(&[10, 100, 1_000, 10_000]);
    while !cluster.is_over() {
        sleep(cluster.rng.millis(1..pause_max)).await;
        check_read_index(&cluster, cluster.rng.in_range(1..cluster.size + 1));
    }
}

/// Checks that every serving member has applied all writes acknowledged some seconds ago.
pub(super) async fn check_serving_members_are_current(cluster: Arc<SimCluster>) {
    // The newest acknowledged zxid at each check.
    let mut samples: VecDeque<(Instant, u64)> = VecDeque::new();
    loop {
        sleep(CHECK_INTERVAL).await;
        samples.push_front((Instant::now(), cluster.acknowledged()));

        for (member, running) in cluster.all_running() {
            if !running.serves() || running.has_just_resumed() {
                continue;
            }

            let age_max = staleness_max(&cluster, &running);
            let Some((_, due)) = samples.iter().find(|(at, _)| at.elapsed() > age_max) else { continue };
            let applied = running.consensus.read(Machine::last_zxid).get();
            if applied < *due {
                cluster.checker.report_violation(&format!(
                    "member {member} serves old data: {due:x} was acknowledged {age_max:?} ago, but only \
                     {applied:x} is applied"
                ));
            }
        }
    }
}

/// How far a serving member may lag. A follower learns within twice `quorum_silence_max` that its
/// leader has no quorum, and within twice `syncLimit` that it lacks entries. A third
/// `quorum_silence_max` allows for message delays.
fn staleness_max(cluster: &SimCluster, running: &RunningMember) -> Duration {
    3 * running.consensus.member.node.election.timeouts().quorum_silence_max() + 2 * cluster.sync_limit
}
