//! Tests watch events of connected clients.

use harness::codes::{CHILDREN_CHANGED, CREATED, DATA_CHANGED, DELETED, NO_NODE, NO_WATCHER};
use harness::op::flags::PERSISTENT;
use harness::watches::ANY_WATCHER_TYPE;
use harness::{Ensemble, Op, Packet};

use super::{create, start_standalone};
use crate::opcode;

#[test]
fn watch_event_precedes_any_reply_that_shows_the_change() {
    let ensemble = Ensemble::start_three();
    let mut writer = ensemble.open(1);
    create(&mut writer, "/watched", "0");

    for (member, round) in (1..=3).flat_map(|member| (0..30).map(move |round| (member, round))) {
        let mut watcher = ensemble.open(member);
        watcher.call(&Op::sync("/"));
        let before = watcher.call(&Op::get_data("/watched", true)).data().1.version;

        // Keep reads in flight while the change happens.
        for _ in 0..20 {
            watcher.send(&Op::get_data("/watched", false)).unwrap();
        }
        writer.send(&Op::set_data("/watched", b"x", -1)).unwrap();

        let mut notified = false;
        let mut showed_change = false;
        while !showed_change {
            match watcher.receive().unwrap() {
                Packet::Event { kind, path, .. } => {
                    assert_eq!(
                        (kind, path.as_str(), notified),
                        (DATA_CHANGED, "/watched", false),
                        "round {round}"
                    );
                    notified = true;
                }
                Packet::Reply(reply) => {
                    showed_change = reply.data().1.version > before;
                    assert!(notified || !showed_change, "member {member} showed the change before its event");
                    watcher.send(&Op::get_data("/watched", false)).unwrap();
                }
            }
        }

        assert_eq!(writer.expect_reply().err, 0);
        watcher.send(&Op::close_session()).unwrap();
    }
}

#[test]
fn event_of_own_write_precedes_its_reply_and_comes_once() {
    let ensemble = start_standalone();
    let mut connection = ensemble.open(1);
    assert_eq!(connection.call(&Op::exists("/a", true)).err, NO_NODE);
    connection.call(&Op::get_children("/", true));

    let xid = connection.send(&Op::create("/a", b"", PERSISTENT)).unwrap();
    assert_eq!(connection.expect_event(), (CREATED, "/a".into()));
    assert_eq!(connection.expect_event(), (CHILDREN_CHANGED, "/".into()));
    assert_eq!(connection.expect_reply().xid, xid);

    // Both one-shot watches have fired, so further changes send no event.
    connection.succeed(&Op::set_data("/a", b"1", -1));
    connection.create("/a/b");

    // A data watch and a child watch on a deleted znode cause only one event.
    connection.call(&Op::get_data("/a/b", true));
    connection.call(&Op::get_children("/a/b", true));
    let xid = connection.send(&Op::delete("/a/b")).unwrap();
    assert_eq!(connection.expect_event(), (DELETED, "/a/b".into()));
    assert_eq!(connection.expect_reply().xid, xid);
}

#[test]
fn new_watch_is_found_by_the_next_pipelined_request() {
    let ensemble = start_standalone();
    let mut connection = ensemble.open(1);
    let remove = Op::remove_watches("/a", ANY_WATCHER_TYPE);
    let check = Op { opcode: opcode::CHECK_WATCHES, ..remove.clone() };

    // One write, so that the member answers all of them together.
    let ops = [Op::exists("/a", true), check.clone(), remove, check];
    let errors = connection.send_at_once(ops).map(|_| connection.expect_reply().err);
    assert_eq!(Vec::from_iter(errors), [NO_NODE, 0, 0, NO_WATCHER]);
}

#[test]
fn persistent_watch_reports_every_change() {
    let ensemble = start_standalone();
    let mut watcher = ensemble.open(1);
    let mut writer = ensemble.open(1);
    for (path, mode) in [("/p", 0), ("/r", 1)] {
        let reply = watcher.call(&Op::add_watch(path, mode));
        assert_eq!(
            (reply.err, &reply.body[..]),
            (0, &[0; 4][..]),
            "the body of an addWatch reply is an error record"
        );
    }

    for root in ["/p", "/r"] {
        writer.create(root);
        writer.create(&format!("{root}/child"));
        writer.call(&Op::set_data(&format!("{root}/child"), b"1", -1));
        writer.call(&Op::set_data(root, b"1", -1));
        writer.call(&Op::set_data(root, b"2", -1));
        writer.call(&Op::delete(&format!("{root}/child")));
        writer.call(&Op::delete(root));
    }

    let expected = [
        (CREATED, "/p"),
        (CHILDREN_CHANGED, "/p"),
        (DATA_CHANGED, "/p"),
        (DATA_CHANGED, "/p"),
        (CHILDREN_CHANGED, "/p"),
        (DELETED, "/p"),
        (CREATED, "/r"),
        (CREATED, "/r/child"),
        (DATA_CHANGED, "/r/child"),
        (DATA_CHANGED, "/r"),
        (DATA_CHANGED, "/r"),
        (DELETED, "/r/child"),
        (DELETED, "/r"),
    ];
    for (kind, path) in expected {
        assert_eq!(watcher.expect_event(), (kind, path.to_owned()));
    }
}
