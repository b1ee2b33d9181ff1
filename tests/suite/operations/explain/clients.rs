//! Tests that the commands judge a client across its sessions, and agree with each other.
//!
//! A client is *stale* if it missed a change because its session expired, and its next session, the
//! *successor*, sets no watch. A member recognizes the successor by its address, session timeout
//! and login. See "Stale clients" in `docs/reference/verdicts.md`.

use std::time::Duration;

use harness::op::flags::EPHEMERAL;
use harness::tree::pipeline;
use harness::watches::Watch;
use harness::{Op, wait};

use super::{SHORT_MS, TIMEOUT_MS, assert_says, create, open, set, start, succeed};

#[test]
fn client_is_stale_only_with_a_missed_change_and_a_successor_like_itself() {
    let options = harness::EnsembleOptions::members(1).with_admin().with_clock_shifts();
    let ensemble = harness::Ensemble::start(&options.with_config_line("maxSessionTimeout=600000"));

    // Sessions do not age while their leader is paused, so advance the clocks in small steps.
    let mut ahead = Duration::ZERO;
    let mut pass_four_seconds = || {
        for _ in 0..20 {
            ahead += Duration::from_millis(180);
            ensemble.set_clocks_ahead(ahead);
            std::thread::sleep(Duration::from_millis(20));
        }
    };

    let (mut writer, ..) = open(&ensemble, 1, 600_000);

    // The path of each client, and the user and the timeout of its next session.
    let clients = [
        ("/stale", "stale", 30_000),
        ("/unchanged", "unchanged", 30_000),
        ("/killed", "other", 30_000),
        ("/replaced", "replaced", 40_000),
        ("/moved", "moved", 30_000),
    ];

    // Curator sets this watch in every session, so it does not show that the application watches.
    let curator_watch = || Op::get_data("/zookeeper/config", true);
    let login = |user: &str| Op::auth("digest", format!("{user}:secret").as_bytes());
    let ids = clients.map(|(path, ..)| {
        let (mut client, id, _) = open(&ensemble, 1, 30_000);
        succeed(
            &mut client,
            &[login(&path[1..]), curator_watch(), create(path), Op::get_data(path, true), set("/")],
        );
        client.disconnect();
        ensemble.wait_for_verdict(1, &["explain", "session", &id], "disconnected");
        id
    });

    // Change four of the paths while their clients are away, and let the sessions expire.
    succeed(&mut writer, &["/stale", "/killed", "/replaced", "/moved"].map(set));
    wait::until("the sessions expired", || {
        pass_four_seconds();
        (ensemble.metric(1, "global_sessions") == 1).then_some(())
    });

    // Each client returns with a new session. Only the last one sets a data watch again.
    let mut successors = clients.map(|(_, user, timeout_ms)| {
        let (mut client, ..) = open(&ensemble, 1, timeout_ms);
        succeed(&mut client, &[login(user), curator_watch()]);
        client
    });
    succeed(&mut successors[4], &[Op::get_data("/", true)]);
    wait::until("all expiries were judged", || {
        pass_four_seconds();
        successors.iter_mut().for_each(|client| drop(client.call(&Op::ping())));
        (ensemble.metric(1, "corral_stale_clients") == 5).then_some(())
    });

    // For each of the five clients, whether it is reported as stale.
    let reported = || {
        let status = ensemble.ask(1, &["status"]).to_string();
        ids.each_ref().map(|id| status.contains(id))
    };

    assert_eq!(reported(), [true, false, false, false, false]);
    assert_says(&ensemble.ask(1, &["status"]), &["Needs attention", "a client probably keeps stale data"]);
    succeed(&mut successors[0], &[Op::get_data("/stale", true), set("/unchanged")]);
    assert_eq!(reported(), [false, true, false, false, false]);
    succeed(&mut successors[0], &[Op::delete("/unchanged")]);
    assert_eq!(reported(), [false, true, false, false, false]);
}

#[test]
fn address_names_the_expiry_until_its_client_watches_again() {
    let ensemble = start(1, &[]);
    let (mut writer, ..) = open(&ensemble, 1, 600_000);
    let (mut client, id, _) = open(&ensemble, 1, SHORT_MS);
    let watches = [
        Op::auth("digest", b"alice:secret"),
        Op::get_data("/once", true),
        Watch::Persistent.set_request("/always"),
        set("/"),
    ];
    succeed(&mut writer, &["/once", "/always"].map(create));
    succeed(&mut client, &watches);

    client.disconnect();
    ensemble.wait_for_verdict(1, &["explain", "session", &id], "disconnected");
    succeed(&mut writer, &["/once", "/once", "/always"].map(set));

    let expect = |verdict| {
        for path in ["/once", "/always"] {
            ensemble.wait_for_verdict(1, &["explain", "event", path, "--session", "127.0.0.1"], verdict);
        }
    };
    expect("waiting");

    ensemble.wait_for_verdict(1, &["explain", "session", &id], "never_returned");
    let (mut successor, ..) = open(&ensemble, 1, TIMEOUT_MS);
    succeed(&mut successor, &watches);
    expect("session_ended");
    succeed(&mut successor, &["/once", "/always"].map(set));
    expect("sent");

    succeed(&mut writer, &[Op::close_session()]);
    let listed = &ensemble.ask(1, &["sessions", "--expired"])["sessions"];
    assert!(
        listed[0]["cause"] == "never_returned"
            && listed[0]["user"] == "claimed digest:alice"
            && listed[1].is_null(),
        "{listed}"
    );
}

#[test]
fn status_names_a_stuck_master_and_names_with_a_time_are_no_queue() {
    let ensemble = start(1, &[]);
    let [(mut master, ..), (mut standby, ..)] = [(); 2].map(|()| open(&ensemble, 1, 600_000));
    let ephemeral = |path| Op::create(path, b"", EPHEMERAL);
    succeed(&mut master, &[create("/rs"), ephemeral("/master"), ephemeral("/rs/a,16020,1767000000001")]);
    succeed(&mut standby, &[Op::exists("/master", true), ephemeral("/rs/b,16020,1767000000002")]);

    assert!(!ensemble.ask(1, &["locks"]).to_string().contains("/rs"));
    assert!(!ensemble.ask(1, &["status"]).to_string().contains("/master"));

    master.disconnect();
    ensemble.wait_for_verdict(1, &["explain", "lock", "/master"], "stuck");
    assert!(ensemble.ask(1, &["status"]).to_string().contains("The holder of /master"));
}

#[test]
fn top_lists_paths_that_are_read_in_turn() {
    let ensemble = start(1, &[]);
    let mut client = ensemble.open(1);
    let paths = ["/first", "/second", "/third", "/fourth"];
    succeed(&mut client, &paths.map(create));

    wait::until("all paths were listed", || {
        pipeline(
            &mut client,
            &Vec::from_iter((0..4_096).map(|number| Op::get_data(paths[number % 4], false))),
        )
        .unwrap();
        let top = ensemble.ask(1, &["top", "--by", "reads", "--once"]);
        let is_read = |path: &&str| {
            top["paths"]
                .as_array()
                .into_iter()
                .flatten()
                .any(|row| row["path"] == *path && row["sampled_reads_per_second"].as_f64() > Some(0.0))
        };
        paths.iter().all(is_read).then_some(())
    });
}

#[test]
fn planned_move_of_the_leader_has_its_cause() {
    let ensemble = start(3, &[]);
    wait::until("the move was listed", || {
        harness::run_corral(&[
            "leader",
            &ensemble.follower().to_string(),
            "--server",
            &ensemble.connect_string(),
        ]);
        ensemble
            .ask(1, &["explain", "elections"])
            .to_string()
            .contains("at an operator's request")
            .then_some(())
    });
}
