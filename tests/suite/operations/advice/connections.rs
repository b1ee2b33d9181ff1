//! Follows the advice for members that cannot connect to each other.

use harness::Ensemble;
use harness::certificates::Certificates;
use harness::ensemble::Lookup;

use super::{assert_repaired, options, start, wait_for_status};
use crate::copies::create;
use crate::operators::slips::wait_for_headline;

const ALL: [usize; 3] = [1, 2, 3];

#[test]
fn member_is_reached_once_its_name_resolves() {
    let mut ensemble = Ensemble::prepare(&options(3));
    ensemble.place_on_hosts(&[1, 2, 3], ensemble.peer_ports());
    ensemble.set_lookups(&[Lookup::Host(1), Lookup::Host(2), Lookup::Fails]);
    ALL.into_iter().for_each(|id| ensemble.start_member(id));
    wait_for_status(&ensemble, 1, &["cannot be resolved", "the name server"]);
    wait_for_headline(&ensemble, 1, "its host name cannot be resolved");

    ensemble.set_lookups(&[Lookup::Host(1), Lookup::Host(2), Lookup::Host(3)]);

    create(&ensemble, 1, "/first");
    assert_repaired(&ensemble, &ALL, &["first"]);
}

#[test]
fn member_is_reached_once_its_server_line_has_the_peer_port() {
    let mut ensemble = Ensemble::prepare(&options(3));
    let right = format!("server.1=127.0.0.1:{}", ensemble.peer_ports().0);
    let wrong = format!("server.1={}", ensemble.address(1));
    ensemble.edit_config(2, &right, &wrong);
    ALL.into_iter().for_each(|id| ensemble.start_member(id));
    wait_for_status(&ensemble, 2, &["not its peer port", "Check the ports in its server line"]);
    wait_for_headline(&ensemble, 2, "not its peer port");

    ensemble.edit_config(2, &wrong, &right);
    ensemble.reload(2);

    create(&ensemble, 1, "/first");
    assert_repaired(&ensemble, &ALL, &["first"]);
}

#[test]
fn members_accept_each_other_once_swapped_server_lines_are_corrected() {
    let mut ensemble = Ensemble::prepare(&options(3));
    let right = ensemble.config(1);
    for (old, new) in [("server.2=", "server.x="), ("server.3=", "server.2="), ("server.x=", "server.3=")] {
        ensemble.edit_config(1, old, new);
    }
    ALL.into_iter().for_each(|id| ensemble.start_member(id));
    wait_for_status(&ensemble, 1, &["rejects this member", "Check the addresses in the server lines"]);
    wait_for_headline(&ensemble, 1, "is member 3, not member 2");

    ensemble.set_config(1, &right);
    ensemble.reload(1);

    create(&ensemble, 1, "/first");
    assert_repaired(&ensemble, &ALL, &["first"]);
}

#[test]
fn member_returns_once_it_has_the_secret_of_the_others() {
    let files = Certificates::new();
    let [right, wrong] = ["right", "wrong"].map(|name| {
        files.write(name, &name.repeat(8));
        format!("corral.peerSecretFile={}", files.file(name).display())
    });
    let mut ensemble = start(&options(3).with_config_line(&right));
    ensemble.restart_with(3, &wrong);
    wait_for_status(&ensemble, 1, &["secret does not match", "`corral.peerSecretFile` of both"]);
    [1, 3].into_iter().for_each(|id| wait_for_headline(&ensemble, id, "secret does not match"));

    ensemble.restart_with(3, &right);

    assert_repaired(&ensemble, &ALL, &["kept"]);
}

#[test]
fn isolated_member_returns_once_its_peer_port_is_open() {
    let ensemble = start(&options(3).with_relays());
    ensemble.isolate(3);
    wait_for_status(&ensemble, 1, &["Member 3 is", "check their peer ports"]);

    ensemble.heal_network();

    assert_repaired(&ensemble, &ALL, &["kept"]);
}

#[test]
fn one_way_link_ends_once_both_directions_are_open() {
    let ensemble = start(&options(3).with_relays());
    let leader = ensemble.wait_for_leader();
    let others = ensemble.others(leader);
    others.iter().for_each(|other| ensemble.relay(*other, leader).unwrap().disconnect());
    wait_for_status(&ensemble, others[0], &["has a one-way link", "in both directions"]);

    ensemble.heal_network();

    assert_repaired(&ensemble, &ALL, &["kept"]);
}
