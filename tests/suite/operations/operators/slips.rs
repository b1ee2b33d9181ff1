//! Tests that `corral status`, or the startup error, names the cause of common operator mistakes.
//!
//! The tests in [`advice`](crate::advice) cover the mistakes for which the status has a next step.

use std::fs;
use std::net::TcpListener;

use harness::certificates::Certificates;
use harness::{Ensemble, EnsembleOptions, output_text, run_corral, wait};

fn options() -> EnsembleOptions {
    EnsembleOptions::members(3).with_admin()
}

/// Waits until the first three lines of the status at this member contain `text`.
#[track_caller]
pub(crate) fn wait_for_headline(ensemble: &Ensemble, id: usize, text: &str) {
    wait::for_text(&[text], || {
        let status = output_text(&run_corral(&["status", "--server", &ensemble.address(id).to_string()]));
        Vec::from_iter(status.lines().take(3)).join("\n")
    });
}

#[test]
fn tls_on_one_member_is_named_on_both_sides() {
    let certificates = Certificates::new();
    let stores = certificates.quorum_lines(&certificates.file("server.pem"));
    let mut ensemble = Ensemble::start(&options().with_config_line(&stores));

    ensemble.restart_with(3, "sslQuorum=true");
    [1, 3].into_iter().for_each(|id| wait_for_headline(&ensemble, id, "TLS"));
}

#[test]
fn stopped_members_and_lost_quorum_are_named() {
    let mut ensemble = Ensemble::start(&options());

    ensemble.kill(3);
    wait_for_headline(&ensemble, 1, "member 3 is unreachable: its peer port refuses connections");

    ensemble.kill(2);
    wait_for_headline(&ensemble, 1, "No quorum at this member: 1 of 3 voters reachable");
}

#[test]
fn copied_myid_is_named() {
    let mut ensemble = Ensemble::prepare(&options());
    // The second host listens at its own address, but calls itself member 1.
    let swapped = ensemble.config(2).replace("server.1=", "server.x=").replace("server.2=", "server.1=");
    ensemble.set_config(2, &swapped.replace("server.x=", "server.2="));
    fs::write(ensemble.directory(2).join("data/myid"), "1").unwrap();

    ensemble.ids().for_each(|id| ensemble.start_member(id));
    wait_for_headline(&ensemble, 1, "`myid`");
}

#[test]
fn forgotten_server_line_is_named() {
    let mut ensemble = Ensemble::prepare(&options());
    ensemble.edit_config(2, "server.3=", "#server.3=");

    ensemble.ids().for_each(|id| ensemble.start_member(id));
    wait_for_headline(&ensemble, 1, "the server lines differ");
}

#[test]
fn certificate_of_another_authority_is_named() {
    let [certificates, others] = [Certificates::new(), Certificates::new()];
    let lines = |files: &Certificates| files.quorum_lines(&files.file("server.pem")) + "sslQuorum=true";
    let mut ensemble = Ensemble::start(&options().with_config_line(&lines(&certificates)));

    ensemble.restart_with(3, &lines(&others));
    wait_for_headline(&ensemble, 1, "TLS");
    wait_for_headline(&ensemble, 1, "authority");
}

/// Starts member 1 after a mistake, and checks the error with which it exits.
#[track_caller]
fn assert_start_fails(mistake: impl FnOnce(&Ensemble), cause: &str) {
    let mut ensemble = Ensemble::prepare(&options());
    mistake(&ensemble);

    ensemble.assert_start_fails(1, &[cause]);
}

#[test]
fn missing_or_unlisted_myid_stops_the_start() {
    let myid = |ensemble: &Ensemble| ensemble.directory(1).join("data/myid");
    assert_start_fails(|ensemble| fs::remove_file(myid(ensemble)).unwrap(), "myid: cannot read the file");
    assert_start_fails(|ensemble| fs::write(myid(ensemble), "4").unwrap(), "the member id is 4, but");
}

#[test]
fn server_line_without_its_ports_stops_the_start() {
    let add_line = |ensemble: &Ensemble| ensemble.append_config_line(1, "server.4=zoo4");
    assert_start_fails(add_line, "`zoo4` has no port");
}

#[test]
fn client_port_in_use_stops_the_start() {
    let mut occupant = None;
    assert_start_fails(|ensemble| occupant = TcpListener::bind(ensemble.address(1)).ok(), "already in use");
}
