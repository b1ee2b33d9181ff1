//! Tests explanations long after an incident.
//!
//! A member explains from the records of its flight recorder, which are in ring buffers in memory,
//! and from the history of recent changes. Load overwrites both, and a crash empties the rings.
//! So rare records, such as expiries and deletions, also go into the *archive*, a file on disk.

use std::path::PathBuf;

use harness::connection::ConnectRequest;
use harness::disk_faults::DiskFault;
use harness::op::flags::EPHEMERAL;
use harness::{Connection, Ensemble, EnsembleOptions, Op, wait};

use super::{SHORT_MS, TIMEOUT_MS, assert_says, create, open, outrun_history, restart, set, start, succeed};
use crate::ALL_PERMISSIONS;

/// Overwrites the ring buffers: sets and fires many watches, deletes many znodes, and ends many
/// sessions.
fn wrap_rings(ensemble: &Ensemble) {
    let paths = Vec::from_iter((0..500).map(|number| format!("/busy/item-{number}")));
    let mut client = ensemble.open(1);
    succeed(&mut client, &[create("/busy")]);
    let [creations, deletions] =
        [create, Op::delete].map(|op| Op::multi(&Vec::from_iter(paths.iter().map(|path| op(path)))));

    for _ in 0..10 {
        paths.iter().for_each(|path| drop(client.call(&Op::exists(path, true))));
        succeed(&mut client, &[creations.clone(), deletions.clone()]);
        (0..40).for_each(|_| succeed(&mut ensemble.open(2), &[Op::close_session()]));
    }
}

fn archive_of(ensemble: &Ensemble, id: usize) -> PathBuf {
    ensemble.directory(id).join(format!("data/state/archive-of-member-{id}.v1"))
}

fn wait_until_archived(ensemble: &Ensemble, id: usize, text: &str) {
    wait::until("the record was in the file", || {
        String::from_utf8_lossy(&std::fs::read(archive_of(ensemble, id)).ok()?).contains(text).then_some(())
    });
}

#[test]
#[ignore = "needs its full size: run `make test-all`"]
fn rare_events_outlast_load_and_a_rolling_restart() {
    let mut ensemble = start(3, &["corral.recorderMiB=1"]);
    let (mut operator, author, _) = open(&ensemble, 1, TIMEOUT_MS);
    let acl = Op::set_acl("/kept", ALL_PERMISSIONS, "world", "anyone");
    succeed(
        &mut operator,
        &[create("/app"), create("/app/config"), Op::delete("/app/config"), create("/kept"), acl],
    );

    let [(mut paused, silent, _), (leaving, gone, _)] = [2, 3].map(|id| open(&ensemble, id, SHORT_MS));
    succeed(&mut paused, &[Op::get_data("/kept", true), Op::create("/owned", b"", EPHEMERAL)]);
    leaving.disconnect();
    for (id, verdict) in [(&silent, "silent"), (&gone, "never_returned")] {
        ensemble.wait_for_verdict(1, &["explain", "session", id], verdict);
    }
    ensemble.ids().for_each(|id| wait_until_archived(&ensemble, id, "Expiry"));

    let first_leader = ensemble.wait_for_leader();
    wrap_rings(&ensemble);
    outrun_history(&mut ensemble.open(1));
    ensemble.ids().for_each(|id| restart(&mut ensemble, id));

    let expect = |question: &[&str], verdict| ensemble.wait_for_verdict(2, question, verdict);
    assert_says(
        &expect(&["explain", "znode", "/app/config"], "deleted"),
        &["/app/config was deleted", &author],
    );
    assert_says(&expect(&["explain", "znode", "/app"], "created"), &["Below it, /app/config was deleted"]);
    assert_says(&expect(&["explain", "znode", "/kept"], "changed"), &["got a new ACL", &author]);
    assert_says(&expect(&["explain", "znode", "/owned"], "deleted"), &[&silent, "expired"]);
    assert_eq!(expect(&["explain", "session", &silent], "silent")["watches"][0]["path"], "/kept");
    expect(&["explain", "session", &gone], "never_returned");
    assert!(ensemble.ask(3, &["sessions", "--ended"]).to_string().contains(&silent));
    assert_eq!(
        ensemble.ask(3, &["explain", "znode", "/app", "--recursive"])["changes"][0]["path"],
        "/app/config"
    );

    let events = ensemble.ask(3, &["explain", "elections"])["member_events"].as_array().unwrap().clone();
    let first = events
        .iter()
        .rfind(|event| event["event"].as_str().unwrap().starts_with("became the leader"))
        .unwrap();
    assert_eq!(first["member"], first_leader, "{events:#?}");
    assert_eq!(events.iter().filter(|event| event["event"] == "started").count(), 6);
}

#[test]
#[ignore = "needs its full size: run `make test-all`"]
fn verdicts_do_not_turn_false_when_records_run_out() {
    let ensemble = start(3, &["corral.recorderMiB=1"]);
    let (mut client, id, response) = open(&ensemble, 1, SHORT_MS);
    succeed(&mut client, &[create("/again"), Op::delete("/again"), create("/again")]);
    succeed(&mut client, &[create("/gone"), Op::get_data("/gone", true), Op::delete("/gone")]);
    succeed(&mut client, &[create("/used"), Op::get_data("/used", true), set("/used"), set("/used")]);

    let event = |path| ["explain", "event", path, "--session", &id];
    let questions = [
        (&["explain", "znode", "/again"][..], "created"),
        (&event("/gone"), "sent"),
        (&event("/used"), "watch_used_up"),
    ];
    // Each verdict must be the true one. Unless the check is strict, `unknown` is allowed too.
    let check = |is_strict: bool| {
        for (question, verdict) in questions {
            let answer = ensemble.ask(1, question);
            assert!(
                answer["verdict"] == verdict || answer["verdict"] == "unknown" && !is_strict,
                "{answer:#}"
            );
        }
    };

    ensemble.wait_for_verdict(1, &event("/used"), "watch_used_up");
    check(true);

    // A client that keeps sending for a whole timeout has received its event, so the replicated
    // table of watches drops the one that has fired.
    wait::until("the table had forgotten the watch", || {
        client.call(&Op::sync("/"));
        let watches = ensemble.ask(1, &["explain", "session", &id])["watches"].to_string();
        (!watches.contains("/used")).then_some(())
    });

    let long_timeout = ConnectRequest { timeout_ms: 600_000, ..ConnectRequest::resume(&response, 0) };
    let _client = Connection::connect(ensemble.address(1), &long_timeout);
    wrap_rings(&ensemble);
    check(false);
    outrun_history(&mut ensemble.open(1));
    check(false);
    assert_eq!(ensemble.ask(1, questions[0].0)["verdict"], "created");
}

#[test]
fn member_without_records_asks_the_others() {
    let mut ensemble = start(3, &[]);
    let (mut expiring, expired, _) = open(&ensemble, 2, SHORT_MS);
    succeed(
        &mut expiring,
        &[create("/config"), Op::get_data("/config", true), create("/replicates-the-watch")],
    );
    ensemble.wait_for_verdict(1, &["explain", "session", &expired], "silent");

    let (mut successor, ..) = open(&ensemble, 2, 600_000);
    succeed(&mut successor, &[set("/config")]);
    let changed = ensemble.ask(2, &["explain", "znode", "/config"])["changes"][0]["time"].clone();

    // Leave member 1 with neither records nor an archive.
    ensemble.stop(1);
    ensemble.clear_data(1);
    ensemble.start_and_wait(1);
    ensemble.kill(1);
    let _absent = std::fs::remove_file(archive_of(&ensemble, 1));
    ensemble.start_and_wait(1);

    let question = ["explain", "event", "/config", "--session", "127.0.0.1"];
    ensemble.wait_for_verdict(1, &question, "session_ended");
    ensemble.wait_for_verdict(
        1,
        &[&question[..], &["--time", changed.as_str().unwrap()]].concat(),
        "session_ended",
    );
    assert!(ensemble.ask(1, &["sessions", "--ended"]).to_string().contains(&expired));
}

#[test]
fn archive_on_a_hung_full_or_damaged_disk_stops_no_request_and_no_start() {
    let mut ensemble = Ensemble::start(&EnsembleOptions::members(1).with_admin().with_disk_faults());
    let delete = |ensemble: &Ensemble, path: &str| {
        let mut client: Connection = ensemble.open(1);
        succeed(&mut client, &[create(path), Op::delete(path)]);
        assert_says(&ensemble.wait_for_verdict(1, &["explain", "znode", path], "deleted"), &["by session"]);
    };

    delete(&ensemble, "/first");
    wait_until_archived(&ensemble, 1, "/first");

    ensemble.set_disk_fault(1, Some((DiskFault::NoSpace, "archive-of")));
    delete(&ensemble, "/while-full");
    ensemble.wait_for_line(1, &["cannot use the archive's file", "No space left"]);
    ensemble.set_disk_fault(1, None);
    wait_until_archived(&ensemble, 1, "/while-full");

    ensemble.set_disk_fault(1, Some((DiskFault::Hang, "archive-of")));
    delete(&ensemble, "/while-hung");
    restart(&mut ensemble, 1);
    delete(&ensemble, "/after-a-start");
    assert!(ensemble.stop(1).success());

    ensemble.set_disk_fault(1, None);
    let intact = std::fs::read(archive_of(&ensemble, 1)).unwrap();
    std::fs::write(archive_of(&ensemble, 1), [&[0xff; 5_000][..], b"\n", &intact, b"torn"].concat()).unwrap();
    ensemble.start_and_wait(1);
    ensemble.wait_for_line(1, &["lines of the archive cannot be read", "skipped=2"]);
    assert_says(&ensemble.ask(1, &["explain", "znode", "/first"]), &["by session"]);
}
