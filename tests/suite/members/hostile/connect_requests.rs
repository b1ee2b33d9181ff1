//! Tests connect requests that no client library sends.
//!
//! A connect request has these fields, in this order: protocol version, last zxid, session timeout,
//! session id, password, and an optional read-only flag. It has 44 bytes without the flag. The
//! response has 36 bytes, and one more if the request had the flag.

use std::io::Write;

use bytes::{BufMut, BytesMut};
use harness::codes::UNIMPLEMENTED;
use harness::connection::ConnectRequest;
use harness::{ConnectResponse, Connection, EnsembleOptions, Op, is_apache};
use proto::jute::write::Writer;

use super::target::{Target, connect_request_record, frame_record, read_to_end};

/// Checks that a member closes the connection without a response to this record.
#[track_caller]
fn check_disconnected(target: &Target, what: &str, record: &[u8]) {
    let mut client = target.dial();
    client.write_all(&frame_record(record)).unwrap();
    assert_eq!(read_to_end(&mut client, what), b"", "{what}");
}

/// Returns the connect response to this record.
#[track_caller]
fn connect(target: &Target, what: &str, record: &[u8]) -> ConnectResponse {
    let mut connection = Connection::dial(target.address()).unwrap();
    connection.handshake_with_frame(&frame_record(record)).unwrap_or_else(|error| panic!("{what}: {error}"))
}

#[test]
fn connect_requests_of_every_length() {
    let mut target = Target::standalone();
    let complete = connect_request_record(&ConnectRequest::new(30_000));
    assert_eq!(complete.len(), 45);

    for length in 0..=96 {
        let mut record = complete.clone();
        record.resize(length, 0);
        let what = format!("a connect request of {length} bytes");
        if length < 44 {
            check_disconnected(&target, &what, &record);
        } else {
            let response = connect(&target, &what, &record);
            let form = if length == 44 { (36, None) } else { (37, Some(false)) };
            assert_eq!((response.bytes, response.read_only), form, "{what}");
            assert_eq!((response.timeout_ms, response.session > 0), (30_000, true), "{what}");
        }
        target.check(&what);
    }
}

#[test]
fn only_the_right_password_resumes_a_session() {
    let mut target = Target::standalone();
    let (mut owner, session) = Connection::open(target.address(), 30_000);

    let long = vec![7; 900_000];
    let shorter = &session.password[..15];
    let longer = [&session.password[..], &[0]].concat();
    let passwords: [(&str, Option<&[u8]>); 8] = [
        ("null", None),
        ("empty", Some(&[])),
        ("of one byte", Some(&[0])),
        ("of zeros", Some(&[0; 16])),
        ("that is wrong", Some(&[0xff; 16])),
        ("without its last byte", Some(shorter)),
        ("with one more byte", Some(&longer)),
        ("of 900,000 bytes", Some(&long)),
    ];

    for (what, password) in passwords {
        // ZooKeeper disconnects the owner of a session before it looks at the password.
        let session_id = if is_apache() { session.session + 0x1_0000 } else { session.session };
        for (id, opens) in [(0, true), (session_id, false), (-1, false), (i64::MIN, false), (i64::MAX, false)]
        {
            let mut record = BytesMut::new();
            record.int(0);
            record.long(0);
            record.int(30_000);
            record.long(id);
            record.buffer(password);
            record.boolean(false);

            let what = format!("password {what}, session {id:#x}");
            let response = connect(&target, &what, &record);
            assert_eq!(response.session != 0, opens, "{what}");
            assert_eq!(response.timeout_ms != 0, opens, "{what}");
            assert_eq!(response.password.len(), 16, "{what}");
            assert_eq!(response.password == [0; 16], !opens, "{what}");
        }

        assert_eq!(owner.call(&Op::ping()).err, 0, "the owner's session after a password {what}");
        target.check(&format!("a password {what}"));
    }
}

#[test]
fn invalid_password_length_closes_the_connection() {
    let mut target = Target::standalone();
    for length in [-2, i32::MIN, i32::MAX, 17, 1 << 20] {
        let mut record = BytesMut::new();
        record.int(0);
        record.long(0);
        record.int(30_000);
        record.long(0);
        record.int(length);
        record.put_slice(&[0; 16]);

        let what = format!("a password with an announced length of {length}");
        check_disconnected(&target, &what, &record);
        target.check(&what);
    }
}

#[test]
fn extreme_numbers_in_a_connect_request_are_accepted() {
    let mut target = Target::start(&EnsembleOptions::members(1).with_quick_timers());
    let numbers = [i64::MIN, i64::from(i32::MIN), -2, -1, 0, 1];
    for number in numbers {
        for protocol in [i32::MIN, -1, 0, 1, i32::MAX] {
            let mut record = BytesMut::new();
            record.int(protocol);
            record.long(number);
            record.int(i32::try_from(number).unwrap_or(i32::MIN));
            record.long(0);
            record.buffer(Some(&[0; 16]));
            record.put_u8(0xff);

            let what = format!("version {protocol}, zxid {number}, timeout {number}");
            let response = connect(&target, &what, &record);
            assert_eq!((response.protocol_version, response.timeout_ms), (0, 1_000), "{what}");
            assert_eq!(response.read_only, Some(false), "{what}");
        }
    }

    target.check("connect requests with extreme numbers");
}

#[test]
fn second_connect_request_is_an_unknown_operation() {
    let mut target = Target::standalone();
    let mut attacker = target.open_session();

    // Read as a request, the xid is the protocol version and the operation is the upper half of the
    // zxid.
    let second = connect_request_record(&ConnectRequest {
        last_zxid: 0x7777_0000_0000,
        ..ConnectRequest::new(30_000)
    });

    attacker.write(&frame_record(&second)).unwrap();
    let reply = attacker.expect_reply();
    assert_eq!((reply.xid, reply.err), (0, UNIMPLEMENTED));
    target.check("a second connect request");
}
