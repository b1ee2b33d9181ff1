//! Tests members whose host names resolve to the wrong host, or do not resolve.

use std::thread::sleep;
use std::time::Duration;

use harness::ensemble::Lookup;
use harness::{Ensemble, Op};
use proto::limits::PEER_KEEP_ALIVE_TIMEOUT;

use super::{create, eventually, has_warned, open, options, start};

/// How long the names resolve to the old addresses. The members try to connect many times
/// meanwhile.
const STALE_TIME: Duration = Duration::from_millis(1_500);

/// Longer than the keep-alive timeout, so that the others close their connections to the member.
const FREEZE_TIME: Duration = PEER_KEEP_ALIVE_TIMEOUT.saturating_add(Duration::from_secs(2));

/// Starts member `n` on host `n`, and creates `/before`.
fn start_ensemble() -> Ensemble {
    let mut ensemble = Ensemble::prepare(&options(3));
    ensemble.place_on_hosts(&[1, 2, 3], ensemble.peer_ports());
    ensemble.set_lookups(&[1, 2, 3].map(Lookup::Host));
    let ensemble = start(ensemble);
    create(&ensemble, 1, "/before");
    ensemble
}

/// Starts the stopped members on their new hosts, and updates the names some time later. All
/// members must then serve.
fn check_move(ensemble: &mut Ensemble, hosts: [u8; 3]) {
    ensemble.place_on_hosts(&hosts, ensemble.peer_ports());
    for id in ensemble.ids() {
        if ensemble.pid(id).is_none() {
            ensemble.start_member(id);
        }
    }
    for id in ensemble.ids() {
        eventually("the member ran", || ensemble.four_letter(id, "ruok").ok());
    }

    sleep(STALE_TIME);
    ensemble.set_lookups(&hosts.map(Lookup::Host));

    for id in ensemble.ids() {
        assert_eq!(open(ensemble, id).0.call(&Op::exists("/before", false)).err, 0, "member {id}");
    }
}

#[test]
fn members_serve_again_after_their_addresses_were_rotated() {
    let mut ensemble = start_ensemble();
    ensemble.kill_all();
    check_move(&mut ensemble, [2, 3, 1]);
}

#[test]
fn members_serve_again_after_two_have_exchanged_their_addresses() {
    let mut ensemble = start_ensemble();

    // The member that stays is a follower, so it needs connections in both directions.
    let moving = ensemble.others(ensemble.follower());
    let mut hosts = [1, 2, 3];
    hosts.swap(moving[0] - 1, moving[1] - 1);
    for id in moving {
        ensemble.kill(id);
    }
    check_move(&mut ensemble, hosts);
}

#[test]
fn member_serves_again_after_another_ensemble_has_taken_its_address() {
    let mut ensemble = start_ensemble();
    ensemble.kill(2);

    // The foreign member on host 2 also has the id 2, so only its cluster id differs.
    let mut foreign = Ensemble::prepare(&options(2));
    foreign.place_on_hosts(&[9, 2], ensemble.peer_ports());
    foreign.set_lookups(&[9, 2].map(Lookup::Host));

    // A member without a cluster id could join the wrong ensemble, so no name may resolve to host 2
    // yet.
    ensemble.set_lookups(&[1, 4, 3].map(Lookup::Host));
    let foreign = start(foreign);
    ensemble.set_lookups(&[1, 2, 3].map(Lookup::Host));
    eventually("the foreign member was contacted", || {
        foreign.log(2).contains("another ensemble").then_some(())
    });

    check_move(&mut ensemble, [1, 4, 3]);
    assert_ne!(open(&foreign, 2).0.call(&Op::exists("/before", false)).err, 0);
}

#[track_caller]
fn wait_for_warning(ensemble: &Ensemble) {
    eventually("a member warned that a name lookup failed", || {
        ensemble.ids().find(|id| has_warned(ensemble, *id, "name lookup failed"))
    });
}

fn check_failover(lookup: Lookup) {
    let mut ensemble = start_ensemble();
    let leader = ensemble.wait_for_leader();

    ensemble.set_lookups(&[lookup; 3]);
    ensemble.kill(leader);

    for id in ensemble.others(leader) {
        create(&ensemble, id, &format!("/after-{id}"));
    }
    wait_for_warning(&ensemble);
}

#[test]
fn failover_completes_while_name_lookups_fail() {
    check_failover(Lookup::Fails);
}

#[test]
fn failover_completes_while_name_lookups_hang() {
    check_failover(Lookup::Hangs);
}

fn check_frozen_follower(lookup: Lookup) {
    let mut ensemble = start_ensemble();
    let follower = ensemble.follower();

    ensemble.set_lookups(&[lookup; 3]);
    ensemble.pause(follower);
    sleep(FREEZE_TIME);
    ensemble.resume(follower);

    create(&ensemble, follower, "/after");
    wait_for_warning(&ensemble);
}

#[test]
fn frozen_follower_returns_while_name_lookups_fail() {
    check_frozen_follower(Lookup::Fails);
}

#[test]
fn frozen_follower_returns_while_name_lookups_hang() {
    check_frozen_follower(Lookup::Hangs);
}
