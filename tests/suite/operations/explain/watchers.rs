//! Tests `corral explain event` with only a path, which lists all who watch it.

use std::collections::BTreeSet;

use harness::persistent_watchers::PersistentWatchers;
use harness::watches::Watch;
use harness::{Ensemble, Op, output_text, run_corral};
use proto::limits::SESSIONS_PER_QUESTION_MAX;
use serde_json::Value;

use super::access::{IP, call};
use super::{SHORT_MS, TIMEOUT_MS, assert_says, create, open, restart, set, start, succeed};

/// The session and the verdict of each row.
fn rows(answer: &Value) -> Vec<[&str; 2]> {
    let rows = answer["watchers"].as_array().unwrap_or_else(|| panic!("{answer:#}"));
    rows.iter().map(|row| ["session", "verdict"].map(|key| row[key].as_str().unwrap())).collect()
}

fn records_of(ensemble: &Ensemble, id: usize) -> std::path::PathBuf {
    ensemble.directory(id).join(format!("data/state/records-of-member-{id}.v1"))
}

#[test]
fn those_who_missed_the_change_come_first_also_after_all_members_have_stopped() {
    let mut ensemble = start(3, &[]);
    let [(mut served, sent, _), (mut once, used_up, _), (mut late, too_late, _), (mut other, ..)] =
        [1, 2, 3, 1].map(|id| open(&ensemble, id, 600_000));
    succeed(&mut served, &[create("/a"), create("/b"), Watch::Persistent.set_request("/a")]);
    succeed(&mut once, &[Op::sync("/"), Op::get_data("/a", true), set("/a"), set("/a")]);
    succeed(&mut late, &[Op::sync("/"), Op::get_data("/a", true), set("/b")]);
    succeed(&mut other, &[Op::get_data("/b", true), set("/b")]);
    succeed(&mut served, &[Op::sync("/")]);

    let expected = [[&*used_up, "watch_used_up"], [&sent, "sent"], [&too_late, "watch_too_late"]];
    let check = |ensemble: &Ensemble| {
        let answer = ensemble.wait_for_verdict(2, &["explain", "event", "/a"], "missed");
        assert_eq!(rows(&answer), expected, "{answer:#}");
        assert_says(&answer, &["1 session missed it, 1 session got the event"]);
        assert!(answer["evidence"].to_string().contains(&format!("by session {used_up}")), "{answer:#}");
    };

    check(&ensemble);
    let page = call(&ensemble, "GET /api/v1/znode?path=/a", &[IP], "").1;
    assert_eq!(rows(&serde_json::from_str(&page).unwrap()), expected);

    ensemble.ids().for_each(|id| restart(&mut ensemble, id));
    check(&ensemble);
    ensemble.stop_all();
    ensemble.start_all();
    check(&ensemble);
}

#[test]
fn reconnect_without_the_watch_is_named_and_one_with_it_is_not() {
    let ensemble = start(3, &[]);
    let mut writer = ensemble.open(1);
    succeed(&mut writer, &[create("/a")]);

    let mut clients = [false, true].map(|lists_watch| {
        let (mut client, id, response) = open(&ensemble, 2, TIMEOUT_MS);
        succeed(&mut client, &[Op::sync("/"), Op::get_data("/a", true)]);
        let seen = client.call(&set("/")).zxid;
        client.disconnect();

        let mut client = ensemble.reattach(3, &response, seen);
        if lists_watch {
            succeed(&mut client, &[Op::set_watches2(seen, [&["/a"], &[], &[], &[], &[]])]);
        }
        succeed(&mut client, &[set("/")]);
        (client, id)
    });
    succeed(&mut writer, &[set("/a")]);
    clients.iter_mut().for_each(|(client, _)| succeed(client, &[Op::sync("/")]));

    let [(_, dropped), (_, kept)] = &clients;
    let answer = ensemble.wait_for_verdict(1, &["explain", "event", "/a"], "missed");
    assert_eq!(rows(&answer), [[dropped, "probably_discarded"], [kept, "sent"]]);
    let evidence = ensemble.ask(1, &["explain", "event", "/a", "--session", dropped]);
    assert_says(&evidence, &["reconnected at 20", "without listing this watch", "probably discarded"]);
}

#[test]
fn mistyped_path_is_not_said_to_have_had_no_event() {
    let ensemble = start(1, &[]);
    let answer = ensemble.ask(1, &["explain", "event", "/mistyped"]);
    assert_says(&answer, &["There is no znode /mistyped, now or in the records"]);
    assert_eq!(call(&ensemble, "GET /api/v1/usage?path=/mistyped", &[IP], "").0, 404);
}

#[test]
#[ignore = "a load test: run `make test-integration`"]
fn many_watchers_fit_a_screen_and_their_pages_have_no_gap() {
    let ensemble = start(3, &["maxClientCnxns=0"]);
    let (mut once, used_up, _) = open(&ensemble, 1, 600_000);
    succeed(&mut once, &[create("/a"), Op::get_data("/a", true), set("/a")]);
    let count = SESSIONS_PER_QUESTION_MAX + 100;
    let _watchers = PersistentWatchers::start(count, &ensemble.addresses(), "/a", harness::wait::TIMEOUT);
    succeed(&mut once, &[set("/a")]);

    let answer = ensemble.wait_for_verdict(1, &["explain", "event", "/a"], "missed");
    assert_eq!(rows(&answer)[0], [&used_up, "watch_used_up"]);
    let text = output_text(&run_corral(&["explain", "event", "/a", "-s", &ensemble.connect_string()]));
    assert!(text.lines().count() <= 24 && text.contains("Only 10 of 601 sessions are listed"), "{text}");

    let pages = harness::wait::until("all events were sent", || {
        let page = |after| ensemble.ask(2, &["explain", "event", "/a", "--limit", "400", "--after", after]);
        let pages = ["0", "400"].map(page);
        pages.iter().all(|page| page["text"].to_string().contains("600 sessions got")).then_some(pages)
    });
    assert_eq!(BTreeSet::from_iter(pages.iter().flat_map(rows)).len(), count + 1);
}

#[test]
fn expired_session_says_that_its_lists_are_cut() {
    let ensemble = start(1, &[]);
    let (mut client, id, _) = open(&ensemble, 1, SHORT_MS);
    let watches = Vec::from_iter((0..40).map(|number| Op::exists(&format!("/{number}"), true)));
    watches.iter().for_each(|watch| drop(client.call(watch)));
    succeed(&mut client, &[set("/")]);

    let answer = ensemble.wait_for_verdict(1, &["explain", "session", &id], "silent");
    assert_eq!(answer["omissions"], serde_json::json!(["Only 16 of 40 watches are listed."]));
    assert_eq!(answer["partial"], true);
}

#[test]
fn damaged_missing_or_unwritable_records_stop_no_member() {
    let mut ensemble = start(1, &[]);
    let file = records_of(&ensemble, 1);
    let knows_author = |ensemble: &Ensemble| {
        let answer = ensemble.wait_for_verdict(1, &["explain", "znode", "/"], "changed");
        answer["text"].to_string().contains("by session")
    };

    type Damage = fn(&std::path::Path, Vec<u8>) -> std::io::Result<()>;
    let damages: [(Damage, bool); 6] = [
        (|_, _| Ok(()), true),
        (|file, _| std::fs::remove_file(file), false),
        (|file, _| std::fs::write(file, ""), false),
        (|file, bytes| std::fs::write(file, &bytes[..bytes.len() / 2]), false),
        (
            |file, bytes| std::fs::write(file, String::from_utf8_lossy(&bytes).replace("127.0", "128.0")),
            false,
        ),
        (|file, _| std::fs::remove_file(file).and_then(|()| std::fs::create_dir(file)), false),
    ];
    for (case, (damage, is_kept)) in damages.into_iter().enumerate() {
        succeed(&mut ensemble.open(1), &[set("/")]);
        assert!(ensemble.stop(1).success());
        damage(&file, std::fs::read(&file).unwrap()).unwrap();
        ensemble.start_all();
        assert_eq!(knows_author(&ensemble), is_kept, "damage {case}");
    }

    assert!(ensemble.stop(1).success());
    ensemble.wait_for_line(1, &["cannot save the records"]);
}

#[test]
fn records_from_before_a_crash_prove_nothing_about_the_time_after_them() {
    let mut ensemble = start(1, &[]);
    let (mut client, id, response) = open(&ensemble, 1, 600_000);
    succeed(&mut client, &[create("/a")]);
    restart(&mut ensemble, 1);

    let mut client = ensemble.reattach(1, &response, 0);
    succeed(&mut client, &[Op::get_data("/a", true), set("/"), set("/a")]);
    ensemble.kill(1);
    ensemble.start_all();

    let answer = ensemble.ask(1, &["explain", "event", "/a", "--session", &id]);
    assert!(["unknown", "sent"].contains(&answer["verdict"].as_str().unwrap()), "{answer:#}");
}
