//! Tests unknown operations and malformed records.

use bytes::{BufMut, Bytes, BytesMut};
use harness::codes::{INVALID_ACL, MALFORMED, UNIMPLEMENTED};
use harness::connection::create_with_acl_entries;
use harness::op::flags::PERSISTENT;
use harness::{Connection, EnsembleOptions, Op, is_apache};
use proto::jute::write::Writer;

use super::target::{Target, error_code};

/// Returns a valid request for every operation with a record, with paths that exist.
fn valid_requests() -> Vec<(&'static str, Op)> {
    let write_acl = |out: &mut BytesMut| {
        out.count(2);
        for (scheme, id) in [("world", "anyone"), ("ip", "10.0.0.0/8")] {
            out.int(31);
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
            out.int(2);
        })
    };

    vec![
        ("create", create(1)),
        ("delete", with_path(2, &|out| out.int(7))),
        ("exists", with_path(3, &|out| out.boolean(true))),
        ("getData", with_path(4, &|out| out.boolean(true))),
        ("setData", Op::set_data("/x", b"data", -1)),
        ("getACL", with_path(6, &|_| {})),
        (
            "setACL",
            with_path(7, &|out| {
                write_acl(out);
                out.int(-1);
            }),
        ),
        ("getChildren", with_path(8, &|out| out.boolean(true))),
        ("sync", with_path(9, &|_| {})),
        ("getChildren2", with_path(12, &|out| out.boolean(true))),
        ("multi", Op::multi(&[create(1), create(15), Op::set_data("/x", b"more", -1)])),
        ("create2", create(15)),
        (
            "multiRead",
            Op { opcode: 22, ..Op::multi(&[Op::get_data("/x", true), Op::get_children("/x", true)]) },
        ),
        ("setWatches", Op::set_watches(0, [watched; 3])),
        ("getEphemerals", with_path(103, &|_| {})),
        ("getAllChildrenNumber", with_path(104, &|_| {})),
        ("setWatches2", Op::set_watches2(0, [watched; 5])),
        ("addWatch", with_path(106, &|out| out.int(1))),
        ("checkWatches", with_path(17, &|out| out.int(3))),
        ("removeWatches", with_path(18, &|out| out.int(3))),
    ]
}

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

#[track_caller]
fn connect_and_create(target: &Target) -> Connection {
    let mut attacker = target.open_session();
    assert_eq!(attacker.call(&Op::create("/x", b"", PERSISTENT)).err, 0);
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
    let mut target = Target::standalone();
    if is_apache() {
        return; // ZooKeeper executes both for any client.
    }

    let create_session = Op::raw(-10, |out| out.int(30_000));
    let delete_container = Op::raw(20, |out| out.text("/x"));
    connect_and_create(&target);

    for op in [create_session, delete_container, Op::raw(-10, |_| {}), Op::raw(20, |_| {})] {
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
        assert_eq!(other.call(&Op::exists("/after", false)).err, -101, "after operation {}", op.opcode);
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
    let mut target = Target::standalone();
    if is_apache() {
        return; // ZooKeeper closes the connection without a reply.
    }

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
            let expected = if name == "removeWatches" { -121 } else { expected };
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
        let create = Op::raw(1, |out| {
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

    for (opcode, lists) in [(101, 3), (105, 5)] {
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

    for opcode in [17, 18] {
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
        assert_eq!(error_code(&attacker.call(&create)), -8, "flags {flags}");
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
    let raw = |opcode: i32, parts: &[&Op], has_end: bool| {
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
    let deep = Op::raw(14, |out| {
        (0..10_000).for_each(|_| multi_header(out, 14, false));
        out.put_slice(&nested.body);
    });

    let rows = [
        ("a multi without an end", raw(14, &[&set], false)),
        ("a multiRead without an end", raw(22, &[&read], false)),
        ("an empty multi without an end", raw(14, &[], false)),
        ("a multi in a multi", raw(14, &[&set, &nested], true)),
        ("10,000 nested multis", deep),
        ("a multiRead in a multi", raw(14, &[&Op::raw(22, |out| multi_header(out, -1, true))], true)),
        ("a write, then a read", raw(14, &[&set, &read], true)),
        ("a read, then a write", raw(14, &[&read, &set], true)),
        ("a multi of reads", raw(14, &[&read], true)),
        ("a multiRead of writes", raw(22, &[&set], true)),
        ("a multiRead with a read and a write", raw(22, &[&read, &set], true)),
        ("an exists in a multiRead", raw(22, &[&Op::exists("/x", false)], true)),
        ("a setACL in a multi", raw(14, &[&set, &Op::set_acl("/x", 31, "world", "anyone")], true)),
        ("a closeSession in a multi", raw(14, &[&set, &Op::close_session()], true)),
        ("an auth in a multi", raw(14, &[&set, &Op::auth("digest", b"a:b")], true)),
        ("an internal operation in a multi", raw(14, &[&set, &Op::raw(20, |out| out.text("/x"))], true)),
        ("an unknown operation in a multi", raw(14, &[&set, &Op::raw(9_999, |_| {})], true)),
        ("an error in a multi", raw(14, &[&set, &Op::raw(-1, |out| out.int(-101))], true)),
    ];

    for (what, op) in rows {
        assert_eq!(error_code(&reply_to(&mut attacker, &op, what)), MALFORMED, "{what}");
        target.check(what);
    }

    // Only the `done` field marks the end.
    let early = Op::raw(14, |out| {
        multi_header(out, 5, true);
        out.put_slice(&set.body);
    });
    assert_eq!(attacker.call(&early).multi_errors(), [0; 0]);
    let (data, stat) = attacker.call(&Op::get_data("/x", false)).data();
    assert_eq!((data.unwrap().len(), stat.version), (0, 0), "an invalid multi was applied");
}

#[test]
fn huge_multi_is_atomic() {
    if is_apache() {
        return; // ZooKeeper reads jute.maxbuffer only from a system property.
    }

    let count = harness::size(10_000, 100_000);
    let mut target = Target::start(&EnsembleOptions::members(1).with_config_line("jute.maxbuffer=16777216"));
    let mut attacker = connect_and_create(&target);

    let set = Op::raw(5, |out| {
        out.text("/x");
        out.buffer(Some(b"1"));
        out.int(-1);
    });
    let mut operations = vec![set; count];

    let reply = attacker.call(&Op::multi(&operations));
    assert_eq!((reply.err, reply.body.len()), (0, count * (9 + 68) + 9));
    assert_eq!(attacker.call(&Op::exists("/x", false)).stat().version, count as i32);
    target.check("a multi of very many writes");

    // The last operation fails, so all others are rolled back.
    *operations.last_mut().unwrap() = Op::set_data("/x", b"", 7);
    let errors = attacker.call(&Op::multi(&operations)).multi_errors();
    assert_eq!((errors.len(), errors.iter().filter(|err| **err == 0).count()), (count, count - 1));
    assert_eq!(errors.last(), Some(&-103));

    // The first operation fails.
    operations.swap(0, count - 1);
    let errors = attacker.call(&Op::multi(&operations)).multi_errors();
    assert_eq!((errors[0], errors[1], errors.len()), (-103, -2, count));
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
        create_with_acl_entries(path, PERSISTENT, (0..entries).map(|entry| (31, scheme, id(entry))))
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

    let read = |path: &str| Op::raw(6, |out| out.text(path));
    // The ACL does not match this client, so it may not even read the ACL.
    assert_eq!(error_code(&attacker.call(&read("/all"))), -102);
    assert_eq!(attacker.call(&read("/same")).err, 0);
    assert_eq!(error_code(&attacker.call(&Op::get_data("/all", true))), -102);
    target.check_with_memory("huge ACLs");
}
