//! Tests `corral end-session`.

use harness::op::flags::EPHEMERAL;
use harness::{Connection, Ensemble, Op};

use super::super::{TIMEOUT_MS, exists};
use super::{expect, options, run};

#[test]
fn session_ends_without_a_writable_console_but_not_in_a_dry_run() {
    let ensemble = Ensemble::start(&options());
    let asked = ensemble.follower();
    let (mut client, response) = Connection::open(ensemble.address(asked), TIMEOUT_MS);
    client.succeed(&Op::create("/lock", b"", EPHEMERAL));
    let id = format!("{:#x}", response.session);

    expect(&ensemble, asked, &format!("end-session {id} --dry-run"), 0, "This deletes 1 znode");
    assert_eq!(ensemble.ask(asked, &["end-session", &id, "--dry-run"])["verdict"], "preview");
    assert!(exists(&ensemble, asked, "/lock"));

    assert_eq!(
        run(&ensemble, asked, &format!("end-session {id}")),
        (0, format!("Session {id} has ended.\n"))
    );
    assert!(!exists(&ensemble, asked, "/lock"));
    client.expect_disconnect();
    ensemble.wait_for_verdict(asked, &["explain", "session", &id], "ended_by_operator");

    expect(&ensemble, asked, &format!("end-session {id}"), 1, "there is no session");
    expect(&ensemble, asked, &format!("end-session {id} --dry-run"), 1, "has ended");
    expect(&ensemble, asked, "end-session lock", 2, "is not a session id");
}
