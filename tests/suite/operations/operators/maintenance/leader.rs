//! Tests `corral leader`.

use harness::disk_faults::DiskFault;
use harness::watched_load::under_load;
use harness::{Ensemble, EnsembleOptions};

use super::{expect, options};

#[test]
#[ignore = "a load test: run `make test-integration`"]
fn leader_moves_through_any_member_and_no_client_is_disconnected() {
    let ensemble = Ensemble::start(&options());
    let records = under_load(&ensemble.addresses(), |load| {
        // Send the command to the leader, then to the successor, and then to the third member.
        for asked_index in 0..3 {
            let leader = ensemble.wait_for_leader();
            let successor = leader % 3 + 1;
            let third = successor % 3 + 1;
            let asked = [leader, successor, third][asked_index];
            expect(&ensemble, asked, &format!("leader {successor}"), 0, &format!("Member {successor} leads"));
            assert_eq!(ensemble.ask(asked, &["leader"])["leader"], successor);
            assert_eq!(ensemble.wait_for_leader(), successor);
            load.wait_for_progress(10);
        }
    });

    assert!(records.iter().all(|record| record.connections_lost == 0));
}

#[test]
fn member_that_cannot_take_over_is_refused_without_an_election() {
    let mut ensemble = Ensemble::prepare(&EnsembleOptions { members: 4, ..options() }.with_disk_faults());
    for id in ensemble.ids() {
        let mark =
            |line: &str| format!("{line}{}\n", if line.starts_with("server.4=") { ":observer" } else { "" });
        ensemble.set_config(id, &String::from_iter(ensemble.config(id).lines().map(mark)));
    }
    ensemble.start_all();
    ensemble.wait_until_recovered();
    let leader = ensemble.wait_for_leader();
    let follower = leader % 3 + 1;
    let move_to_follower = format!("leader {follower}");

    expect(&ensemble, follower, &format!("leader {leader}"), 0, "leads already");
    expect(&ensemble, follower, "leader 9", 1, "there is no member 9; the members are 1, 2, 3, 4");
    expect(&ensemble, follower, "leader 4", 1, "it is not a voter");

    // No fsync is running yet, so the follower itself does not know of the fault.
    ensemble.set_disk_fault(follower, Some((DiskFault::Hang, "/data/log/")));
    expect(&ensemble, leader, &move_to_follower, 1, "disk");
    ensemble.kill(follower);
    expect(&ensemble, leader, &move_to_follower, 1, "it is not responding");

    assert_eq!(ensemble.wait_for_leader(), leader);
    assert!(!ensemble.log(leader).contains("transferred leadership"));
    assert!(!ensemble.log(leader).contains("transfer timed out"));
}
