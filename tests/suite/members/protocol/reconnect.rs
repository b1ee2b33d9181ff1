//! Tests which watch events a reconnecting client receives.

use harness::codes::{CHILDREN_CHANGED, CREATED, DATA_CHANGED, DELETED, NO_NODE};
use harness::connection::ConnectRequest;
use harness::op::flags::PERSISTENT;
use harness::watches::{ReconnectBehavior, Watch};
use harness::{Connection, Ensemble, EnsembleOptions, Op, Packet};

use super::{TIMEOUT_MS, create};

/// The xid with which the C client sends its watches.
const SET_WATCHES_XID: i32 = -8;

#[test]
fn set_watches_returns_the_missed_events() {
    let ensemble = Ensemble::start_three();
    let mut writer = ensemble.open(1);
    for path in ["/same", "/changed", "/deleted", "/more-children", "/present"] {
        writer.create(path);
    }
    let seen = writer.call(&Op::exists("/", false)).zxid;
    writer.call(&Op::set_data("/changed", b"1", -1));
    writer.call(&Op::delete("/deleted"));
    writer.create("/more-children/one");

    let set = |path: &str| Op::set_data(path, b"2", -1);
    let create = |path| Op::create(path, b"", PERSISTENT);

    // A watch, the events that it has missed, and a later change with the event that it must cause.
    let rows = [
        (Watch::Data, "/same", vec![], Some((set("/same"), DATA_CHANGED, "/same"))),
        (Watch::Data, "/changed", vec![(DATA_CHANGED, "/changed")], None),
        (Watch::Data, "/deleted", vec![(DELETED, "/deleted")], None),
        (Watch::Exists, "/present", vec![(CREATED, "/present")], None),
        (Watch::Exists, "/missing", vec![], Some((create("/missing"), CREATED, "/missing"))),
        (Watch::Child, "/same", vec![], Some((create("/same/one"), CHILDREN_CHANGED, "/same"))),
        (Watch::Child, "/more-children", vec![(CHILDREN_CHANGED, "/more-children")], None),
        (Watch::Child, "/deleted", vec![(DELETED, "/deleted")], None),
        // It has missed the changes that the rows above have made.
        (
            Watch::Persistent,
            "/same",
            vec![(DATA_CHANGED, "/same"), (CHILDREN_CHANGED, "/same")],
            Some((set("/same"), DATA_CHANGED, "/same")),
        ),
        (
            Watch::Recursive,
            "/more-children",
            vec![(CREATED, "/more-children/one")],
            Some((set("/more-children/one"), DATA_CHANGED, "/more-children/one")),
        ),
    ];

    for (member, (watch, path, missed, next_change)) in (1..=3).cycle().zip(rows) {
        let name = format!("{watch:?} on {path}");
        let mut reconnected = ensemble.open(member);
        reconnected.call(&Op::sync("/"));
        let behavior =
            if watch.is_one_shot() { ReconnectBehavior::SetWatches } else { ReconnectBehavior::SetWatches2 };
        let op = behavior.request(seen, [(watch, path)]).unwrap();
        reconnected.send_as(SET_WATCHES_XID, &op).unwrap();
        for (kind, path) in missed {
            assert_eq!(reconnected.expect_event(), (kind, path.to_owned()), "{name}");
        }
        let reply = reconnected.expect_reply();
        assert_eq!((reply.xid, reply.err, reply.body.len()), (SET_WATCHES_XID, 0, 0), "{name}");

        if let Some((change, kind, path)) = next_change {
            assert_eq!(writer.call(&change).err, 0, "{name}");
            assert_eq!(reconnected.expect_event(), (kind, path.to_owned()), "{name}");
        }
    }
}

#[test]
fn client_that_sends_its_watches_receives_all_missed_events() {
    check_reconnect(true);
}

#[test]
fn client_that_sends_no_watches_receives_the_same_events() {
    check_reconnect(false);
}

/// Checks the events of a client that moves to another member after its own has died. The watches
/// are known either to the client alone (`sends_watches`) or to the members alone.
fn check_reconnect(sends_watches: bool) {
    // ZooKeeper compares znodes only, so it misses a znode that was created and deleted.
    let mut ensemble = Ensemble::start(&EnsembleOptions::corral(3));
    let mut writer = ensemble.open(1);
    for path in ["/remade", "/family", "/kept"] {
        writer.create(path);
    }

    let (mut original, response) = Connection::connect(ensemble.address(2), &ConnectRequest::new(TIMEOUT_MS));
    original.call(&Op::sync("/"));
    if !sends_watches {
        original.succeed(&Op::get_data("/remade", true));
        original.succeed(&Op::exists("/kept", true));
        assert_eq!(original.call(&Op::exists("/came-and-went", true)).err, NO_NODE);
        original.succeed(&Op::get_children("/remade", true));
        assert_eq!(original.call(&Watch::Persistent.set_request("/family")).err, 0);
        assert_eq!(original.call(&Watch::Recursive.set_request("/family")).err, 0);
        // A write is acknowledged after all watches set before it are replicated.
        original.create("/mark");
    }
    let seen = original.call(&Op::exists("/kept", false)).zxid;
    ensemble.kill(2);

    writer.succeed(&Op::delete("/remade"));
    create(&mut writer, "/remade", "again");
    writer.create("/came-and-went");
    writer.succeed(&Op::delete("/came-and-went"));
    writer.create("/family/child");
    let last = writer.call(&Op::set_data("/family/child", b"1", -1)).zxid;

    let mut reconnected = ensemble.reattach(3, &response, seen);
    let xid = if sends_watches {
        let data: &[&str] = &["/remade", "/kept"];
        let exist: &[&str] = &["/came-and-went"];
        let child: &[&str] = &["/remade"];
        let lists = [data, exist, child, &["/family"], &["/family"]];
        reconnected.send_as(SET_WATCHES_XID, &Op::set_watches2(seen, lists)).unwrap();
        SET_WATCHES_XID
    } else {
        reconnected.send(&Op::exists("/", false)).unwrap()
    };

    let mut events = Vec::new();
    let reply = loop {
        match reconnected.receive().unwrap() {
            Packet::Event { zxid, kind, path } => events.push((zxid, kind, path)),
            Packet::Reply(reply) => break reply,
        }
    };

    assert_eq!((reply.xid, reply.err), (xid, 0));
    let kinds: Vec<(i32, &str)> = events.iter().map(|(_, kind, path)| (*kind, path.as_str())).collect();
    let expected = [
        (DELETED, "/remade"),
        (CREATED, "/came-and-went"),
        (CREATED, "/family/child"),
        (CHILDREN_CHANGED, "/family"),
        (DATA_CHANGED, "/family/child"),
    ];
    assert_eq!(kinds, expected);
    assert!(
        events.is_sorted_by_key(|(zxid, ..)| *zxid),
        "events are not in the order of the changes: {events:?}"
    );
    assert!(
        events.iter().all(|(zxid, ..)| (seen + 1..=last).contains(zxid)),
        "an event has the zxid of another change: {events:?}"
    );

    // One-shot watches that fired are gone. The others are still set.
    reconnected.succeed(&Op::set_data("/remade", b"", -1));
    reconnected.send(&Op::set_data("/kept", b"", -1)).unwrap();
    assert_eq!(reconnected.expect_event(), (DATA_CHANGED, "/kept".to_owned()));
    assert_eq!(reconnected.expect_reply().err, 0);
}
