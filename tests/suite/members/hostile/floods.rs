//! Tests floods of valid requests, connections, sessions and watches.

use std::io::{Read, Write};
use std::net::Shutdown;
use std::time::Duration;

use bytes::BytesMut;
use harness::codes::CREATED;
use harness::connection::ConnectRequest;
use harness::op::flags::{EPHEMERAL_SEQUENTIAL, PERSISTENT, SEQUENTIAL};
use harness::{Connection, Op, Packet, wait};
use proto::jute::write::Writer;

use super::target::{Target, encode_connect_request, framed, read_to_end};

#[test]
fn unread_replies_use_bounded_memory() {
    let mut target = Target::standalone();
    let mut attacker = target.open_session();
    attacker.succeed(&Op::create("/large", &vec![7; 500_000], PERSISTENT));

    // Request ten gigabytes of replies. The member must stop reading requests long before it has
    // created them all.
    let mut floods = Vec::new();
    for _ in 0..4 {
        let mut flood = target.open_session().into_stream();
        flood.set_write_timeout(Some(Duration::from_millis(500))).unwrap();
        let request = framed(7, &Op::get_data("/large", true));
        for _ in 0..5_000 {
            if flood.write_all(&request).is_err() {
                break;
            }
        }
        floods.push(flood);
    }

    target.check_with_memory("four clients that do not read");
    for flood in &mut floods {
        // A client receives its replies as soon as it reads.
        let mut buffer = vec![0; 2 << 20];
        flood.read_exact(&mut buffer).unwrap();
    }

    drop(floods);
    target.check_with_memory("disconnects of four clients that did not read");
}

#[test]
fn large_batch_of_pipelined_requests_is_answered_in_order() {
    let mut target = Target::standalone();
    let mut attacker = target.open_session();
    attacker.create("/many");

    let mut all = BytesMut::new();
    for number in 0..20_000 {
        let op = match number % 4 {
            0 => Op::set_data("/many", b"x", -1),
            1 => Op::get_data("/many", false),
            2 => Op::create("/many/child", b"", SEQUENTIAL),
            _ => Op::sync("/"),
        };
        all.extend_from_slice(&framed(number, &op));
    }

    let mut writing = attacker.into_stream();
    let mut reading = writing.try_clone().unwrap();
    let writer = std::thread::spawn(move || writing.write_all(&all).map(|()| writing));
    reading.set_read_timeout(Some(wait::TIMEOUT)).unwrap();

    for expected in 0..20_000 {
        let mut prefix = [0; 4];
        reading.read_exact(&mut prefix).unwrap();
        let mut frame = vec![0; u32::from_be_bytes(prefix) as usize];
        reading.read_exact(&mut frame).unwrap();
        // A reply begins with the xid, the zxid and the error code.
        assert_eq!(i32::from_be_bytes(frame[..4].try_into().unwrap()), expected);
        assert_eq!(frame[12..16], [0; 4], "reply {expected}");
        // Other clients are served meanwhile.
        if expected % 500 == 0 {
            target.check("some of 20,000 pipelined requests");
        }
    }

    drop(writer.join().unwrap().unwrap());
    target.check_with_memory("20,000 pipelined requests");
}

#[test]
fn half_closed_connections_are_closed() {
    let mut target = Target::standalone();
    for (what, bytes) in [
        ("nothing", BytesMut::new()),
        (
            "half a connect request",
            BytesMut::from(&encode_connect_request(&ConnectRequest::new(30_000))[..20]),
        ),
        ("a connect request", encode_connect_request(&ConnectRequest::new(30_000))),
        ("a connect request and more requests", {
            let mut bytes = encode_connect_request(&ConnectRequest::new(30_000));
            (0..500).for_each(|xid| bytes.extend_from_slice(&framed(xid, &Op::exists("/", true))));
            bytes
        }),
    ] {
        let mut client = target.dial();
        client.write_all(&bytes).unwrap();
        client.shutdown(Shutdown::Write).unwrap();
        // The member closes the connection, because the client cannot send anything more.
        let _answers = read_to_end(&mut client, what);
        target.check(what);

        let mut client = target.dial();
        client.shutdown(Shutdown::Read).unwrap();
        client.write_all(&bytes).unwrap();
        target.check(what);
        drop(client);
        target.check(what);
    }
}

#[test]
fn abrupt_disconnects_release_sessions_and_connections() {
    let mut target = Target::standalone();
    let connect_request = encode_connect_request(&ConnectRequest::new(1_000));

    for number in 0..2_000 {
        let mut client = target.dial();
        // The client leaves at once, within or after its connect request, or after more requests.
        match number % 5 {
            0 => {}
            1 => client.write_all(&connect_request[..number % connect_request.len()]).unwrap(),
            2 => client.write_all(&connect_request).unwrap(),
            3 => {
                // The client leaves replies unread, which resets the connection.
                client.write_all(&connect_request).unwrap();
                for xid in 0..10 {
                    client
                        .write_all(&framed(xid, &Op::create("/vanished-", &[7; 100], EPHEMERAL_SEQUENTIAL)))
                        .unwrap();
                }
            }
            _ => {
                client.write_all(&connect_request).unwrap();
                let mut answer = [0; 41];
                client.read_exact(&mut answer).unwrap();
                client.write_all(&framed(1, &Op::exists("/witness", true))).unwrap();
            }
        }

        drop(client);
        if number % 250 == 249 {
            target.check("abrupt disconnects");
        }
    }
    target.check_with_memory("2,000 abrupt disconnects");

    // The sessions expire, which deletes their ephemerals.
    let mut other = target.open_session();
    wait::until("the ephemerals of the lost clients were deleted", || {
        let left = other.call(&Op::get_children("/", false)).children();
        (!left.iter().any(|name| name.starts_with("vanished-"))).then_some(())
    });

    // The witness is the unrelated session with which `Target` checks the member.
    wait::until("only the witness was connected", || {
        let answer = target
            .ensemble
            .four_letter(1, "cons")
            .or_else(|_| target.ensemble.four_letter(1, "stat"))
            .ok()?;
        (answer.lines().filter(|line| line.starts_with(" /")).count() <= 3).then_some(())
    });
    target.check("the expiry of 2,000 sessions");
}

#[test]
fn huge_watch_lists_are_accepted_and_freed() {
    let mut target = Target::standalone();
    let mut attacker = target.open_session();

    let paths: Vec<String> =
        (0..harness::size(20_000, 100_000)).map(|number| format!("/absent/{number}")).collect();
    for batch in paths.chunks(10_000) {
        let batch: Vec<&str> = batch.iter().map(String::as_str).collect();
        attacker.succeed(&Op::set_watches2(0, [&[], &batch, &[], &batch, &batch]));
    }
    target.check("very many watches");

    attacker.create("/absent");
    attacker.succeed(&Op::ping());
    attacker.send(&Op::create("/absent/77", b"", PERSISTENT)).unwrap();
    let mut events = Vec::new();
    while let Packet::Event { kind, path, .. } = attacker.receive().unwrap() {
        events.push((kind, path));
    }
    // A one-shot, a persistent and a recursive watch of one client cause a single event.
    assert_eq!(events, [(CREATED, "/absent/77".to_owned())]);

    // Watches in a `setWatches` list fire at once for a znode that was created since, once for each
    // repetition.
    let existing = vec!["/absent/77"; 30_000];
    let xid = attacker.send(&Op::set_watches(0, [&[], &existing, &[]])).unwrap();
    loop {
        match attacker.receive().unwrap() {
            Packet::Event { kind, path, .. } => assert_eq!((kind, path.as_str()), (CREATED, "/absent/77")),
            Packet::Reply(reply) => {
                assert_eq!((reply.xid, reply.err), (xid, 0));
                break;
            }
        }
    }

    attacker.disconnect();
    target.check_with_memory("the removal of very many watches");
}

#[test]
fn repeated_watch_is_stored_once() {
    let mut target = Target::standalone();
    let mut attacker = target.open_session();

    let same = vec!["/same"; 30_000];
    for _ in 0..4 {
        attacker.succeed(&Op::set_watches2(0, [&[], &same, &[], &same, &same]));
    }

    attacker.send(&Op::create("/same", b"", PERSISTENT)).unwrap();
    assert_eq!(attacker.expect_event(), (CREATED, "/same".to_owned()));
    assert_eq!(attacker.expect_reply().err, 0);
    target.check_with_memory("the same watch 100,000 times");
}

#[test]
fn abandoned_sessions_can_be_resumed() {
    let mut target = Target::standalone();

    let mut abandoned = Vec::new();
    for _ in 0..1_000 {
        let (connection, response) = Connection::open(target.address(), 60_000);
        drop(connection);
        abandoned.push(response);
    }
    target.check_with_memory("1,000 abandoned sessions");

    // The sessions are alive and can be resumed.
    for response in abandoned.iter().step_by(100) {
        let (mut resumed, _) = Connection::connect(target.address(), &ConnectRequest::resume(response, 0));
        resumed.succeed(&Op::close_session());
    }
    target.check("resumed sessions");
}

#[test]
fn requests_after_close_session_are_ignored() {
    let mut target = Target::standalone();
    let mut attacker = target.open_session();

    let mut all = framed(1, &Op::close_session());
    for xid in 2..2_000 {
        all.extend_from_slice(&framed(xid, &Op::create(&format!("/later-{xid}"), b"", PERSISTENT)));
    }

    // The stream ends with an incomplete frame.
    let mut half = BytesMut::new();
    half.int(1 << 19);
    all.extend_from_slice(&half);

    attacker.write(&all).unwrap();
    assert_eq!(attacker.expect_reply().xid, 1);
    attacker.expect_disconnect();

    let mut other = target.open_session();
    let children = other.call(&Op::get_children("/", false)).children();
    assert!(!children.iter().any(|name| name.starts_with("later-")), "{children:?}");
    target.check("requests after closeSession");
}
