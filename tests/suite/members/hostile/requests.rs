//! Tests unknown operations and malformed records.
//!
//! A request is an opcode and a *record*, which has the fields of that operation. `Op::raw` builds
//! one field by field, in the layout of `proto/protocol.md`. After each attack, [`Target`] checks
//! that the member still serves another session.

use bytes::{BufMut, Bytes, BytesMut};
use harness::codes::{
    BAD_ARGUMENTS, BAD_VERSION, INVALID_ACL, MALFORMED, NO_AUTH, NO_NODE, NO_WATCHER, UNIMPLEMENTED,
};
use harness::connection::create_with_acl_entries;
use harness::op::flags::{PERSISTENT, SEQUENTIAL};
use harness::watches::ANY_WATCHER_TYPE;
use harness::{Connection, EnsembleOptions, Op, is_apache};
use proto::jute::write::Writer;

use super::target::{Target, error_code};
use crate::{ALL_PERMISSIONS, opcode};

/// Returns a valid request for every operation with a record, with paths that exist.
fn valid_requests() -> Vec<(&'static str, Op)> {
    let write_acl = |out: &mut BytesMut| {
        out.count(2);
        for (scheme, id) in [("world", "anyone"), ("ip", "10.0.0.0/8")] {
            out.int(ALL_PERMISSIONS);
            out.text(scheme);
            out.text(id);
        }
    };

    let with_path = |opcode, rest: &dyn Fn(&mut BytesMut)| {
        Op::raw(opcode, |out| {
            out.text("/x");
            rest(out);
        })
    };

    let watched: &[&str] = &["/y", "/z"];
    let create = |opcode| {
        Op::raw(opcode, |out| {
            out.text("/x/n");
            out.buffer(Some(b"data"));
            write_acl(out);
            out.int(SEQUENTIAL);
        })
    };

    vec![
        ("create", create(opcode::CREATE)),
        ("delete", with_path(opcode::DELETE, &|out| out.int(7))),
        ("exists", with_path(opcode::EXISTS, &|out| out.boolean(true))),
        ("getData", with_path(opcode::GET_DATA, &|out| out.boolean(true))),
        ("setData", Op::set_data("/x", b"data", -1)),
        ("getACL", with_path(opcode::GET_ACL, &|_| {})),
        (
            "setACL",
            with_path(opcode::SET_ACL, &|out| {
                write_acl(out);
                out.int(-1);
            }),
        ),
        ("getChildren", with_path(opcode::GET_CHILDREN, &|out| out.boolean(true))),
        ("sync", with_path(opcode::SYNC, &|_| {})),
        ("getChildren2", with_path(opcode::GET_CHILDREN2, &|out| out.boolean(true))),
        (
            "multi",
            Op::multi(&[create(opcode::CREATE), create(opcode::CREATE2), Op::set_data("/x", b"more", -1)]),
        ),
        ("create2", create(opcode::CREATE2)),
        (
            "multiRead",
            Op {
                opcode: opcode::MULTI_READ,
                ..Op::multi(&[Op::get_data("/x", true), Op::get_children("/x", true)])
            },
        ),
        ("setWatches", Op::set_watches(0, [watched; 3])),
        ("getEphemerals", with_path(opcode::GET_EPHEMERALS, &|_| {})),
        ("getAllChildrenNumber", with_path(opcode::GET_ALL_CHILDREN_NUMBER, &|_| {})),
        ("setWatches2", Op::set_watches2(0, [watched; 5])),
        ("addWatch", with_path(opcode::ADD_WATCH, &|out| out.int(1))),
        ("checkWatches", with_path(opcode::CHECK_WATCHES, &|out| out.int(ANY_WATCHER_TYPE))),
        ("removeWatches", with_path(opcode::REMOVE_WATCHES, &|out| out.int(ANY_WATCHER_TYPE))),
    ]
}

/// Writes the header that precedes each operation of a multi. A header with `done` ends the multi.
fn multi_header(out: &mut BytesMut, opcode: i32, done: bool) {
    out.int(opcode);
    out.boolean(done);
    out.int(-1);
}

/// Sends a request and returns its reply, skipping events.
#[track_caller]
fn reply_to(connection: &mut Connection, op: &Op, what: &str) -> harness::connection::Reply {
    let xid = connection.send(op).unwrap_or_else(|error| panic!("{what}: {error}"));
    loop {
        match connection.receive().unwrap_or_else(|error| panic!("{what}: {error}")) {
            harness::Packet::Reply(reply) => {
                assert_eq!(reply.xid, xid, "{what}");
                return reply;
            }
            harness::Packet::Event { .. } => {}
        }
    }
}

/// Opens the attacker's session, and creates `/x`.
#[track_caller]
fn connect_and_create(target: &Target) -> Connection {
    let mut attacker = target.open_session();
    attacker.create("/x");
    attacker
}

#[test]
fn unknown_operation_has_no_effect() {
    let mut target = Target::standalone();
    let mut reader = connect_and_create(&target);

    let numbers =
        [0, -1, 10, 13, 23, 99, 108, 200, 1_000, -2, -9, -12, i32::MIN, i32::MAX, 500, 507, 71, 0x7275_6f6b];
    for opcode in numbers {
        for body in [Bytes::new(), Op::set_data("/x", b"by the way", -1).body, vec![0xff; 64].into()] {
            let reply = target.open_session().call(&Op { opcode, body });
            assert_eq!(error_code(&reply), UNIMPLEMENTED, "operation {opcode}");
        }
    }

    assert_eq!(reader.call(&Op::get_data("/x", false)).data().0.unwrap().len(), 0);
    target.check("unknown operations");
}

#[test]
fn internal_zookeeper_operation_closes_the_connection() {
    // ZooKeeper executes both for any client.
    let mut target = Target::corral();
    let create_session = Op::raw(opcode::CREATE_SESSION, |out| out.int(30_000));
    let delete_container = Op::raw(opcode::DELETE_CONTAINER, |out| out.text("/x"));
    connect_and_create(&target);

    for op in [
        create_session,
        delete_container,
        Op::raw(opcode::CREATE_SESSION, |_| {}),
        Op::raw(opcode::DELETE_CONTAINER, |_| {}),
    ] {
        let mut attacker = target.open_session();
        // Earlier requests are answered, later ones are ignored.
        attacker.send(&Op::set_data("/x", b"before", -1)).unwrap();
        let xid = attacker.send(&op).unwrap();
        attacker.send(&Op::create("/after", b"", PERSISTENT)).unwrap();

        assert_eq!(attacker.expect_reply().err, 0);
        let reply = attacker.expect_reply();
        assert_eq!((reply.xid, error_code(&reply)), (xid, UNIMPLEMENTED), "operation {}", op.opcode);
        attacker.expect_disconnect();

        let mut other = target.open_session();
        assert_eq!(other.call(&Op::exists("/x", false)).err, 0, "after operation {}", op.opcode);
        assert_eq!(other.call(&Op::exists("/after", false)).err, NO_NODE, "after operation {}", op.opcode);
        target.check("an internal operation of ZooKeeper");
    }
}

#[test]
fn truncated_record_is_malformed_in_every_operation() {
    let mut target = Target::standalone();
    let mut attacker = connect_and_create(&target);

    for (name, complete) in valid_requests() {
        for length in 0..complete.body.len() {
            let what = format!("{name} truncated to {length} of {} bytes", complete.body.len());
            let truncated = Op { opcode: complete.opcode, body: complete.body.slice(..length) };
            assert_eq!(error_code(&reply_to(&mut attacker, &truncated, &what)), MALFORMED, "{what}");
        }

        let reply = reply_to(&mut attacker, &complete, name);
        assert_ne!(reply.err, MALFORMED, "{name}");
        target.check(name);
    }
}

#[test]
fn truncated_credentials_are_malformed() {
    // ZooKeeper closes the connection without a reply.
    let mut target = Target::corral();
    let mut attacker = target.open_session();
    let complete = Op::auth("digest", b"user:password");
    for length in 0..complete.body.len() {
        let truncated = Op { opcode: complete.opcode, body: complete.body.slice(..length) };
        assert_eq!(error_code(&attacker.call(&truncated)), MALFORMED, "truncated to {length} bytes");
    }

    assert_eq!(attacker.call(&complete).err, 0);
    target.check("truncated credentials");
}

#[test]
fn trailing_bytes_are_ignored() {
    let mut target = Target::standalone();
    let mut attacker = connect_and_create(&target);

    for (name, request) in valid_requests() {
        let expected = reply_to(&mut attacker, &request, name).err;
        for trailing in [&[0_u8][..], &[0xff; 3], &[0; 4], &[0xff; 4], &[0x7f; 1_000]] {
            let body: Bytes = [&request.body[..], trailing].concat().into();
            let reply = reply_to(&mut attacker, &Op { opcode: request.opcode, body }, name);
            // The watches are gone after the first removeWatches.
            let expected = if name == "removeWatches" { NO_WATCHER } else { expected };
            assert_eq!(reply.err, expected, "{name} with {} trailing bytes", trailing.len());
        }
        target.check(name);
    }
}

#[test]
fn invalid_counts_and_lengths_use_bounded_memory() {
    let mut target = Target::standalone();
    let mut attacker = connect_and_create(&target);

    for (name, valid) in valid_requests() {
        // Overwrite every four bytes of the record, so that each length and count is hit.
        for at in 0..valid.body.len().saturating_sub(3) {
            for number in [-2, 0x00ff_ffff, i32::MAX] {
                let mut body = BytesMut::from(&valid.body[..]);
                body[at..at + 4].copy_from_slice(&number.to_be_bytes());
                let what = format!("{name} with {number} at {at}");
                let _any_code = error_code(&reply_to(
                    &mut attacker,
                    &Op { opcode: valid.opcode, body: body.freeze() },
                    &what,
                ));
            }
        }
        target.check_with_memory(name);
    }
}

#[test]
fn invalid_acl_count_is_rejected() {
    let mut target = Target::standalone();
    let mut attacker = connect_and_create(&target);

    // As in Java, a negative count means an empty list, which is no valid ACL.
    for (count, err) in [
        (-1, INVALID_ACL),
        (-2, INVALID_ACL),
        (i32::MIN, INVALID_ACL),
        (0, INVALID_ACL),
        (1, MALFORMED),
        (1_000_000, MALFORMED),
        (i32::MAX, MALFORMED),
    ] {
        let create = Op::raw(opcode::CREATE, |out| {
            out.text("/y");
            out.buffer(None);
            out.int(count);
            // The flags, if the list is empty.
            out.int(0);
        });
        assert_eq!(error_code(&attacker.call(&create)), err, "an ACL with count {count}");
    }

    target.check("ACLs with invalid counts");
}

#[test]
fn null_watch_list_is_malformed() {
    let mut target = Target::standalone();
    let mut attacker = connect_and_create(&target);

    for (opcode, lists) in [(opcode::SET_WATCHES, 3), (opcode::SET_WATCHES2, 5)] {
        for null in 0..lists {
            let op = Op::raw(opcode, |out| {
                out.long(0);
                for list in 0..lists {
                    out.int(if list == null { -1 } else { 0 });
                }
            });
            assert_eq!(error_code(&attacker.call(&op)), MALFORMED, "operation {opcode}, list {null}");
        }

        let empty = Op::raw(opcode, |out| {
            out.long(i64::MIN);
            (0..lists).for_each(|_| out.int(i32::MIN));
        });
        assert_eq!(error_code(&attacker.call(&empty)), 0, "operation {opcode} with lists of negative count");
    }

    target.check("null watch lists");
}

#[test]
fn unknown_watch_modes_and_znode_types_are_rejected() {
    let mut target = Target::standalone();
    let mut attacker = connect_and_create(&target);

    for number in [i32::MIN, -1, 2, 3, 256, i32::MAX] {
        assert_eq!(error_code(&attacker.call(&Op::add_watch("/x", number))), MALFORMED, "mode {number}");
    }

    for opcode in [opcode::CHECK_WATCHES, opcode::REMOVE_WATCHES] {
        for number in [i32::MIN, -1, 0, 6, 7, 256, i32::MAX] {
            let op = Op::raw(opcode, |out| {
                out.text("/x");
                out.int(number);
            });
            assert_eq!(error_code(&attacker.call(&op)), MALFORMED, "operation {opcode}, type {number}");
        }
    }

    // An unknown znode type is a bad argument, but makes a whole multi malformed.
    for flags in [i32::MIN, -1, 7, 8, 256, i32::MAX] {
        let create = Op::create("/y", b"", flags);
        assert_eq!(error_code(&attacker.call(&create)), BAD_ARGUMENTS, "flags {flags}");
        assert_eq!(error_code(&attacker.call(&Op::multi(&[create]))), MALFORMED, "flags {flags} in a multi");
    }

    target.check("unknown modes and types");
}

#[test]
fn invalid_multis_are_malformed() {
    let mut target = Target::standalone();
    let mut attacker = connect_and_create(&target);

    let set = Op::set_data("/x", b"never", -1);
    let read = Op::get_data("/x", false);
    // A multi or a multiRead of these parts, with or without the header that ends it.
    let multi = |opcode: i32, parts: &[&Op], has_end: bool| {
        Op::raw(opcode, |out| {
            for part in parts {
                multi_header(out, part.opcode, false);
                out.put_slice(&part.body);
            }
            if has_end {
                multi_header(out, -1, true);
            }
        })
    };
    let nested = Op::multi(&[]);
    let deep = Op::raw(opcode::MULTI, |out| {
        (0..10_000).for_each(|_| multi_header(out, opcode::MULTI, false));
        out.put_slice(&nested.body);
    });

    let rows = [
        ("a multi without an end", multi(opcode::MULTI, &[&set], false)),
        ("a multiRead without an end", multi(opcode::MULTI_READ, &[&read], false)),
        ("an empty multi without an end", multi(opcode::MULTI, &[], false)),
        ("a multi in a multi", multi(opcode::MULTI, &[&set, &nested], true)),
        ("10,000 nested multis", deep),
        (
            "a multiRead in a multi",
            multi(opcode::MULTI, &[&Op::raw(opcode::MULTI_READ, |out| multi_header(out, -1, true))], true),
        ),
        ("a write, then a read", multi(opcode::MULTI, &[&set, &read], true)),
        ("a read, then a write", multi(opcode::MULTI, &[&read, &set], true)),
        ("a multi of reads", multi(opcode::MULTI, &[&read], true)),
        ("a multiRead of writes", multi(opcode::MULTI_READ, &[&set], true)),
        ("a multiRead with a read and a write", multi(opcode::MULTI_READ, &[&read, &set], true)),
        ("an exists in a multiRead", multi(opcode::MULTI_READ, &[&Op::exists("/x", false)], true)),
        (
            "a setACL in a multi",
            multi(opcode::MULTI, &[&set, &Op::set_acl("/x", ALL_PERMISSIONS, "world", "anyone")], true),
        ),
        ("a closeSession in a multi", multi(opcode::MULTI, &[&set, &Op::close_session()], true)),
        ("an auth in a multi", multi(opcode::MULTI, &[&set, &Op::auth("digest", b"a:b")], true)),
        (
            "an internal operation in a multi",
            multi(opcode::MULTI, &[&set, &Op::raw(opcode::DELETE_CONTAINER, |out| out.text("/x"))], true),
        ),
        ("an unknown operation in a multi", multi(opcode::MULTI, &[&set, &Op::raw(9_999, |_| {})], true)),
        ("an error in a multi", multi(opcode::MULTI, &[&set, &Op::raw(-1, |out| out.int(NO_NODE))], true)),
    ];

    for (what, op) in rows {
        assert_eq!(error_code(&reply_to(&mut attacker, &op, what)), MALFORMED, "{what}");
        target.check(what);
    }

    // Only the `done` field marks the end.
    let early = Op::raw(opcode::MULTI, |out| {
        multi_header(out, opcode::SET_DATA, true);
        out.put_slice(&set.body);
    });
    assert_eq!(attacker.call(&early).multi_errors(), [0; 0]);
    let (data, stat) = attacker.call(&Op::get_data("/x", false)).data();
    assert_eq!((data.unwrap().len(), stat.version), (0, 0), "an invalid multi was applied");
}

#[test]
fn huge_multi_is_atomic() {
    let count = harness::size(10_000, 100_000);
    // ZooKeeper reads jute.maxbuffer only from a system property.
    let mut target = Target::start(&EnsembleOptions::corral(1).with_config_line("jute.maxbuffer=16777216"));
    let mut attacker = connect_and_create(&target);

    let set = Op::raw(opcode::SET_DATA, |out| {
        out.text("/x");
        out.buffer(Some(b"1"));
        out.int(-1);
    });
    let mut operations = vec![set; count];

    let reply = attacker.call(&Op::multi(&operations));
    // Each result is a header of 9 bytes and a stat of 68. One more header ends the reply.
    assert_eq!((reply.err, reply.body.len()), (0, count * (9 + 68) + 9));
    assert_eq!(attacker.call(&Op::exists("/x", false)).stat().version, count as i32);
    target.check("a multi of very many writes");

    // The last operation fails, so all others are rolled back.
    *operations.last_mut().unwrap() = Op::set_data("/x", b"", 7);
    let errors = attacker.call(&Op::multi(&operations)).multi_errors();
    assert_eq!((errors.len(), errors.iter().filter(|err| **err == 0).count()), (count, count - 1));
    assert_eq!(errors.last(), Some(&BAD_VERSION));

    // The first operation fails. The later ones report `RuntimeInconsistency` (-2).
    operations.swap(0, count - 1);
    let errors = attacker.call(&Op::multi(&operations)).multi_errors();
    assert_eq!((errors[0], errors[1], errors.len()), (BAD_VERSION, -2, count));
    assert_eq!(attacker.call(&Op::exists("/x", false)).stat().version, count as i32);

    let creates: Vec<Op> =
        (0..count).map(|number| Op::create(&format!("/x/{number}"), b"", PERSISTENT)).collect();
    assert_eq!(attacker.call(&Op::multi(&creates)).err, 0);
    assert_eq!(attacker.call(&Op::exists("/x", false)).stat().num_children, count as i32);

    let deletes: Vec<Op> = (0..count).map(|number| Op::delete(&format!("/x/{number}"))).collect();
    assert_eq!(attacker.call(&Op::multi(&deletes)).multi_errors().len(), count);
    assert_eq!(attacker.call(&Op::exists("/x", false)).stat().num_children, 0);
    target.check("multis that create and delete very many znodes");
}

#[test]
fn huge_acl_is_validated_quickly() {
    let mut target = Target::standalone();
    let mut attacker = connect_and_create(&target);

    // ZooKeeper compares each entry with all others, so it gets only a few thousand.
    let entries = if is_apache() { 2_000 } else { 30_000 };
    let create = |path: &str, scheme: &str, id: &dyn Fn(usize) -> String| {
        create_with_acl_entries(
            path,
            PERSISTENT,
            (0..entries).map(|entry| (ALL_PERMISSIONS, scheme, id(entry))),
        )
    };

    assert_eq!(attacker.call(&create("/same", "world", &|_| "anyone".into())).err, 0);
    assert_eq!(attacker.call(&create("/all", "digest", &|entry| format!("user{entry}:hash"))).err, 0);
    assert_eq!(
        error_code(&attacker.call(&create("/none", "nobody", &|entry| entry.to_string()))),
        INVALID_ACL
    );
    let one_bad = create("/one", "ip", &|entry| {
        if entry == 1_999 { "bad".into() } else { format!("10.0.0.{}", entry % 256) }
    });
    assert_eq!(error_code(&attacker.call(&one_bad)), INVALID_ACL);

    let read = |path: &str| Op::raw(opcode::GET_ACL, |out| out.text(path));
    // The ACL does not match this client, so it may not even read the ACL.
    assert_eq!(error_code(&attacker.call(&read("/all"))), NO_AUTH);
    assert_eq!(attacker.call(&read("/same")).err, 0);
    assert_eq!(error_code(&attacker.call(&Op::get_data("/all", true))), NO_AUTH);
    target.check_with_memory("huge ACLs");
}
