//! Members find each other although their names resolve wrongly or not at all.

use std::time::Duration;

use tokio::time::sleep;

use super::steps::{commits_within, others, start, start_voters, three_members};
use crate::peer::simulated::Lookups;
use crate::runtime::injected_bugs::Bug;
use crate::simulation::run::runtime;

scenarios![members_recover_after_their_addresses_were_exchanged, members_reconnect_without_a_name_server];

/// Time for a few elections.
const RECOVERY_MAX: Duration = Duration::from_secs(4);

/// Restarts all members while the name of member `n` leads to machine `machines[n - 1]`. Returns
/// whether each member accepts writes when the names are right again.
async fn recovers_from_stale_names(machines: [u64; 3], bug: Option<Bug>) -> bool {
    let cluster = three_members(bug, |_| true);
    start_voters(&cluster).await;
    (1..=3).for_each(|member| cluster.crash(member));
    for caller in 1..=3 {
        for (member, machine) in (1..).zip(machines) {
            cluster.network.names().set_record(caller, member, machine);
        }
    }
    start(&cluster, 1..=3);
    sleep(Duration::from_secs(5)).await;
    cluster.network.names().reset_records();
    for member in 1..=3 {
        if !commits_within(&cluster, &[member], RECOVERY_MAX).await {
            return false;
        }
    }
    true
}

fn members_recover_after_their_addresses_were_exchanged() {
    for machines in [[2, 3, 1], [2, 1, 3], [1, 1, 1]] {
        assert!(runtime().block_on(recovers_from_stale_names(machines, None)), "{machines:?}");
        let with_bug = recovers_from_stale_names(machines, Some(Bug::WrongPartyKept));
        assert!(!runtime().block_on(with_bug), "{machines:?}");
    }
}

async fn fails_over_without_names(lookups: Lookups, bug: Option<Bug>) -> bool {
    let cluster = three_members(bug, |_| true);
    let leader = start_voters(&cluster).await;
    cluster.network.names().set_lookups(lookups);
    cluster.crash(leader);
    commits_within(&cluster, &<[u64; 2]>::from(others(leader)), RECOVERY_MAX).await
}

async fn follower_returns_without_names(lookups: Lookups, bug: Option<Bug>) -> bool {
    let cluster = three_members(bug, |_| true);
    let (follower, _) = others(start_voters(&cluster).await);
    cluster.network.names().set_lookups(lookups);
    cluster.partition(&[follower].into());
    sleep(Duration::from_secs(8)).await;
    cluster.network.partition([]);
    commits_within(&cluster, &[follower], RECOVERY_MAX).await
}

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
