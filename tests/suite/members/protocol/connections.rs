//! Tests connect requests, frames, and the order of replies.

use harness::codes::{NO_NODE, NODE_EXISTS, UNIMPLEMENTED};
use harness::connection::{ConnectRequest, encode_connect_request};
use harness::op::flags::{PERSISTENT, SEQUENTIAL};
use harness::{Connection, Ensemble, EnsembleOptions, Op, is_apache};
use proto::jute::write::Writer;

use super::{TIMEOUT_MS, start_standalone};

#[test]
fn connect_response_has_the_form_of_the_request() {
    let ensemble = start_standalone();
    // The response has one more byte if the request has the read-only flag.
    for (read_only, bytes) in [(Some(false), 37), (Some(true), 37), (None, 36)] {
        let request = ConnectRequest { read_only, ..ConnectRequest::new(TIMEOUT_MS) };
        let (_connection, response) = Connection::connect(ensemble.address(1), &request);
        assert_eq!((response.bytes, response.protocol_version), (bytes, 0));
        assert_eq!(
            response.read_only,
            read_only.map(|_| false),
            "a member that has a quorum is not read-only"
        );
        assert_eq!(response.password.len(), 16);
        assert_ne!(response.password, [0; 16]);
        assert!(response.session > 0, "{:#x}", response.session);
        assert_eq!(response.timeout_ms, TIMEOUT_MS);
    }
}

#[test]
fn session_timeout_is_clamped_to_the_limits() {
    let ensemble = Ensemble::start(&EnsembleOptions::members(1).with_quick_timers());
    for (requested, granted) in [(-1, 1_000), (0, 1_000), (1, 1_000), (7_000, 7_000), (i32::MAX, 60_000)] {
        assert_eq!(
            Connection::open(ensemble.address(1), requested).1.timeout_ms,
            granted,
            "requested {requested} ms"
        );
    }
}

#[test]
fn requests_sent_with_the_connect_request_are_answered_after_it() {
    let ensemble = start_standalone();
    let mut connection = Connection::dial(ensemble.address(1)).unwrap();
    let mut early = encode_connect_request(&ConnectRequest::new(TIMEOUT_MS));
    Op::exists("/", false).put(&mut early, 77);
    connection.write(&early).unwrap();

    // The connect response reads like a reply whose xid is the protocol version.
    let response = connection.expect_reply();
    assert_eq!(response.xid, 0);
    assert_eq!(connection.expect_reply().xid, 77);
}

#[test]
fn unknown_operation_ends_the_connection_after_earlier_replies() {
    if is_apache() {
        return; // ZooKeeper does not wait for the earlier request.
    }

    let ensemble = start_standalone();
    // Operations of other servers, and a check outside of a multi.
    for opcode in [71, 500, 507, 13, 9_999] {
        let mut connection = ensemble.open(1);
        connection.send(&Op::set_data("/", b"", -1)).unwrap();
        connection.send(&Op::raw(opcode, |out| out.text("/nothing"))).unwrap();
        assert_eq!(connection.expect_reply().err, 0);
        let reply = connection.expect_reply();
        assert_eq!((reply.err, reply.body.len()), (UNIMPLEMENTED, 0), "operation {opcode}");
        connection.expect_disconnect();
    }
}

#[test]
fn pipelined_requests_are_answered_in_order_on_every_member() {
    let ensemble = Ensemble::start_three();
    for member in ensemble.ids() {
        let mut connection = ensemble.open(member);
        let root = format!("/pipeline{member}");
        connection.create(&root);
        let counter = format!("{root}/counter");
        connection.create(&counter);

        // The xid of each request, with the error code that its reply must have.
        let mut expected: Vec<(i32, i32)> = Vec::new();
        let rounds = 60;
        for round in 0..rounds {
            let ops = [
                (Op::set_data(&counter, round.to_string().as_bytes(), -1), 0),
                (Op::get_data(&counter, false), 0),
                (Op::ping(), 0),
                (Op::create(&format!("{root}/q-"), b"", SEQUENTIAL), 0),
                (Op::delete(&format!("{root}/no-such")), NO_NODE),
                (Op::exists(&format!("{root}/no-such"), false), NO_NODE),
                (Op::create(&counter, b"", PERSISTENT), NODE_EXISTS),
            ];
            for (op, err) in ops {
                expected.push((connection.send(&op).unwrap(), err));
            }
        }

        let mut zxid = 0;
        let mut reads_done = 0;
        let mut created = Vec::new();
        for (index, (xid, err)) in expected.into_iter().enumerate() {
            let reply = connection.expect_reply();
            assert_eq!((reply.xid, reply.err), (xid, err), "reply {index} on member {member}");
            assert!(reply.zxid >= zxid, "the zxid went back from {zxid:#x} to {:#x}", reply.zxid);
            zxid = reply.zxid;
            // Each round has seven requests. The second is the read, and the fourth the sequential
            // create.
            match index % 7 {
                1 => {
                    let (data, stat) = reply.data();
                    assert_eq!(
                        data.unwrap(),
                        reads_done.to_string(),
                        "a read must show the write before it and no later one"
                    );
                    assert_eq!(stat.version, reads_done + 1);
                    reads_done += 1;
                }
                3 => created.push(reply.path()),
                _ => {}
            }
        }

        assert!(created.is_sorted(), "{created:?}");
        assert_eq!(created.len(), usize::try_from(rounds).unwrap());
    }
}
