//! Tests `corral status` and `corral explain writes`.
use std::time::Duration;

use harness::connection::encode_request;
use harness::op::flags::{EPHEMERAL_SEQUENTIAL, SEQUENTIAL};
use harness::{Ensemble, EnsembleOptions, Op, output_text, run_corral, wait};

use super::{TIMEOUT_MS, assert_says, create, open, set, start, succeed};

/// Writes through a member until the writes have this verdict.
#[track_caller]
fn write_until(ensemble: &Ensemble, id: usize, data: &[u8], verdict: &str) -> serde_json::Value {
    let mut client = harness::Session::open(&[ensemble.address(id)], 60_000).unwrap();
    repeat_until(ensemble, id, verdict, || {
        (0..5).for_each(|_| drop(client.call(&Op::create("/n", data, SEQUENTIAL))));
    })
}

/// Repeats a load until the writes have this verdict.
#[track_caller]
fn repeat_until(ensemble: &Ensemble, id: usize, verdict: &str, mut load: impl FnMut()) -> serde_json::Value {
    let mut last = serde_json::Value::Null;
    wait::within(wait::TIMEOUT / 2, || {
        load();
        last = ensemble.ask(id, &["explain", "writes"]);
        (last["verdict"] == verdict).then_some(())
    });
    assert_eq!(last["verdict"], verdict, "{last:#}");
    last
}

#[test]
fn status_and_its_exit_code_follow_the_failures_of_members() {
    let mut ensemble = start(3, &[]);
    // Waits until `corral status` has this exit code and prints this text.
    let expect = |ensemble: &Ensemble, code, text: &str| {
        wait::until(text, || {
            let output = run_corral(&["status", "--server", &ensemble.connect_string()]);
            (output.status.code() == Some(code) && output_text(&output).contains(text)).then_some(())
        });
    };

    expect(&ensemble, 0, "leads. 1 voter can fail.");
    assert_eq!(ensemble.ask(1, &["explain", "writes"])["stages_of_a_write"].as_array().unwrap().len(), 3);

    ensemble.kill(1);
    expect(&ensemble, 3, "its peer port refuses connections. Member");
    let admin = ensemble.admin_address(2).unwrap().to_string();
    assert!(output_text(&run_corral(&["status", "--server", &admin])).contains("no answer"));

    ensemble.kill(2);
    expect(&ensemble, 1, "1 of 3 voters reachable, and an election needs 2");
    // From this member's view, the other two might merely be partitioned away.
    assert_eq!(ensemble.ask(3, &["explain", "writes"])["verdict"], "unknown");

    ensemble.kill(3);
    expect(&ensemble, 1, "no server could handle");
}

#[test]
fn member_that_is_cut_off_gives_no_verdict_about_the_present_and_commands_prefer_another() {
    let options = EnsembleOptions::members(3).with_admin().with_relays();
    let ensemble = Ensemble::start(&options.with_config_line("maxSessionTimeout=600000"));
    let (mut client, closed, _) = open(&ensemble, 2, 600_000);
    succeed(&mut client, &[create("/job"), create("/old")]);
    ensemble.wait_for_verdict(1, &["explain", "znode", "/old"], "created");

    ensemble.isolate(1);
    let mut other = harness::Session::open(&[ensemble.address(3)], 600_000).unwrap();
    for write in [Op::create("/job/lock-", b"", EPHEMERAL_SEQUENTIAL), Op::delete("/old")] {
        other.call_until_answered(&write).unwrap();
    }
    succeed(&mut client, &[Op::close_session()]);

    let all = ensemble.connect_string();
    let cut_off = ensemble.address(1).to_string();
    let run = |question: &[&str], rest: &[&str]| output_text(&run_corral(&[question, rest].concat()));
    for (question, verdict) in [
        (&["explain", "lock", "/job"][..], "held"),
        (&["explain", "znode", "/old"], "deleted"),
        (&["explain", "session", &closed], "closed"),
        (&["explain", "event", "/old", "--session", &closed], "no_watch"),
        (&["locks"], "listed"),
        (&["status"], "degraded"),
    ] {
        assert_eq!(ensemble.ask(1, question)["verdict"], "unknown", "{question:?}");
        let alone = run(question, &["--server", &cut_off]);
        let preferred = run(question, &["--json", "--server", &all]);
        // Only `status` prints something before that warning: the cause.
        let warning = alone.lines().nth(if question == ["status"] { 2 } else { 0 }).unwrap();
        assert!(warning.starts_with("The data of member 1 may be stale"), "{alone}");
        assert!(preferred.contains(&format!(r#""verdict": "{verdict}""#)), "{preferred}");
    }

    assert_eq!(run_corral(&["status", "--server", &cut_off]).status.code(), Some(1));
}

#[test]
fn election_is_listed_although_its_winner_is_down() {
    let mut ensemble = start(3, &[]);
    let first = ensemble.wait_for_leader();
    let other = ensemble.follower();
    ensemble.kill(first);
    let events =
        ensemble.wait_for_verdict(other, &["explain", "elections"], "listed")["member_events"].clone();
    assert!(events.to_string().contains(&format!("started following member {first}")), "{events:#}");
}

#[test]
fn slow_disk_is_blamed_only_if_the_quorum_needs_it() {
    let mut ensemble = start(3, &[]);
    ensemble.wait_for_verdict(1, &["explain", "writes"], "idle");

    ensemble.restart_with(3, "corral.syncDelayMs=100");
    ensemble.wait_until_serving();
    write_until(&ensemble, 3, b"", "normal");

    ensemble.restart_with(2, "corral.syncDelayMs=100");
    write_until(&ensemble, 1, b"", "slow_disk");
}

#[test]
fn distance_between_members_is_named() {
    let ensemble =
        Ensemble::start(&EnsembleOptions::members(3).with_admin().with_relays().with_slow_elections());
    let distant = ensemble.follower();
    let round_trip = Duration::from_millis(100);
    let near = ensemble.others(distant);
    near.iter().for_each(|other| ensemble.set_round_trip(distant, *other, round_trip));

    assert_says(&write_until(&ensemble, distant, b"", "slow_follower"), &[&format!("member {distant}")]);
    ensemble.set_round_trip(near[0], near[1], round_trip);
    write_until(&ensemble, ensemble.wait_for_leader(), b"", "slow_network");
}

#[test]
fn limit_that_rejects_writes_is_named() {
    let ensemble = start(1, &["corral.memoryMaxMiB=16"]);
    assert_says(&write_until(&ensemble, 1, &[7; 500_000], "rejected"), &["memory limit"]);
    assert_says(&ensemble.ask(1, &["status"]), &["writes are rejected"]);
}

#[test]
#[ignore = "a load test: run `make test-integration`"]
fn many_writes_in_flight_wait_behind_each_other() {
    // The mean wait is `outstanding / rate`, and it must exceed 10 ms. With the default limit of
    // 1,000, that holds only below 100,000 writes a second. 32 connections have 1,000 each.
    let ensemble = start(1, &["globalOutstandingLimit=32000"]);
    let mut clients = Vec::from_iter((0..32).map(|_| open(&ensemble, 1, TIMEOUT_MS).0));
    succeed(&mut clients[0], &[create("/a")]);
    let burst = encode_request(1, &set("/a")).repeat(5_000);

    repeat_until(&ensemble, 1, "queued", || {
        std::thread::scope(|scope| {
            for client in &mut clients {
                scope.spawn(|| {
                    client.write(&burst).unwrap();
                    (0..5_000).for_each(|_| assert_eq!(client.expect_reply().err, 0));
                });
            }
        });
    });
}

#[test]
fn large_transactions_make_the_apply_slow() {
    let ensemble = start(1, &["jute.maxbuffer=8000000"]);
    let mut client = open(&ensemble, 1, TIMEOUT_MS).0;
    let paths = Vec::from_iter((0..30_000).map(|number| format!("/{number}")));
    let multis = [create, Op::delete].map(|op| Op::multi(&Vec::from_iter(paths.iter().map(|path| op(path)))));
    repeat_until(&ensemble, 1, "slow_apply", || succeed(&mut client, &multis));
}

#[test]
fn member_that_gets_no_cpu_is_named() {
    let options = EnsembleOptions::members(3).with_admin().with_slow_elections();
    let mut ensemble = Ensemble::start(&options.with_config_line("maxSessionTimeout=600000"));
    let starved = ensemble.follower();
    let mut client = open(&ensemble, starved, TIMEOUT_MS).0;
    succeed(&mut client, &[create("/a")]);

    let burst = encode_request(1, &set("/a")).repeat(2_000);
    let cause = format!("member {starved} is starved of CPU");
    let mut last = serde_json::Value::Null;
    wait::within(wait::TIMEOUT / 2, || {
        client.write(&burst).unwrap();
        assert_eq!(client.expect_reply().err, 0);
        ensemble.pause(starved);
        std::thread::sleep(Duration::from_millis(700));
        ensemble.resume(starved);
        (1..2_000).for_each(|_| assert_eq!(client.expect_reply().err, 0));
        last = ensemble.ask(starved, &["explain", "writes"]);
        // For some seconds after a stall of the whole machine, the answer rightly names the leader.
        last.to_string().contains(&cause).then_some(())
    });

    assert_eq!(last["verdict"], "starved", "{last:#}");
    assert_says(&last, &[&cause]);
}

#[test]
fn pause_is_not_blamed_on_the_sync_that_it_interrupts() {
    let mut ensemble = start(1, &["corral.syncDelayMs=100"]);
    let mut client = open(&ensemble, 1, TIMEOUT_MS).0;
    let write = encode_request(1, &Op::create("/n", b"", SEQUENTIAL));

    let mut last = serde_json::Value::Null;
    wait::within(wait::TIMEOUT / 2, || {
        client.write(&write).unwrap();
        std::thread::sleep(Duration::from_millis(50));
        ensemble.pause(1);
        std::thread::sleep(Duration::from_secs(2));
        ensemble.resume(1);
        assert_eq!(client.expect_reply().err, 0);
        last = ensemble.ask(1, &["explain", "writes"]);
        // The figures of a write appear with the next sample.
        (last["stages_of_a_write"][0]["total_ms"].as_f64() > Some(1_500.0)).then_some(())
    });

    assert_eq!(last["verdict"], "starved", "{last:#}");
}

#[test]
fn status_says_that_a_new_ensemble_needs_all_voters() {
    let mut ensemble = Ensemble::prepare(&EnsembleOptions::members(3).with_admin());
    ensemble.start_member(1);
    ensemble.start_member(2);

    let server = format!("http://{}", ensemble.admin_address(1).unwrap());
    wait::until("the status named the cause", || {
        let text = output_text(&run_corral(&["status", "--server", &server]));
        text.contains("2 of 3 voters reachable, and an election needs all of them").then_some(())
    });
}
