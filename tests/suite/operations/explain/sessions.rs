//! Tests `corral explain session` and `corral sessions`, which say how and why a session ended.

use std::io::Write;

use harness::connection::{ConnectRequest, encode_request};
use harness::op::flags::EPHEMERAL;
use harness::{Connection, Op, wait};

use super::{SHORT_MS, TIMEOUT_MS, assert_says, open, start, succeed};

#[test]
fn each_end_of_a_session_has_its_verdict() {
    let ensemble = start(3, &[]);
    let expect = |id: &str, verdict| ensemble.wait_for_verdict(1, &["explain", "session", id], verdict);

    let (mut closing, closed, _) = open(&ensemble, 2, TIMEOUT_MS);
    succeed(&mut closing, &[Op::auth("digest", b"alice:secret"), Op::create("/alice", b"", EPHEMERAL)]);
    expect(&closed, "connected");
    let listed = ensemble.ask(3, &["sessions", "--user", "alice"]);
    let row = &listed["sessions"][0];
    assert_eq!((&row["user"], &row["ephemerals"]), (&"claimed digest:alice".into(), &1.into()), "{listed:#}");
    assert!(row["port"].is_string() && row["connected_for_ms"].is_number(), "{listed:#}");

    succeed(&mut closing, &[Op::close_session()]);
    expect(&closed, "closed");

    // Three sessions expire: one client falls silent, one disconnects, and one fails to log in.
    let (mut paused, silent, _) = open(&ensemble, 2, SHORT_MS);
    succeed(&mut paused, &[Op::create("/owned", b"", EPHEMERAL)]);
    let (leaving, late, response) = open(&ensemble, 3, SHORT_MS);
    leaving.disconnect();
    let (mut wrong, rejected, _) = open(&ensemble, 3, SHORT_MS);
    wrong.send(&Op::auth("no-such-scheme", b"")).unwrap();

    assert_eq!(expect(&silent, "silent")["deleted_ephemerals"][0]["path"], "/owned");
    assert_says(&ensemble.ask(1, &["explain", "znode", "/owned"]), &["deleted", &silent, "expired"]);
    assert_says(&expect(&rejected, "closed_by_member"), &["member 3", "authentication failed"]);

    expect(&late, "never_returned");
    assert_eq!(
        Connection::connect(ensemble.address(1), &ConnectRequest::resume(&response, 0)).1.timeout_ms,
        0
    );
    expect(&late, "returned_too_late");
    assert!(ensemble.ask(2, &["sessions", "--ended"]).to_string().contains(&silent));
}

#[test]
fn client_whose_bytes_the_member_has_not_read_is_not_called_silent() {
    let ensemble = start(1, &["corral.memoryMaxMiB=204"]);
    let (mut client, id, _) = open(&ensemble, 1, SHORT_MS);
    succeed(&mut client, &[Op::set_data("/", &[7; 1_000], -1)]);

    // The client reads no replies, and requests more than the member can buffer.
    let mut stream = client.into_stream();
    let _blocked = stream.write_all(&encode_request(1, &Op::get_data("/", false)).repeat(100_000));

    let answer = ensemble.wait_for_verdict(1, &["explain", "session", &id], "unread");
    assert_says(&answer, &["member 1 had not read"]);
}

#[test]
fn expiry_names_the_member_that_died_or_stalled() {
    let mut ensemble = start(3, &[]);
    let failing = ensemble.follower();
    let other = ensemble.wait_for_leader();
    let (_client, id, _) = open(&ensemble, failing, SHORT_MS);
    let question = ["explain", "session", &id];

    ensemble.pause(failing);
    assert_says(&ensemble.wait_for_verdict(other, &question, "member_failed"), &["gave no answer"]);

    ensemble.resume(failing);
    let says = |ensemble: &harness::Ensemble, text: &str| {
        wait::until(text, || ensemble.ask(other, &question)["text"].as_str()?.contains(text).then_some(()));
    };
    says(&ensemble, "was paused for");

    ensemble.kill(failing);
    ensemble.start_member(failing);
    says(&ensemble, "gave no answer");
}

#[test]
fn failure_of_a_member_after_an_expiry_is_not_its_cause() {
    let mut ensemble = start(3, &[]);
    let failing = ensemble.follower();
    let other = ensemble.wait_for_leader();
    let (_paused, id, _) = open(&ensemble, failing, SHORT_MS);
    let question = ["explain", "session", &id];
    ensemble.wait_for_verdict(other, &question, "silent");

    ensemble.stop(failing);
    assert_says(&ensemble.wait_for_verdict(other, &question, "unknown"), &["is not responding"]);

    ensemble.start_and_wait(failing);
    ensemble.wait_for_verdict(failing, &question, "silent");
}

#[test]
fn gap_in_the_service_is_not_the_cause_of_a_dead_clients_expiry() {
    let mut ensemble = start(3, &[]);
    let leader = ensemble.wait_for_leader();
    let followers = ensemble.others(leader);
    let (client, id, response) = open(&ensemble, leader, SHORT_MS);

    followers.iter().for_each(|member| ensemble.pause(*member));
    drop(client);
    std::thread::sleep(std::time::Duration::from_millis(response.timeout_ms.unsigned_abs().into()));
    // The leader refuses another client with the same address.
    assert!(!harness::accepts_sessions(ensemble.address(leader)));

    followers.iter().for_each(|member| ensemble.resume(*member));
    ensemble.wait_for_verdict(leader, &["explain", "session", &id], "never_returned");
}

#[test]
fn expiry_names_the_limit_that_refused_the_client() {
    let ensemble = start(1, &["maxClientCnxns=2"]);
    let connect = || {
        wait::until("a connection was free", || {
            Connection::try_connect(ensemble.address(1), &ConnectRequest::new(SHORT_MS), wait::TIMEOUT).ok()
        })
    };

    let (client, response) = connect();
    client.disconnect();
    let others = [connect(), connect()];
    assert!(
        Connection::try_connect(ensemble.address(1), &ConnectRequest::resume(&response, 0), wait::TIMEOUT)
            .is_err()
    );
    drop(others);

    let id = format!("{:#x}", response.session);
    let admin = format!("http://{}", ensemble.admin_address(1).unwrap());
    wait::until("the verdict named the limit", || {
        let output = harness::run_corral(&["explain", "session", &id, "--server", &admin]);
        harness::output_text(&output)
            .contains("members refused connections from its address (maxClientCnxns")
            .then_some(())
    });
}
