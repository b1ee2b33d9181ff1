//! Tests persistent watchers that miss more changes than the history holds.
//!
//! The history keeps the recent changes, from which a member replays missed events. Of older
//! changes, a watcher receives only the last event of each znode, or else its session expires. So
//! an idle watcher must not fall behind: its member records the watcher's progress from time to
//! time.

use std::ops::Range;
use std::time::{Duration, Instant};

use harness::connection::ConnectRequest;
use harness::op::flags::PERSISTENT;
use harness::watches::Watch;
use harness::{Connection, Ensemble, EnsembleOptions, Op, wait};

use super::{Client, churn, create, start, watch_list};

const TIMEOUT_MS: i32 = 600_000;
const LINES: &str = "maxSessionTimeout=600000\nmaxClientCnxns=0";

/// The metric that counts the catch-ups with only the last event of each znode.
const CONDENSED: &str = "corral_catch_ups_condensed";
/// The metric that counts the catch-ups without even that.
const LOSSES: &str = "corral_catch_ups_not_whole";
/// The metric that counts log entries.
const ENTRIES: &str = "proposal_count";

const NO_EVENTS: [&str; 0] = [];

#[test]
#[ignore = "needs its full size: run `make test-all`"]
fn watchers_see_only_true_deletions_and_idle_ones_stay_within_the_history() {
    let mut ensemble = start(LINES);
    create(&ensemble, &["/busy", "/gone", "/quiet"]);
    let watches = ["/quiet", "/never", "/gone"].map(|path| [(Watch::Persistent, path)]);
    // Only `idle` pings. The other two fall behind the history, and `concerned` misses a deletion.
    let [mut idle, mut unconcerned, mut concerned] =
        watches.map(|watch| Client::watching(&ensemble, TIMEOUT_MS, &watch));

    ensemble.open(1).succeed(&Op::delete("/gone"));
    for _ in 0..11 {
        churn(&ensemble, "/busy", 100);

        // An optimized member could fill the whole history before it replicates the first ping.
        let entries = ensemble.metric(1, ENTRIES);
        assert_eq!(idle.ping(), NO_EVENTS);
        wait::until("the progress was replicated", || (ensemble.metric(1, ENTRIES) > entries).then_some(()));
    }

    // After this create, the znode's stat cannot prove that it had no earlier change.
    create(&ensemble, &["/quiet/child"]);
    ensemble.kill(1);
    ensemble.start_all();

    let check = |client: &mut Client, watch, expected: &[&str], condensed| {
        client.reconnect(&ensemble);
        assert_eq!(client.call(&watch_list(client, watch)), expected);
        ensemble.wait_for_metric(1, CONDENSED, condensed);
    };
    check(&mut idle, &watches[0], &["/quiet"], 0);
    check(&mut unconcerned, &watches[1], &[], 0);
    check(&mut concerned, &watches[2], &["/gone"], 1);
    ensemble.wait_for_metric(1, LOSSES, 0);
}

/// Creates and deletes znodes with paths of 50 kB, which all differ early. The history holds 5,300
/// such changes, and the older deletions about 330.
fn churn_long_paths(ensemble: &Ensemble, parent: &str, numbers: Range<usize>) {
    let mut writer = ensemble.open(1);
    for number in numbers {
        let path = format!("{parent}/{number}{}", "x".repeat(50_000));
        let changes = Op::multi(&[Op::create(&path, b"", PERSISTENT), Op::delete(&path)]);
        assert_eq!(writer.call(&changes).multi_errors()[0], 0);
    }
}

#[test]
#[ignore = "a load test: run `make test-integration`"]
fn watcher_gets_its_old_deletions_from_a_snapshot_or_expires_if_they_are_forgotten() {
    let options = EnsembleOptions::corral(3);
    let options = options.with_slow_elections().with_admin().with_config_line("corral.logMaxMiB=16");
    let mut ensemble = Ensemble::start(&options.with_config_line(LINES));
    create(&ensemble, &["/app", "/app/gone", "/app/set", "/jobs"]);
    let watches = ["/app", "/jobs"].map(|path| [(Watch::Recursive, path)]);
    let [mut cache, mut overtaken] = watches.map(|watch| Client::watching(&ensemble, TIMEOUT_MS, &watch));
    [&mut cache, &mut overtaken].into_iter().for_each(|client| client.reconnect(&ensemble));
    ensemble.stop(3);
    ensemble.wait_for_leader();

    let mut writer = ensemble.open(1);
    for write in
        [Op::set_data("/app/set", b"", -1), Op::delete("/app/gone"), Op::set_data("/app/set", b"", -1)]
    {
        assert_eq!(writer.call(&write).err, 0);
    }
    churn_long_paths(&ensemble, "/jobs", 0..3_200);
    ensemble.start_member(3);
    ensemble.wait_for_line(3, &["the state was replaced by a snapshot"]);
    ensemble.wait_until_serving();

    cache.reconnect_to(&ensemble, 3);
    assert_eq!(cache.call(&watch_list(&cache, &watches[0])), ["/app/gone", "/app/set"]);
    ensemble.wait_for_metric(3, LOSSES, 0);

    // No reply may precede the expiry, because the client would take its zxid as seen.
    overtaken.reconnect_to(&ensemble, 3);
    overtaken.connection.send(&watch_list(&overtaken, &watches[1])).unwrap();
    overtaken.connection.expect_disconnect();
    let resume = ConnectRequest::resume(&overtaken.session, overtaken.last_zxid);
    assert_eq!(Connection::connect(ensemble.address(2), &resume).1.session, 0);

    ensemble.wait_for_metric(3, LOSSES, 1);
    let id = format!("{:#x}", overtaken.session.session);
    ensemble.wait_for_verdict(1, &["explain", "session", &id], "events_lost");
}

/// Lets watchers of `/0`, `/1` and so on receive these many jobs each, without confirming any.
fn watchers_with_all_events(ensemble: &Ensemble, watchers: usize, jobs: usize) -> Vec<Client> {
    Vec::from_iter((0..watchers).map(|number| {
        let parent = format!("/{number}");
        create(ensemble, &[&parent]);
        let mut client = Client::watching(ensemble, TIMEOUT_MS, &[(Watch::Recursive, &parent)]);
        for first in (0..jobs).step_by(10) {
            churn_long_paths(ensemble, &parent, first..first + 10);
            assert_eq!(client.ping().len(), 20);
        }
        client
    }))
}

#[test]
#[ignore = "a load test: run `make test-integration`"]
fn watcher_with_all_events_of_a_bulk_job_survives_restarts_with_bounded_repeats() {
    let mut ensemble = start(LINES);
    let mut client = watchers_with_all_events(&ensemble, 1, 3_200).remove(0);
    for _ in 0..2 {
        assert!(ensemble.stop(1).success());
        ensemble.start_all();
        client.reconnect(&ensemble);
        let repeated_mib = client.ping().iter().map(String::len).sum::<usize>() >> 20;
        assert!((46..52).contains(&repeated_mib), "{repeated_mib} MiB of repeats");
    }
    ensemble.wait_for_metric(1, LOSSES, 0);
}

/// No watcher receives enough to confirm an event, so the logs must forget unconfirmed deletions.
#[test]
#[ignore = "a load test: run `make test-integration`"]
fn watchers_with_all_events_survive_a_kill_although_their_deletions_are_forgotten() {
    let mut ensemble = start(LINES);
    let mut clients = watchers_with_all_events(&ensemble, 8, 400);
    ensemble.kill(1);
    ensemble.start_all();

    for client in &mut clients {
        client.reconnect(&ensemble);
        client.ping();
    }
    ensemble.wait_for_line(1, &["were sent to the client before it reconnected"]);
}

/// The old deletions fill the logs, but each of their paths has fewer than the absent watcher
/// needs.
#[test]
#[ignore = "a load test: run `make test-integration`"]
fn deletions_that_everybody_has_leave_their_room_to_an_absent_watcher() {
    let ensemble = start(LINES);
    create(&ensemble, &["/jobs", "/unwatched"]);
    let mut clients = watchers_with_all_events(&ensemble, 40, 10);
    for client in &mut clients {
        client.call(&Op::exists("/", false));
        client.reconnect(&ensemble);
    }

    let mut absent = Client::watching(&ensemble, TIMEOUT_MS, &[(Watch::Recursive, "/jobs")]);
    absent.reconnect(&ensemble);
    churn_long_paths(&ensemble, "/jobs", 0..200);
    churn_long_paths(&ensemble, "/unwatched", 0..2_800);
    assert_eq!(absent.ping().len(), 200);
    ensemble.wait_for_metric(1, LOSSES, 0);
}

#[test]
#[ignore = "a load test: run `make test-integration`"]
fn walk_of_a_large_subtree_finds_its_last_znode() {
    let ensemble = start(LINES);
    create(&ensemble, &["/app", "/jobs"]);
    let mut writer = ensemble.open(1);
    let creates: Vec<_> = (0..70_000).map(|n| Op::create(&format!("/app/{n:05}"), b"", PERSISTENT)).collect();
    assert!(creates.chunks(1_000).all(|batch| writer.call(&Op::multi(batch)).multi_errors()[0] == 0));
    let mut cache = Client::watching(&ensemble, TIMEOUT_MS, &[(Watch::Recursive, "/app")]);
    cache.reconnect(&ensemble);

    writer.call(&Op::set_data("/app/69999", b"", -1));
    churn_long_paths(&ensemble, "/jobs", 0..2_800);
    assert_eq!(cache.ping(), ["/app/69999"]);
    ensemble.wait_for_metric(1, CONDENSED, 1);
}

#[test]
fn idle_watchers_share_their_entries_and_cost_none_without_changes() {
    let ensemble = start(LINES);
    create(&ensemble, &["/busy"]);
    let watch = [(Watch::Recursive, "/quiet")];
    let mut clients: Vec<_> = (0..200).map(|_| Client::watching(&ensemble, TIMEOUT_MS, &watch)).collect();
    let mut ping_all = || clients.iter_mut().for_each(|client| assert_eq!(client.ping(), NO_EVENTS));
    churn(&ensemble, "/busy", 70);

    let before = ensemble.metric(1, ENTRIES);
    let start = Instant::now();
    wait::until("the watchers caused an entry, and then none", || {
        let entries = ensemble.metric(1, ENTRIES);
        ping_all();
        std::thread::sleep(Duration::from_secs(2));
        (entries > before && ensemble.metric(1, ENTRIES) == entries).then_some(())
    });

    let entries = ensemble.metric(1, ENTRIES) - before;
    assert!(entries.unsigned_abs() <= start.elapsed().as_secs(), "{entries} entries");
}
