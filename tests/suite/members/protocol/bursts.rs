//! Tests sessions that send many writes and reads at once: their replies, and the fsyncs they cost.

use std::time::{Duration, Instant};

use harness::codes::{CREATED, DATA_CHANGED, NO_AUTH, NO_NODE};
use harness::connection::Reply;
use harness::op::flags::PERSISTENT;
use harness::watches::{ANY_WATCHER_TYPE, Watch};
use harness::{Connection, Ensemble, EnsembleOptions, Op, wait};

use super::TIMEOUT_MS;
use crate::{ALL_PERMISSIONS, opcode};

/// The metric that counts the fsyncs of the log.
const FSYNCS: &str = "cnt_fsynctime";

#[test]
fn writes_share_fsyncs_although_reads_stand_between_them() {
    let fsyncs = fsyncs_for_pairs_of_set_and_get(400, false);
    assert!(fsyncs <= 200, "400 writes took {fsyncs} fsyncs");
}

#[test]
fn writes_share_fsyncs_although_reads_with_watches_stand_between_them() {
    let fsyncs = fsyncs_for_pairs_of_set_and_get(400, true);
    assert!(fsyncs <= 200, "400 writes took {fsyncs} fsyncs");
}

#[test]
fn writes_share_fsyncs_whatever_stands_between_them() {
    const WRITES: usize = 200;
    let options = EnsembleOptions { has_keeper_port: true, ..three_members() };
    let ensemble = Ensemble::start(&options.with_config_line("corral.syncDelayMs=20"));
    let follower = ensemble.follower();

    let with_root = |opcode| Op { opcode, ..Op::get_acl("/") };
    let multi_read = Op {
        opcode: opcode::MULTI_READ,
        ..Op::multi(&[Op::get_data("/", false), Op::get_children("/", false)])
    };
    let add_watch = Watch::Persistent.set_request("/other");
    let remove_watches = Op::remove_watches("/other", ANY_WATCHER_TYPE);
    let check_watches = Op { opcode: opcode::CHECK_WATCHES, ..remove_watches.clone() };
    let rows = [
        ("exists", vec![Op::exists("/", false)]),
        ("getACL", vec![Op::get_acl("/")]),
        ("getChildren", vec![Op::get_children("/", false), Op::get_children2("/", false)]),
        ("getEphemerals", vec![with_root(opcode::GET_EPHEMERALS)]),
        ("getAllChildrenNumber", vec![with_root(opcode::GET_ALL_CHILDREN_NUMBER)]),
        ("multiRead", vec![multi_read.clone()]),
        ("sync", vec![Op::sync("/")]),
        ("sync behind a read", vec![Op::exists("/", false), Op::sync("/")]),
        ("ping", vec![Op::ping()]),
        ("whoAmI", vec![Op::who_am_i()]),
        ("addWatch", vec![add_watch.clone()]),
        ("checkWatches", vec![add_watch.clone(), check_watches]),
        ("removeWatches", vec![add_watch, remove_watches]),
        ("Keeper's multiRead", vec![multi_read]),
        (
            "Keeper's list",
            vec![Op::raw(opcode::FILTERED_LIST, |out| out.extend_from_slice(b"\0\0\0\x01/\0\x01"))],
        ),
        ("Keeper's flags", vec![Op::get_data("/keeper/feature_flags", false)]),
    ];

    let counts = rows.map(|(name, between)| {
        let is_keeper = name.starts_with("Keeper");
        let address = if is_keeper { ensemble.keeper_address(follower) } else { ensemble.address(follower) };
        let (mut client, _) = Connection::open(address, TIMEOUT_MS);
        let round = [vec![Op::set_data("/", b"", -1)], between].concat();
        let ops = round.iter().cycle().take(WRITES * round.len());

        let before = ensemble.metric(follower, FSYNCS);
        for xid in client.send_at_once(ops.cloned()) {
            let reply = client.expect_reply();
            assert_eq!((reply.xid, reply.err), (xid, 0), "{name}");
        }
        (name, ensemble.metric(follower, FSYNCS) - before)
    });

    println!("{counts:?}");
    assert!(counts.iter().all(|(_, fsyncs)| *fsyncs <= 50), "fsyncs for {WRITES} writes: {counts:?}");
}

#[test]
fn watch_between_writes_fires_for_exactly_those_before_its_removal() {
    let ensemble = Ensemble::start(&three_members().with_config_line("corral.syncDelayMs=20"));
    let (mut client, session) = Connection::open(ensemble.address(1), TIMEOUT_MS);

    let set = Op::set_data("/", b"", -1);
    let round = [
        set.clone(),
        Watch::Persistent.set_request("/"),
        set.clone(),
        Op::remove_watches("/", ANY_WATCHER_TYPE),
        set.clone(),
    ];
    let mut xids = client.send_at_once(round.iter().cycle().take(100).cloned());

    let mut last_zxid = 0;
    // Only the third request of each round, the write between add and remove, causes an event.
    for place in (0..5).cycle().take(99) {
        if place == 2 {
            assert_eq!(client.expect_event(), (DATA_CHANGED, "/".to_owned()));
        }
        last_zxid = next_reply(&mut client, &mut xids).zxid;
    }

    let mut client = ensemble.reattach(2, &session, last_zxid);
    assert_eq!(client.call_with_events(&set).0, [], "the watch has returned");
}

#[test]
fn new_watches_of_many_sessions_share_fsyncs() {
    let ensemble = Ensemble::start(&three_members());
    let follower = ensemble.follower();
    let mut clients: Vec<_> = (0..50).map(|_| ensemble.open(follower)).collect();

    let began = Instant::now();
    let before = ensemble.metric(follower, FSYNCS);
    for number in 0..600 {
        assert_eq!(clients[number % 50].call(&Op::exists(&format!("/{number}"), true)).err, NO_NODE);
        std::thread::sleep(Duration::from_millis(2));
    }
    ensemble.wait_for_metric(follower, "corral_watch_notes_waiting", 0);

    let fsyncs = ensemble.metric(follower, FSYNCS) - before;
    let millis = began.elapsed().as_millis();
    println!("{fsyncs} fsyncs in {millis} ms");
    assert!(fsyncs <= 20 + i64::try_from(millis / 10).unwrap(), "{fsyncs} fsyncs in {millis} ms");
}

#[test]
fn watches_of_consecutive_reads_share_fsyncs_and_are_replicated_without_a_write() {
    let mut ensemble = Ensemble::start(&three_members());
    let follower = ensemble.follower();
    let (mut client, session) = Connection::open(ensemble.address(follower), TIMEOUT_MS);
    let paths: Vec<String> = (0..600).map(|number| format!("/{number}")).collect();

    let began = Instant::now();
    let fsyncs_before = ensemble.metric(follower, FSYNCS);
    let mut last_zxid = 0;
    for path in &paths {
        let reply = client.call(&Op::exists(path, true));
        assert_eq!(reply.err, NO_NODE);
        last_zxid = reply.zxid;
        std::thread::sleep(Duration::from_millis(2));
    }
    let fsyncs = ensemble.metric(follower, FSYNCS) - fsyncs_before;
    let millis = i64::try_from(began.elapsed().as_millis()).unwrap();

    let is_replicated = || (ensemble.metric(follower, "corral_watch_notes_waiting") == 0).then_some(());
    assert!(wait::within(Duration::from_secs(3), is_replicated).is_some(), "watches are not replicated");

    // The client lists no watches, so the leader knows only those that were replicated.
    let leader = ensemble.wait_for_leader();
    ensemble.kill(follower);
    let mut client = ensemble.reattach(leader, &session, last_zxid);
    let creates: Vec<Op> = paths.iter().map(|path| Op::create(path, b"", PERSISTENT)).collect();
    let (events, _) = client.call_with_events(&Op::multi(&creates));
    assert_eq!(events, paths.into_iter().map(|path| (CREATED, path)).collect::<Vec<_>>());

    assert!(fsyncs * 1_000 <= 60 * millis, "600 watches took {fsyncs} fsyncs in {millis} ms");
}

#[test]
fn client_that_reads_late_receives_all_large_replies_in_order() {
    const ROUNDS: i32 = 100;
    let ensemble = Ensemble::start(&three_members());
    let mut client = ensemble.open(ensemble.follower());
    let large: Vec<u8> = (0..=250).cycle().take(500_000).collect();
    client.succeed(&Op::create("/large", &large, PERSISTENT));

    // The number of children in each large reply shows which writes precede the read.
    let round = |number| {
        let get = Op::get_data("/large", false);
        [Op::create(&format!("/large/{number}"), b"", PERSISTENT), get.clone(), get]
    };
    let mut xids = client.send_at_once((1..=ROUNDS).flat_map(round));
    // The replies have 100 MB, so the member fills the socket and must hold the rest back.
    std::thread::sleep(Duration::from_secs(1));

    for number in 1..=ROUNDS {
        let write = next_reply(&mut client, &mut xids);
        assert_eq!(write.path(), format!("/large/{number}"));
        for _ in 0..2 {
            let (data, stat) = next_reply(&mut client, &mut xids).data();
            assert_eq!((stat.num_children, stat.pzxid), (number, write.zxid));
            assert!(data.is_some_and(|data| data == large), "a read after write {number} has other data");
        }
    }
}

#[test]
fn credentials_in_a_burst_apply_only_to_the_reads_after_them() {
    const PAIRS: i32 = 50;
    let ensemble = Ensemble::start(&three_members().with_config_line("corral.syncDelayMs=2"));
    let follower = ensemble.follower();
    let credentials = Op::auth("digest", b"anna:secret");
    let mut owner = ensemble.open(follower);
    assert_eq!(owner.call(&credentials).err, 0);
    owner.succeed(&Op::create_with_acl("/secret", ALL_PERMISSIONS, "auth", ""));
    owner.create("/open");

    let mut client = ensemble.open(follower);
    let pairs = || (0..PAIRS).flat_map(|_| [Op::set_data("/open", b"", -1), Op::get_data("/secret", false)]);
    let mut xids = client.send_at_once(pairs().chain([credentials]).chain(pairs()));

    let mut next_error = || next_reply(&mut client, &mut xids).err;
    for pair in 0..PAIRS {
        assert_eq!((next_error(), next_error()), (0, NO_AUTH), "pair {pair} before the credentials");
    }
    assert_eq!(next_error(), 0);
    for pair in 0..PAIRS {
        assert_eq!((next_error(), next_error()), (0, 0), "pair {pair} after the credentials");
    }
}

/// Sends all pairs at once to a follower, and checks the replies and events. Returns the number of
/// the follower's fsyncs.
fn fsyncs_for_pairs_of_set_and_get(pairs: i32, watch: bool) -> i64 {
    let ensemble = Ensemble::start(&three_members().with_config_line("corral.syncDelayMs=2"));
    let follower = ensemble.follower();
    let mut client = ensemble.open(follower);
    client.create("/a");
    let fsyncs_before = ensemble.metric(follower, FSYNCS);

    let pair = |number: i32| [Op::set_data("/a", &number.to_be_bytes(), -1), Op::get_data("/a", watch)];
    let mut xids = client.send_at_once((1..=pairs).flat_map(pair));

    for number in 1..=pairs {
        if watch && number > 1 {
            assert_eq!(client.expect_event(), (DATA_CHANGED, "/a".to_owned()));
        }
        let write = next_reply(&mut client, &mut xids);
        let (data, stat) = next_reply(&mut client, &mut xids).data();
        assert_eq!(data.as_deref(), Some(&number.to_be_bytes()[..]));
        assert_eq!(stat, write.stat(), "the read after write {number}");
    }

    ensemble.metric(follower, FSYNCS) - fsyncs_before
}

/// The leader must not change, because an election costs fsyncs.
fn three_members() -> EnsembleOptions {
    EnsembleOptions::members(3).with_slow_elections()
}

/// Reads the next message, which must be the reply with the next of these xids.
#[track_caller]
fn next_reply(client: &mut Connection, xids: &mut impl Iterator<Item = i32>) -> Reply {
    let reply = client.expect_reply();
    assert_eq!(Some(reply.xid), xids.next(), "replies must have the order of the requests");
    reply
}
