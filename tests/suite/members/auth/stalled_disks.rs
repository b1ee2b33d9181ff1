//! Tests that a reconnecting client can log in and send its watch lists while the disk stalls.
//!
//! A reconnect *attaches* the session to its new connection through a log entry, which needs the
//! disk. If that takes long, the member sends the connect response early, and answers logins and
//! watch lists without waiting for the entry.

use harness::codes::{AUTH_FAILED, CREATED};
use harness::connection::ConnectRequest;
use harness::disk_faults::DiskFault;
use harness::{Connection, Ensemble, Op, wait};
use tempfile::NamedTempFile;

use super::digest_md5::{Response, authenticate, challenge, log_in};
use super::options_with_users;

/// The session timeout. The member sends its early connect response after a small fraction of it.
const TIMEOUT_MS: i32 = 30_000;

fn start(config_line: &str) -> (Ensemble, NamedTempFile) {
    let (options, jaas) = options_with_users(1);
    (Ensemble::start(&options.with_disk_faults().with_config_line(config_line)), jaas)
}

/// Opens a session, stalls the disk, and returns the request for a reconnect.
fn stall_with_session(ensemble: &Ensemble) -> ConnectRequest {
    let (_, session) = Connection::open(ensemble.address(1), TIMEOUT_MS);
    ensemble.set_disk_fault(1, Some((DiskFault::Hang, "/")));
    ConnectRequest::resume(&session, 0)
}

#[test]
fn reconnected_client_logs_in_while_the_disk_stalls() {
    let (ensemble, _jaas) = start("");
    let (mut client, _) = Connection::connect(ensemble.address(1), &stall_with_session(&ensemble));

    authenticate(&mut client, "bob", "bobsecret");
    // Kerberos tokens can be this large.
    client.succeed(&Op::auth("digest", b"anna:secret").padded(20_000));

    ensemble.set_disk_fault(1, None);
    assert_eq!(client.call(&Op::who_am_i()).identities(), ["digest:anna", "ip:127.0.0.1", "sasl:bob"]);
}

#[test]
fn long_list_of_watches_and_a_login_behind_it_are_answered_while_the_disk_stalls() {
    let (ensemble, _jaas) = start("");
    let (mut client, _) = Connection::connect(ensemble.address(1), &stall_with_session(&ensemble));

    // Libraries split their lists into requests of this size.
    let paths = Vec::from_iter((0..128).map(|number| format!("/{number:01000}")));
    let paths = Vec::from_iter(paths.iter().map(String::as_str));
    for awaited in [&paths[..], &["/"]] {
        assert_eq!(client.call(&Op::set_watches(0, [&[], awaited, &[]])).zxid, 0);
    }
    authenticate(&mut client, "bob", "bobsecret");

    ensemble.set_disk_fault(1, None);
    assert_eq!(client.call_with_events(&Op::exists("/", false)).0, [(CREATED, "/".to_owned())]);
}

#[test]
fn wrong_password_is_refused_while_the_disk_stalls() {
    let (ensemble, _jaas) = start("");
    let (mut client, _) = Connection::connect(ensemble.address(1), &stall_with_session(&ensemble));

    assert_eq!(log_in(&mut client, "bob", "wrong").0.err, AUTH_FAILED);
    client.expect_disconnect();
}

#[test]
fn sasl_exchange_is_finished_although_another_attach_overtakes_the_connection() {
    let (ensemble, _jaas) = start("");
    let request = stall_with_session(&ensemble);
    let _earlier_attempt = Connection::connect(ensemble.address(1), &request);
    let (mut client, _) = Connection::connect(ensemble.address(1), &request);
    let response = Response::new("bob", "bobsecret", &challenge(&mut client));

    // Opening a session waits for both attaches, which precede it in the log.
    ensemble.set_disk_fault(1, None);
    ensemble.open(1);

    client.succeed(&Op::sasl(response.token().as_bytes()));
    client.expect_disconnect();
}

#[test]
fn login_passes_the_request_throttle_while_writes_wait_for_the_disk() {
    let (ensemble, _jaas) = start("request_throttle_max_requests=1");
    let [mut writer, mut client] = [(); 2].map(|()| ensemble.open(1));
    ensemble.set_disk_fault(1, Some((DiskFault::Hang, "/")));

    for _ in 0..2 {
        writer.send(&Op::set_data("/", b"", -1)).unwrap();
    }
    wait::until("the throttle held a write back", || {
        let metrics = ensemble.four_letter(1, "mntr").ok()?;
        (!metrics.contains("zk_request_throttle_wait_count\t0\n")).then_some(())
    });

    authenticate(&mut client, "bob", "bobsecret");

    // Check that the writer survived, because its disconnect would also have freed the permit.
    ensemble.set_disk_fault(1, None);
    assert_eq!([writer.expect_reply().err, writer.expect_reply().err], [0, 0]);
}
