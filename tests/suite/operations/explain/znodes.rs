//! Tests `corral explain znode`, `corral explain lock` and `corral top`.
use harness::op::flags::{EPHEMERAL, EPHEMERAL_SEQUENTIAL};
use harness::watches::Watch;
use harness::{Op, wait};

use super::{TIMEOUT_MS, assert_says, create, open, set, start, succeed};
use crate::ALL_PERMISSIONS;

#[test]
fn author_of_a_deletion_is_known_on_a_member_that_has_restarted() {
    let mut ensemble = start(3, &[]);
    let (mut client, id, _) = open(&ensemble, 1, TIMEOUT_MS);
    let acl = Op::set_acl("/a", ALL_PERMISSIONS, "world", "anyone");
    succeed(
        &mut client,
        &[create("/a"), Op::auth("digest", b"bob:secret"), set("/a"), acl, Op::delete("/a")],
    );

    ensemble.stop(2);
    ensemble.start_and_wait(2);

    let answer = ensemble.wait_for_verdict(2, &["explain", "znode", "/a"], "deleted");
    assert_says(&answer, &[&id, "127.0.0.1 (claimed digest:bob)"]);
    let kinds = Vec::from_iter(
        answer["changes"].as_array().unwrap().iter().map(|change| change["kind"].as_str().unwrap()),
    );
    assert_eq!(kinds, ["deleted", "acl-changed", "data-changed", "created"]);
    assert!(answer["changes"][3]["user"].is_null());
    assert_eq!(ensemble.ask(2, &["explain", "znode", "/never"])["verdict"], "unknown");

    for id in ensemble.ids() {
        ensemble.stop(id);
        ensemble.start_and_wait(id);
    }
    let deletion = ensemble.ask(2, &["explain", "znode", "/", "--recursive"])["changes"][0].clone();
    assert_eq!([&deletion["path"], &deletion["session"]], ["/a", id.as_str()]);
}

#[test]
fn without_a_recorder_the_history_still_answers() {
    let ensemble = start(1, &["corral.recorderMiB=0"]);
    succeed(&mut ensemble.open(1), &[create("/a"), Op::delete("/a")]);
    assert_says(&ensemble.ask(1, &["explain", "znode", "/a"]), &["was deleted", "no member has a record"]);
    assert_eq!(ensemble.ask(1, &["top"])["verdict"], "unknown");
}

#[test]
fn lock_names_its_holder_and_warns_when_it_is_stuck() {
    let ensemble = start(3, &[]);
    let expect = |path, verdict| ensemble.wait_for_verdict(3, &["explain", "lock", path], verdict);
    let [(mut holder, first, _), (mut waiter, second, _)] = [1, 2].map(|id| open(&ensemble, id, TIMEOUT_MS));
    expect("/lock", "free");

    succeed(&mut holder, &[create("/lock"), Op::create("/leader", b"", EPHEMERAL)]);
    let held = holder.call(&Op::create("/lock/z-lock-", b"host-1", EPHEMERAL_SEQUENTIAL)).path();
    succeed(
        &mut waiter,
        &[Op::create("/lock/a-lock-", b"", EPHEMERAL_SEQUENTIAL), Op::exists("/leader", true)],
    );
    assert!(
        expect("/lock", "stuck")
            .to_string()
            .contains(&format!("Session {second} waits for /lock, but watches neither"))
    );

    succeed(&mut waiter, &[Op::exists(&held, true)]);
    let answer = expect("/lock", "held");
    assert_says(&answer, &[&first, "1 session waits"]);
    assert_eq!(answer["queue"][0]["data"], "host-1");
    assert_says(&expect("/leader", "held"), &[&first, "1 session watches it"]);

    // A waiter's znode leads to its queue, and the waiter is not taken for the holder.
    let of_waiter = expect("/lock/a-lock-0000000001", "held");
    assert_says(&of_waiter, &[&format!("Session {first} from 127.0.0.1 holds /lock,")]);
    assert!(of_waiter["evidence"].to_string().contains(&format!("its session {second} waits")));

    let listed = ensemble.ask(1, &["locks"]);
    assert_eq!([&listed["locks"][0]["holder"], &listed["locks"][1]["path"]], [first.as_str(), "/leader"]);
    assert!(listed["locks"][1]["waiting"].is_null() && listed["locks"][1]["watching"] == 1, "{listed:#}");

    // Znodes that only resemble a lock, and a semaphore.
    succeed(&mut waiter, &[create("/kept"), create("/kept/a__lock__0000000000")]);
    assert_says(&expect("/kept", "unknown"), &["not ephemeral"]);
    succeed(&mut waiter, &["/sem", "/sem/locks", "/sem/leases"].map(create));
    succeed(&mut waiter, &vec![Op::create("/sem/leases/lease-", b"", EPHEMERAL_SEQUENTIAL); 2]);
    assert_says(&expect("/sem", "held"), &["holds /sem/leases, and nobody waits"]);
    succeed(&mut holder, &[create("/services"), Op::create("/services/a-", b"", EPHEMERAL_SEQUENTIAL)]);
    assert_says(&expect("/services", "unknown"), &["If this is a lock", &first]);

    holder.disconnect();
    assert!(expect("/lock", "stuck").to_string().contains("is connected to no member"));
    assert_says(&ensemble.ask(1, &["status"]), &["Needs attention", "a lock is stuck"]);
}

#[test]
fn list_of_locks_tells_services_barriers_and_cycles_apart_and_counts_what_it_omits() {
    let ensemble = start(1, &[]);
    let mut clients = [(); 2].map(|()| open(&ensemble, 1, TIMEOUT_MS).0);
    succeed(&mut clients[0], &["/services", "/barrier", "/a", "/b", "/own", "/secret"].map(create));

    // Adds a client to the queue of a lock: it creates its znode, and watches the parent's
    // children.
    let mut join = |client: usize, prefix: &str| {
        succeed(
            &mut clients[client],
            &[
                Op::create(prefix, b"", EPHEMERAL_SEQUENTIAL),
                Op::get_children(prefix.rsplit_once('/').unwrap().0, true),
            ],
        );
    };

    for (client, prefix) in
        [(0, "/services/blockstore-"), (1, "/services/blockstore-"), (0, "/a/x__lock__"), (1, "/b/x__lock__")]
    {
        join(client, prefix);
    }
    for (client, prefix) in [
        (1, "/a/y__lock__"),
        (0, "/b/y__lock__"),
        (0, "/own/__READ__"),
        (0, "/own/__WRIT__"),
        (0, "/secret/lock-"),
    ] {
        join(client, prefix);
    }
    let [at_barrier, alone] = [format!("/barrier/{}", "f".repeat(32)), "/alone".to_owned()]
        .map(|path| Op::create(&path, b"", EPHEMERAL));
    succeed(
        &mut clients[0],
        &[at_barrier, alone, Op::set_acl("/secret", ALL_PERMISSIONS, "digest", "ann:hash")],
    );

    let listed = ensemble.ask(1, &["locks"]);
    assert_says(&listed, &["3 locks", "ACLs hide 1 more", "omits 1 single ephemeral znode"]);
    let row =
        |path: &str| listed["locks"].as_array().unwrap().iter().find(|lock| lock["path"] == path).unwrap();
    assert_eq!(["/services", "/barrier"].map(|path| &row(path)["state"]), ["no known lock"; 2]);
    assert_eq!(["/a", "/b", "/own"].map(|path| &row(path)["hint"]), ["cycle of waits"; 3]);
    let cycle = ensemble.ask(1, &["explain", "lock", "/a"]);
    assert_says(&cycle, &["may be a deadlock"]);
    assert!(cycle["evidence"].to_string().contains("holds /b, and waits for /a"), "{cycle:#}");
}

#[test]
fn top_names_the_busiest_session_and_path() {
    let ensemble = start(3, &[]);
    let [(mut reader, reads, _), (mut writer, writes, _)] = [2, 3].map(|id| open(&ensemble, id, TIMEOUT_MS));
    succeed(&mut reader, &[create("/read"), create("/written")]);

    succeed(&mut writer, &vec![set("/written"); 50]);
    succeed(&mut reader, &vec![Op::get_data("/read", false); 500]);

    for (by, session, path) in [("reads", reads, "/read"), ("writes", writes, "/written")] {
        wait::until("the load was listed", || {
            let top = ensemble.ask(1, &["top", "--by", by, "--window", "600"]);
            (top["sessions"][0]["session"] == session && top["paths"][0]["path"] == path).then_some(())
        });
    }
}

#[test]
fn recursive_watcher_of_a_single_znode_is_seen() {
    let ensemble = start(1, &[]);
    let [mut owner, mut watcher] = [(); 2].map(|()| ensemble.open(1));
    succeed(&mut owner, &[create("/app"), Op::create("/app/leader", b"", EPHEMERAL)]);
    succeed(&mut watcher, &[Watch::Recursive.set_request("/app")]);

    assert_says(&ensemble.ask(1, &["explain", "lock", "/app/leader"]), &["1 session watches it"]);
    assert_eq!(ensemble.ask(1, &["locks"])["locks"][0]["path"], "/app/leader");
}

#[test]
fn top_divides_by_the_window_also_on_a_member_that_has_just_started() {
    let mut ensemble = start(3, &[]);
    let (mut busier, id, _) = open(&ensemble, 2, TIMEOUT_MS);
    succeed(&mut busier, &vec![set("/"); 120]);
    ensemble.kill(1);
    ensemble.start_all();
    succeed(&mut open(&ensemble, 1, TIMEOUT_MS).0, &vec![set("/"); 90]);

    wait::until("both sessions were listed", || {
        let top = ensemble.ask(2, &["top", "--by", "writes", "--window", "600"]);
        let rates = [0, 1].map(|row| top["sessions"][row]["writes_per_second"].as_f64());
        (top["sessions"][0]["session"] == id && rates == [Some(0.2), Some(0.15)]).then_some(())
    });
}

#[test]
fn stuck_read_lock_names_the_reader_that_is_disconnected() {
    let ensemble = start(1, &[]);
    let [(mut healthy, ..), (mut gone, id, _)] = [(); 2].map(|()| open(&ensemble, 1, TIMEOUT_MS));
    let read_lock = || Op::create("/lock/__READ__", b"", EPHEMERAL_SEQUENTIAL);
    succeed(&mut healthy, &[create("/lock"), read_lock()]);
    succeed(&mut gone, &[read_lock()]);
    gone.disconnect();

    assert_says(&ensemble.wait_for_verdict(1, &["explain", "lock", "/lock"], "stuck"), &[&id]);
    assert_eq!(ensemble.ask(1, &["locks"])["locks"][0]["holder"], id);
}
