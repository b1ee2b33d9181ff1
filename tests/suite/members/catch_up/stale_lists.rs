//! Tests that a `setWatches` list causes only true events, whatever zxid it carries.
//!
//! After a reconnect, a client lists its watches with the last zxid that it has seen, and the
//! member sends the events since then. Some clients send 0 or an outdated zxid, which must not
//! cause events for changes from before the watch was set.

use harness::codes::{CHILDREN_CHANGED, CREATED, DATA_CHANGED, DELETED};
use harness::op::flags::PERSISTENT;
use harness::watches::Watch;
use harness::{Ensemble, Op};

use super::{Client, create, start};

const TIMEOUT_MS: i32 = 30_000;

/// Who lists the watches.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Lister {
    SameSession,
    /// The same session, whose connect request also carries the zxid 0.
    SameSessionWithoutZxid,
    NewSession,
}

/// The zxid that the list carries.
#[derive(Clone, Copy, Debug)]
enum ListedZxid {
    Zero,
    /// A zxid from before the session began.
    BeforeSession,
    /// A zxid that another session saw before the watched znodes existed.
    OfOtherSession,
}

/// The znodes below `root` whose data and children are watched.
const WATCHED: [&str; 4] = ["untouched", "written", "parent", "deleted"];

/// The missing znodes whose creation is watched. `gone` existed before the session began.
const AWAITED: [&str; 2] = ["gone", "created"];

/// Performs the writes in a session of their own, and returns the zxid of the last one.
fn write(ensemble: &Ensemble, ops: &[Op]) -> i64 {
    let mut writer = ensemble.open(1);
    let replies = ops.iter().map(|op| writer.call(op)).inspect(|reply| assert_eq!(reply.err, 0));
    replies.last().unwrap().zxid
}

/// Watches znodes below `root`, changes some while the client is away, and returns the events that
/// its list causes.
fn events_of_list(
    ensemble: &Ensemble,
    root: &str,
    lister: Lister,
    listed_zxid: ListedZxid,
) -> Vec<(i32, String)> {
    let path = |name: &str| format!("{root}/{name}");
    let new = |name: &str| Op::create(&path(name), b"", PERSISTENT);
    let before_session = write(ensemble, &[Op::create(root, b"", PERSISTENT)]);
    write(ensemble, &[new("gone"), Op::delete(&path("gone"))]);

    let mut client = Client::watching(ensemble, TIMEOUT_MS, &[]);
    let of_other_session = write(ensemble, &[Op::set_data(root, b"", -1)]);
    write(ensemble, &WATCHED.map(new));

    let watched = WATCHED.map(path);
    let awaited = AWAITED.map(path);
    for path in &watched {
        client.call(&Watch::Data.set_request(path));
        client.call(&Watch::Child.set_request(path));
    }
    for path in &awaited {
        client.call(&Watch::Exists.set_request(path));
    }
    client.replicate_watches();

    match lister {
        Lister::SameSession => client.reconnect(ensemble),
        Lister::SameSessionWithoutZxid => {
            client.last_zxid = 0;
            client.reconnect(ensemble);
        }
        Lister::NewSession => client = Client::watching(ensemble, TIMEOUT_MS, &[]),
    }
    let changes =
        [Op::set_data(&path("written"), b"", -1), new("parent/child"), Op::delete(&path("deleted"))];
    write(ensemble, &[&changes[..], &[new("created")]].concat());

    let watched = watched.each_ref().map(String::as_str);
    let awaited = awaited.each_ref().map(String::as_str);
    let zxid = match listed_zxid {
        ListedZxid::Zero => 0,
        ListedZxid::BeforeSession => before_session,
        ListedZxid::OfOtherSession => of_other_session,
    };
    let list = Op::set_watches(zxid, [&watched, &awaited, &watched]);
    let (mut events, _) = client.connection.call_with_events(&list);
    events.sort();

    // Check for the opposite error: watches that have not fired must still be set.
    write(ensemble, &[new("gone"), Op::set_data(&path("untouched"), b"", -1)]);
    assert_eq!(client.ping(), [path("gone"), path("untouched")], "{lister:?}, {listed_zxid:?}");
    events
}

#[test]
fn list_with_a_stale_zxid_reports_exactly_the_true_changes() {
    let ensemble = start("");
    for lister in [Lister::SameSession, Lister::SameSessionWithoutZxid, Lister::NewSession] {
        for listed_zxid in [ListedZxid::Zero, ListedZxid::BeforeSession, ListedZxid::OfOtherSession] {
            let root = format!("/{lister:?}-{}", listed_zxid as usize);
            let expected = [
                (CREATED, "created"),
                (DELETED, "deleted"),
                (DATA_CHANGED, "written"),
                (CHILDREN_CHANGED, "parent"),
            ];
            let expected = expected.map(|(kind, name)| (kind, format!("{root}/{name}")));

            assert_eq!(events_of_list(&ensemble, &root, lister, listed_zxid), expected);
        }
    }
}

#[test]
fn recreated_znode_is_deleted_for_its_watcher_and_changed_for_a_new_session() {
    let ensemble = start("");
    create(&ensemble, &["/a"]);
    let mut client = Client::watching(&ensemble, TIMEOUT_MS, &[(Watch::Data, "/a")]);
    client.reconnect(&ensemble);
    write(&ensemble, &[Op::delete("/a"), Op::create("/a", b"", PERSISTENT)]);

    let list = Op::set_watches(0, [&["/a"], &[], &[]]);
    assert_eq!(client.connection.call_with_events(&list).0, [(DELETED, "/a".to_owned())]);
    assert_eq!(ensemble.open(1).call_with_events(&list).0, [(DATA_CHANGED, "/a".to_owned())]);
}

#[test]
fn client_that_names_0_and_lists_nothing_keeps_its_watch() {
    let ensemble = start("");
    create(&ensemble, &["/a"]);
    let mut client = Client::watching(&ensemble, TIMEOUT_MS, &[(Watch::Data, "/a")]);
    client.last_zxid = 0;
    client.reconnect(&ensemble);

    assert_eq!(client.ping(), [""; 0], "the creation precedes the watch");
    write(&ensemble, &[Op::set_data("/a", b"", -1)]);
    assert_eq!(client.ping(), ["/a"]);
}

#[test]
fn persistent_watch_that_is_listed_with_0_receives_no_event_from_before_its_session() {
    let ensemble = start("");
    create(&ensemble, &["/a", "/a/old"]);
    let list = Op::set_watches2(0, [&[], &[], &[], &[], &["/a"]]);

    // The list has the zxid 0. The member knows what the client has missed only if the watch is
    // replicated, or if the connect request names a zxid.
    for (is_replicated, names_zxid, missed) in
        [(true, true, "/a/1"), (true, false, "/a/2"), (false, true, "/a/3"), (false, false, "/a/4")]
    {
        let watches = is_replicated.then_some((Watch::Recursive, "/a"));
        let mut client = Client::watching(&ensemble, TIMEOUT_MS, watches.as_slice());
        if !names_zxid {
            client.last_zxid = 0;
        }
        client.reconnect(&ensemble);
        create(&ensemble, &[missed]);

        let has_evidence = is_replicated || names_zxid;
        assert_eq!(client.call(&list), has_evidence.then_some(missed).as_slice());
    }

    assert_eq!(Client::watching(&ensemble, TIMEOUT_MS, &[]).call(&list), [""; 0]);
}
