//! Tests who may run the admin commands for maintenance, and that each one is audited.

use harness::{Ensemble, EnsembleOptions, Op, wait};

use super::{expect, options};
use crate::ALL_PERMISSIONS;

/// The user `super` with the password `secret`.
const USER: &str = "super:lK75jTNcA+U9vtVEw5vB51mj/w4=";

const LOGIN: &str = "Authorization: digest super:secret";
const NO_LOGIN: &str = "Authorization: ip";

/// An address of the member that is not `localhost`.
const REMOTE: &str = "127.0.0.2";

const ADMIN_COMMANDS: [&str; 4] =
    ["move_leader?member=9", "drain?member=9", "undo_drain?member=9", "end_session?session=9"];

/// The status of an authorized command. It fails only because its target does not exist.
const ALLOWED: u16 = 409;

#[track_caller]
fn assert_status(ensemble: &Ensemble, method: &str, host: &str, headers: &[&str], status: u16) {
    let port = ensemble.admin_address(1).unwrap().port();
    let server = format!("{host}:{port}").parse().unwrap();
    for command in ADMIN_COMMANDS {
        let (found, _) = harness::http::call(server, &format!("{method} /commands/{command}"), headers, "");
        assert_eq!(found, status, "{method} {host} {command} {headers:?}");
    }
}

#[test]
fn admin_commands_need_the_token_or_a_configured_administrator() {
    let mut ensemble = Ensemble::start(&EnsembleOptions::members(1).with_admin());
    let token = &*ensemble.token_header(1);

    for (method, host, headers, status) in [
        ("POST", "127.0.0.1", &[token][..], ALLOWED),
        ("GET", "127.0.0.1", &[token], 405),
        ("POST", "127.0.0.1", &[], 401),
        ("POST", "127.0.0.1", &[NO_LOGIN], 403),
        ("POST", "127.0.0.1", &[NO_LOGIN, "Corral-Token: "], 403),
        ("POST", "127.0.0.1", &[token, "Origin: http://site.example"], 403),
        ("POST", "127.0.0.1", &[token, "Host: rebound.example"], 421),
    ] {
        assert_status(&ensemble, method, host, headers, status);
    }

    // Neither the token of an earlier run nor a root that a client has claimed is enough.
    ensemble.restart_with(1, "admin.serverAddress=0.0.0.0");
    ensemble.wait_until_serving();
    assert_status(&ensemble, "POST", "127.0.0.1", &[NO_LOGIN, token], 403);
    ensemble.open(1).succeed(&Op::set_acl("/", ALL_PERMISSIONS, "digest", USER));
    assert_status(&ensemble, "POST", "127.0.0.1", &[LOGIN], 403);

    std::fs::remove_file(ensemble.directory(1).join("data/state/admin-token")).unwrap();
    expect(&ensemble, 1, "leader 1", 1, "as root or as the member's user");

    ensemble.restart_with(1, &format!("corral.adminUser.ops=digest:{USER}"));
    ensemble.wait_until_serving();
    assert_status(&ensemble, "POST", REMOTE, &[LOGIN], ALLOWED);
    assert_status(&ensemble, "POST", REMOTE, &["Authorization: digest super:wrong"], 403);
}

#[test]
fn admin_commands_and_their_results_are_audited() {
    let lines = "audit.enable=true\ncorral.adminUser.alice=digest:alice:aYXlLOpEooaV1cRAvUL1fp9Qt7E=";
    let ensemble = Ensemble::start(&options().with_config_line(lines));

    expect(&ensemble, 1, "drain 2 --auth digest:alice:secret", 0, "is drained");
    expect(&ensemble, 1, "leader 2", 1, "it is draining");
    expect(&ensemble, 1, "drain --undo 2", 0, "is not draining");
    expect(&ensemble, 1, "end-session 0x9", 1, "there is no session");

    let lines = [
        "user=127.0.0.1,alice\tip=127.0.0.1\toperation=drain\tmember=2\tresult=invoked",
        "operation=drain\tmember=2\tresult=success",
        "operation=moveLeader\tmember=2\tresult=failure",
        "operation=undoDrain\tmember=2\tresult=success",
        "session=0x9\tuser=127.0.0.1\tip=127.0.0.1\toperation=endSession\tresult=failure",
    ];
    wait::until("the audit log had all commands", || {
        let audit = std::fs::read_to_string(ensemble.directory(1).join("data/zookeeper_audit.log")).unwrap();
        lines.iter().all(|line| audit.contains(line)).then_some(())
    });
    ensemble.wait_for_line(1, &["drain member 2", "digest:alice at 127.0.0.1"]);
    ensemble.wait_for_line(2, &["draining", "digest:alice at 127.0.0.1"]);
}

#[test]
fn refused_admin_commands_are_audited_and_the_console_needs_the_same_rights() {
    let lines = "audit.enable=true\ncorral.console=write\nadmin.serverAddress=0.0.0.0";
    let ensemble = Ensemble::start(&EnsembleOptions::members(1).with_admin().with_config_line(lines));
    let port = ensemble.admin_address(1).unwrap().port();
    let server = format!("{REMOTE}:{port}").parse().unwrap();

    for (request, headers, line) in [
        ("POST /commands/drain?member=1", &[NO_LOGIN][..], "drain\tmember=1"),
        ("POST /commands/drain?member=2", &[NO_LOGIN, "Origin: http://site.example"], "drain\tmember=2"),
        ("DELETE /api/v1/sessions/0x9", &[NO_LOGIN], "endSession"),
    ] {
        assert_eq!(harness::http::call(server, request, headers, "").0, 403, "{request}");
        wait::until(&format!("the audit log had {request}"), || {
            let audit =
                std::fs::read_to_string(ensemble.directory(1).join("data/zookeeper_audit.log")).ok()?;
            audit.contains(&format!("operation={line}\tresult=failure")).then_some(())
        });
    }
}
