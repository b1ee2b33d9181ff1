//! Checks that members find each other even if DNS is stale, slow or down.

use std::time::Duration;

use runtime::injected_bugs::Bug;
use tokio::time::sleep;

use super::steps::{commits_within, others, start, start_voters, status, three_members, with_defaults};
use crate::peer::simulated::{Lookups, SimNetwork};
use crate::simulation::run::runtime;

scenarios![
    members_recover_after_their_addresses_were_exchanged,
    members_reconnect_without_a_name_server,
    member_returns_at_a_new_address_behind_a_proxy,
    resets_depose_no_leader_with_a_slow_name_server,
];

/// Time for a few elections.
const RECOVERY_MAX: Duration = Duration::from_secs(4);

/// Restarts all members while the name of member `n` resolves to machine `machines[n - 1]`. Returns
/// whether each member accepts writes once the names are corrected.
async fn recovers_from_stale_names(machines: [u64; 3], bug: Option<Bug>) -> bool {
    let cluster = three_members(bug, |_| true);
    start_voters(&cluster).await;

    // Restart with the wrong names.
    (1..=3).for_each(|member| cluster.crash(member));
    for caller in 1..=3 {
        for (member, machine) in (1..).zip(machines) {
            cluster.network.names().set_record(caller, member, machine);
        }
    }
    start(&cluster, 1..=3);
    sleep(Duration::from_secs(5)).await;

    // Correct the names. The connections to the wrong members stay open.
    cluster.network.names().reset_records();
    for member in 1..=3 {
        if !commits_within(&cluster, &[member], RECOVERY_MAX).await {
            return false;
        }
    }
    true
}

/// The members restart while their names resolve to each other's machines. They must drop the
/// connections to the wrong peers, and recover once DNS is correct.
fn members_recover_after_their_addresses_were_exchanged() {
    for machines in [[2, 3, 1], [2, 1, 3], [1, 1, 1]] {
        assert!(runtime().block_on(recovers_from_stale_names(machines, None)), "{machines:?}");
        let with_bug = recovers_from_stale_names(machines, Some(Bug::WrongPartyKept));
        assert!(!runtime().block_on(with_bug), "{machines:?}");
    }
}

/// Whether the followers replace a crashed leader while name lookups fail or hang.
async fn fails_over_without_names(lookups: Lookups, bug: Option<Bug>) -> bool {
    let cluster = three_members(bug, |_| true);
    let leader = start_voters(&cluster).await;
    cluster.network.names().set_lookups(lookups);
    cluster.crash(leader);
    commits_within(&cluster, &<[u64; 2]>::from(others(leader)), RECOVERY_MAX).await
}

/// Whether a follower rejoins after a partition while name lookups fail or hang.
async fn follower_returns_without_names(lookups: Lookups, bug: Option<Bug>) -> bool {
    let cluster = three_members(bug, |_| true);
    let (follower, _) = others(start_voters(&cluster).await);

    cluster.network.names().set_lookups(lookups);
    cluster.partition(&[follower].into());
    sleep(Duration::from_secs(8)).await;
    cluster.network.partition([]);
    commits_within(&cluster, &[follower], RECOVERY_MAX).await
}

/// The name server is down. Members must reconnect to the last known addresses of their peers, both
/// for a failover and after a partition.
fn members_reconnect_without_a_name_server() {
    for lookups in [Lookups::Fail, Lookups::Hang] {
        for (bug, expected) in [(None, true), (Some(Bug::LastAddressForgotten), false)] {
            assert_eq!(runtime().block_on(fails_over_without_names(lookups, bug)), expected, "{lookups:?}");
            assert_eq!(
                runtime().block_on(follower_returns_without_names(lookups, bug)),
                expected,
                "{lookups:?}"
            );
        }
    }
}

/// Cuts the power of a machine, and starts its member on another machine with the same name.
/// Returns whether that member accepts writes in time.
async fn returns_behind_proxies(is_leader: bool, bug: Option<Bug>) -> bool {
    const NEW_MACHINE: u64 = 6;
    const RETURN_MAX: Duration = Duration::from_secs(20);

    let cluster = with_defaults(bug, 3);
    cluster.network.add_proxies();
    let leader = start_voters(&cluster).await;
    let moved = if is_leader { leader } else { others(leader).0 };

    cluster.crash_with(moved, SimNetwork::cut_power);
    sleep(Duration::from_secs(3)).await;
    cluster.restore_disks(NEW_MACHINE, &cluster.copy_disks(moved));
    (1..=3).for_each(|caller| cluster.network.names().set_record(caller, moved, NEW_MACHINE));
    start(&cluster, [NEW_MACHINE]);

    sleep(Duration::from_secs(1)).await;
    commits_within(&cluster, &[NEW_MACHINE], RETURN_MAX).await
}

/// A member moves to a new machine. A proxy keeps the connections to the old machine open, and
/// requests on them hang. The peers must give up those connections and find the new machine.
fn member_returns_at_a_new_address_behind_a_proxy() {
    for is_leader in [false, true] {
        assert!(runtime().block_on(returns_behind_proxies(is_leader, None)), "leader: {is_leader}");
        assert!(!runtime().block_on(returns_behind_proxies(is_leader, Some(Bug::SilentConnectionKept))));
    }
}

/// All connections are reset while name lookups are slow. Reconnecting must not take so long that
/// the followers start an election.
fn resets_depose_no_leader_with_a_slow_name_server() {
    runtime().block_on(async {
        let cluster = with_defaults(None, 3);
        let leader = start_voters(&cluster).await;
        let term = status(&cluster, leader).term;
        cluster.network.names().set_lookups(Lookups::Slow);

        for _ in 0..5 {
            // The followers would adapt their timeouts to a delay that recurred sooner.
            sleep(Duration::from_secs(25)).await;
            cluster.links().for_each(|(one, other)| cluster.network.close_connections(one, other));
        }

        sleep(Duration::from_secs(1)).await;
        assert_eq!(status(&cluster, leader).term, term);
    });
}
