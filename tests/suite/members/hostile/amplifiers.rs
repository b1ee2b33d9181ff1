//! Tests small requests that would cause very large replies, state or work.
//!
//! After each attack, [`Target`] checks that the member still serves another session, and usually
//! that its memory has stayed bounded.

use std::io::{Read, Write};
use std::time::Duration;

use bytes::{BufMut, BytesMut};
use harness::codes::{INVALID_ACL, NO_NODE, NO_WATCHER, SYSTEM_ERROR};
use harness::connection::{ConnectRequest, create_with_acl_entries};
use harness::op::flags::{PERSISTENT, SEQUENTIAL};
use harness::watches::{ANY_WATCHER_TYPE, Watch};
use harness::{Connection, EnsembleOptions, Op, Packet, is_apache, wait};
use proto::jute::write::Writer;

use super::target::{GROWTH_MAX, Target, error_code, framed};
use crate::{ALL_PERMISSIONS, WRITE_PERMISSION, opcode};

/// Bytes that RocksDB may buffer: four write buffers of 64 MiB.
const WRITE_BUFFERS_MAX: u64 = 256 << 20;

/// A `multiRead` that repeats one `getData` or `getChildren` this many times.
fn multi_read(opcode: i32, path: &str, times: usize) -> Op {
    let read = Op { opcode, ..Op::get_data(path, false) };
    Op { opcode: opcode::MULTI_READ, ..Op::multi(&vec![read; times]) }
}

#[test]
fn multi_read_with_a_huge_reply_ends_the_connection() {
    // ZooKeeper runs out of memory.
    let mut target = Target::corral();
    let mut attacker = target.open_session();
    attacker.succeed(&Op::create("/l", &vec![7; 1_000_000], PERSISTENT));
    attacker.create("/p");
    let children: Vec<Op> =
        (0..1_000).map(|n| Op::create(&format!("/p/{n:0100}"), b"", PERSISTENT)).collect();
    assert_eq!(attacker.call(&Op::multi(&children)).err, 0);

    for (opcode, path) in [(opcode::GET_DATA, "/l"), (opcode::GET_CHILDREN, "/p")] {
        for _ in 0..5 {
            // Pulsar splits its batch only after a lost connection.
            attacker.send(&multi_read(opcode, path, 50_000)).unwrap();
            attacker.expect_disconnect();
            attacker = target.open_session();
        }

        // Replies within the limit are sent in full.
        let reply = attacker.call(&multi_read(opcode, path, 20));
        assert_eq!(reply.err, 0, "a multiRead of operation {opcode}");
        assert!(reply.body.len() > 20 * 100_000, "{}", reply.body.len());
    }

    target.check_with_memory("multiReads with 50 GB of replies");
}

#[test]
fn repeated_checks_of_a_long_acl_do_not_block_the_member() {
    // ZooKeeper needs minutes.
    let mut target = Target::corral();
    let mut attacker = target.open_session();
    let create = Op::raw(opcode::CREATE, |out| {
        out.text("/l");
        out.buffer(Some(b""));
        out.count(40_001);
        for entry in 0..40_001 {
            out.int(ALL_PERMISSIONS);
            out.text("ip");
            // Only the last entry of the ACL matches the attacker.
            out.text(&if entry < 40_000 {
                format!("10.0.{}.{}", entry >> 8, entry & 0xff)
            } else {
                "127.0.0.1".into()
            });
        }
        out.int(PERSISTENT);
    });
    assert_eq!(attacker.call(&create).err, 0);

    let reply = attacker.call(&multi_read(opcode::GET_DATA, "/l", 50_000));
    assert_eq!(reply.err, 0);
    assert!(reply.body.len() > 50_000 * 60, "{}", reply.body.len());
    let checks: Vec<Op> = (0..50_000).map(|_| Op::check("/l", 0)).collect();
    attacker.succeed(&Op::multi(&checks));

    target.check("long ACLs");
}

#[test]
fn changes_below_a_large_znode_use_bounded_memory() {
    let mut target = Target::standalone();
    // Each created or deleted child rewrites the parent in the state on disk: one gigabyte in all.
    let mut attacker = target.open_session();
    attacker.succeed(&Op::create("/l", &vec![7; 1_000_000], PERSISTENT));

    for n in 0..500 {
        attacker.send(&Op::create(&format!("/l/{n}"), b"", PERSISTENT)).unwrap();
    }
    (0..500).for_each(|_| assert_eq!(attacker.expect_reply().err, 0));
    for n in 0..500 {
        attacker.send(&Op::delete(&format!("/l/{n}"))).unwrap();
    }
    (0..500).for_each(|_| assert_eq!(attacker.expect_reply().err, 0));

    target.check_with_growth(GROWTH_MAX + WRITE_BUFFERS_MAX, "changes below a large znode");
}

#[test]
fn unread_child_lists_use_bounded_memory() {
    let mut target = Target::standalone();
    let mut attacker = target.open_session();
    attacker.create("/p");

    for batch in 0..20 {
        let creates: Vec<Op> =
            (0..1_000).map(|n| Op::create(&format!("/p/{batch}-{n}"), b"", PERSISTENT)).collect();
        attacker.succeed(&Op::multi(&creates));
    }

    // Request 8,000 replies, each with 20,000 children.
    let mut floods = Vec::new();
    for _ in 0..8 {
        let mut flood = target.open_session().into_stream();
        flood.set_write_timeout(Some(Duration::from_millis(500))).unwrap();
        let mut all = BytesMut::new();
        (0..1_000).for_each(|xid| all.put_slice(&framed(xid, &Op::get_children("/p", false))));
        let _ = flood.write_all(&all);
        floods.push(flood);
    }

    target.check_with_memory("child lists that no client reads");
    drop(floods);
    target.check_with_memory("disconnects with unread child lists");
}

#[test]
fn credentials_of_a_connection_are_limited() {
    let mut target = Target::standalone();

    // Each write in the log includes the client's identities, so long ones would be logged every
    // time.
    let mut attacker = target.open_session();
    attacker.create("/open");
    let long = |n: usize| [format!("{n}").into_bytes(), vec![b'u'; 900_000], b":password".to_vec()].concat();
    let digests = |client: &mut Connection| {
        let identities = client.call(&Op { opcode: opcode::WHO_AM_I, ..Op::ping() }).identities();
        identities.iter().filter(|identity| identity.starts_with("digest")).count()
    };
    if is_apache() {
        return; // ZooKeeper keeps them all.
    }

    (0..harness::size(3, 100)).for_each(|n| assert_eq!(attacker.call(&Op::auth("digest", &long(n))).err, 0));
    assert_eq!(digests(&mut attacker), 0, "credentials of 900 kB must give no identity");
    for n in 0..harness::size(2 * proto::limits::IDENTITIES_MAX, 10_000) {
        attacker.succeed(&Op::auth("digest", format!("user{n}:password").as_bytes()));
    }
    assert_eq!(digests(&mut attacker), proto::limits::IDENTITIES_MAX);

    target.check_with_memory("thousands of credentials");
}

#[test]
fn acl_that_expands_to_millions_of_entries_is_rejected() {
    // ZooKeeper needs minutes.
    let mut target = Target::corral();
    let mut attacker = target.open_session();
    for n in 0..100 {
        attacker.succeed(&Op::auth("digest", format!("user{n}:password").as_bytes()));
    }

    // Each `auth` entry stands for all identities of the client: four million entries.
    let create = |path: &str, entries: i32| {
        create_with_acl_entries(
            path,
            PERSISTENT,
            (0..entries).map(|entry| (ALL_PERMISSIONS, "auth", entry.to_string())),
        )
    };

    assert_eq!(attacker.call(&create("/few", 10)).err, 0);
    for n in 0..5 {
        let reply = attacker.call(&create(&format!("/many-{n}"), 40_000));
        assert_eq!(error_code(&reply), INVALID_ACL);
    }

    target.check_with_memory("ACLs that expand to millions of entries");
}

#[test]
fn multi_with_many_expanding_acls_is_rejected() {
    // ZooKeeper stores all of them.
    let mut target = Target::corral();
    let mut attacker = target.open_session();
    for n in 0..100 {
        attacker.succeed(&Op::auth("digest", format!("user{n}:password").as_bytes()));
    }

    // Each ACL expands to 3,200 entries and differs from all others: six million entries in all.
    let create = |list: i32| {
        create_with_acl_entries(
            "/many-",
            SEQUENTIAL,
            (0..32).map(|entry| (32 * list + entry + 1, "auth", "")),
        )
    };

    let few: Vec<Op> = (0..10).map(create).collect();
    attacker.succeed(&Op::multi(&few));
    let many: Vec<Op> = (0..1_900).map(create).collect();
    let errors = attacker.call(&Op::multi(&many)).multi_errors();
    assert_eq!(errors.iter().find(|error| **error != 0), Some(&INVALID_ACL));

    target.check_with_memory("many ACLs that expand to many entries");
}

#[test]
fn changes_of_a_znode_with_a_long_acl_use_bounded_memory() {
    // ZooKeeper keeps no history of changes.
    let mut target = Target::corral();
    let mut attacker = target.open_session();
    // Every client may write this znode, but not read it.
    let entry = |n| {
        if n == 0 {
            (WRITE_PERMISSION, "world", "anyone".into())
        } else {
            (WRITE_PERMISSION, "digest", format!("user{n}:x"))
        }
    };
    let create = create_with_acl_entries("/x", PERSISTENT, (0..10_000).map(entry));
    assert_eq!(attacker.call(&create).err, 0);

    let sets = vec![Op::set_data("/x", b"", -1); 30_000];
    attacker.succeed(&Op::multi(&sets));

    // The history of these changes is written to disk with the next write.
    for _ in 0..3 {
        std::thread::sleep(Duration::from_secs(1));
        target
            .check_with_growth(GROWTH_MAX + WRITE_BUFFERS_MAX, "frequent changes of a znode with a long ACL");
    }
}

#[test]
fn repeated_quota_setup_is_throttled() {
    // ZooKeeper counts for minutes.
    let mut target = Target::corral();
    let mut attacker = target.open_session();
    attacker.create("/a");
    for batch in 0..20 {
        let creates: Vec<Op> =
            (0..1_000).map(|n| Op::create(&format!("/a/{batch}-{n}"), b"", PERSISTENT)).collect();
        attacker.succeed(&Op::multi(&creates));
    }

    for path in ["/zookeeper/quota/a", "/zookeeper/quota/a/zookeeper_limits"] {
        attacker.succeed(&Op::create(path, b"count=-1,bytes=-1", PERSISTENT));
    }

    // Each new `zookeeper_stats` znode makes the member count all znodes below `/a`.
    let stats = "/zookeeper/quota/a/zookeeper_stats";
    let setup = [Op::create(stats, b"", PERSISTENT), Op::delete(stats)];
    attacker.succeed(&Op::multi(&setup));
    let reply = attacker.call(&Op::multi(&setup.iter().cloned().cycle().take(6_000).collect::<Vec<_>>()));
    assert_eq!(reply.multi_errors().iter().find(|error| **error != 0), Some(&SYSTEM_ERROR));

    target.check("repeated setup of a quota");
}

#[test]
fn repeated_watch_in_one_list_sends_each_missed_event_once() {
    let mut target = Target::standalone();
    let mut attacker = target.open_session();
    attacker.create("/x");
    let sets = vec![Op::set_data("/x", b"", -1); 1_000];
    attacker.succeed(&Op::multi(&sets));

    let same = vec!["/x"; 150_000];
    let xid = attacker.send(&Op::set_watches2(0, [&[], &[], &[], &same, &[]])).unwrap();
    let mut events = 0;
    let reply = loop {
        match attacker.receive().unwrap() {
            Packet::Event { .. } => events += 1,
            Packet::Reply(reply) => break reply,
        }
    };

    assert_eq!((reply.xid, reply.err), (xid, 0));
    assert_eq!(events, if is_apache() { 0 } else { 1_001 });
    target.check_with_memory("a list with the same watch many times");
}

/// Watches on very long paths do not block the log.
#[test]
#[ignore = "needs its full size: run `make test-all`"]
fn watches_with_long_paths_are_replicated_after_an_outage() {
    const WATCHES: i32 = 1_100;
    let mut target = Target::start(&EnsembleOptions::members(3));
    target.ensemble.wait_until_recovered();
    let mut attacker = target.open_session().into_stream();

    // Without a leader, watch updates accumulate until they exceed the maximum message size.
    [2, 3].into_iter().for_each(|id| target.ensemble.kill(id));

    let mut all = BytesMut::new();
    for xid in 0..WATCHES {
        let path = format!("/{xid}{}", "x".repeat(70_000));
        all.extend_from_slice(&framed(xid, &Op::exists(&path, true)));
    }
    all.extend_from_slice(&framed(WATCHES, &Op::create("/next", b"", PERSISTENT)));

    let mut writing = attacker.try_clone().unwrap();
    let writer = std::thread::spawn(move || writing.write_all(&all).unwrap());
    std::thread::sleep(Duration::from_secs(1));
    [2, 3].into_iter().for_each(|id| target.ensemble.start_member(id));

    // Expect a 20-byte `NoNode` reply for each watch, and then the reply to the create with its
    // path.
    let mut answers = vec![0; 20 * WATCHES as usize + 20 + 4 + "/next".len()];
    attacker.set_read_timeout(Some(wait::TIMEOUT)).unwrap();
    attacker.read_exact(&mut answers).unwrap();
    assert!(answers.ends_with(b"/next"));
    writer.join().unwrap();
    target.check("watches with very long paths");
}

#[test]
#[ignore = "a load test: run `make test-integration`"]
fn watches_do_not_retain_their_request_frames() {
    // ZooKeeper needs minutes.
    let mut target = Target::corral();
    let (mut attacker, response) = Connection::open(target.address(), 60_000);

    // Bytes after the last field have no meaning, and must not stay in memory with the path.
    let padded = |op: &Op| {
        let mut body = BytesMut::from(&op.body[..]);
        body.resize(1_000_000, 0);
        Op { opcode: op.opcode, body: body.freeze() }
    };
    let remove = |path: &str| padded(&Op::remove_watches(path, ANY_WATCHER_TYPE));
    for n in 0..250 {
        let path = format!("/absent-{n}");
        assert_eq!(attacker.call(&padded(&Op::exists(&path, true))).err, NO_NODE);
        assert_eq!(attacker.call(&padded(&Watch::Recursive.set_request(&path))).err, 0);
    }
    target.check_with_memory("watches from large frames");

    attacker.disconnect();
    let (mut resumed, _) = Connection::connect(target.address(), &ConnectRequest::resume(&response, 0));
    for n in 0..250 {
        let err = resumed.call(&remove(&format!("/absent-{n}"))).err;
        assert!([0, NO_WATCHER].contains(&err), "{err}");
    }
    target.check_with_memory("removal of watches by large frames");

    for n in 0..600 {
        let reply = resumed.call(&padded(&Op::create(&format!("/small-{n}"), b"x", PERSISTENT)));
        assert_eq!(reply.err, 0);
    }

    // The log keeps its newest entries in memory, and RocksDB has its write buffers.
    target.check_with_growth(GROWTH_MAX + WRITE_BUFFERS_MAX, "small znodes from large frames");
}
