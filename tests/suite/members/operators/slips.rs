//! Checks that `corral status` names the true cause of ordinary mistakes in the configuration.

use std::fs;

use harness::certificates::Certificates;
use harness::{Ensemble, EnsembleOptions, output_text, run_corral, wait};

fn options() -> EnsembleOptions {
    EnsembleOptions::members(3).with_admin()
}

/// Waits until the first three lines of the status at this member contain `text`.
#[track_caller]
fn wait_for_cause(ensemble: &Ensemble, id: usize, text: &str) {
    let mut status = String::new();
    let found = wait::within(wait::TIMEOUT / 4, || {
        status = output_text(&run_corral(&["status", "--server", &ensemble.address(id).to_string()]));
        status.lines().take(3).any(|line| line.contains(text)).then_some(())
    });
    assert!(found.is_some(), "member {id} never said `{text}`:\n{status}");
}

#[test]
fn wrong_peer_secret_is_named_on_both_sides() {
    let files = Certificates::new();
    let [right, wrong] = ["right", "wrong"].map(|name| {
        files.write(name, &name.repeat(8));
        format!("corral.peerSecretFile={}", files.file(name).display())
    });
    let mut ensemble = Ensemble::start(&options().with_config_line(&right));

    ensemble.restart_with(3, &wrong);
    [1, 3].into_iter().for_each(|id| wait_for_cause(&ensemble, id, "secret does not match"));
}

#[test]
fn tls_on_one_member_is_named_on_both_sides() {
    let certificates = Certificates::new();
    let stores = certificates.quorum_lines(&certificates.file("server.pem"));
    let mut ensemble = Ensemble::start(&options().with_config_line(&stores));

    ensemble.restart_with(3, "sslQuorum=true");
    [1, 3].into_iter().for_each(|id| wait_for_cause(&ensemble, id, "TLS"));
}

#[test]
fn stopped_members_and_lost_quorum_are_named() {
    let mut ensemble = Ensemble::start(&options());
    ensemble.kill(3);
    wait_for_cause(&ensemble, 1, "member 3 is unreachable: its peer port refuses connections");
    ensemble.kill(2);
    wait_for_cause(&ensemble, 1, "No quorum at this member: 1 of 3 voters reachable");
}

#[test]
fn copied_myid_is_named() {
    let mut ensemble = Ensemble::prepare(&options());
    // The second host listens at its own address, but calls itself member 1.
    let swapped = ensemble.config(2).replace("server.1=", "server.x=").replace("server.2=", "server.1=");
    ensemble.set_config(2, &swapped.replace("server.x=", "server.2="));
    fs::write(ensemble.directory(2).join("data/myid"), "1").unwrap();

    ensemble.ids().for_each(|id| ensemble.start_member(id));
    wait_for_cause(&ensemble, 1, "`myid`");
}
