//! Tests `corral explain event`, which says why a session did or did not receive an event.
//!
//! The reply to a write waits until the session's watches are replicated. That is the purpose of
//! the creates of `/replicates-the-watch`.

use harness::watches::{ANY_WATCHER_TYPE, Watch};
use harness::{Ensemble, Op};

use super::{TIMEOUT_MS, assert_says, create, open, outrun_history, set, start, succeed};
use crate::WRITE_PERMISSION;

/// Waits until the last change of `path` has this verdict for a session, given by id or address.
#[track_caller]
fn expect(ensemble: &Ensemble, path: &str, session: &str, verdict: &str) -> serde_json::Value {
    ensemble.wait_for_verdict(1, &["explain", "event", path, "--session", session], verdict)
}

#[test]
fn each_mistake_with_a_watch_has_its_verdict() {
    let ensemble = start(3, &[]);
    let (mut watcher, id, _) = open(&ensemble, 2, TIMEOUT_MS);
    let data = |path| Op::get_data(path, true);
    let children = |path| Op::get_children(path, true);
    let hide = |path| Op::set_acl(path, WRITE_PERMISSION, "world", "anyone");

    for (path, steps, verdict) in [
        ("/sent", vec![data("/sent"), set("/sent")], "sent"),
        ("/used", vec![data("/used"), set("/used"), set("/used")], "watch_used_up"),
        ("/late", vec![set("/late"), data("/late")], "watch_too_late"),
        (
            "/gone",
            vec![
                Watch::Persistent.set_request("/gone"),
                Op::remove_watches("/gone", ANY_WATCHER_TYPE),
                set("/gone"),
            ],
            "watch_removed",
        ),
        ("/data", vec![data("/data"), create("/data/child")], "wrong_watch"),
        ("/list", vec![children("/list"), set("/list")], "wrong_watch"),
        ("/deep", vec![create("/deep/a"), children("/deep"), create("/deep/a/b")], "wrong_watch"),
        ("/tree", vec![Watch::Recursive.set_request("/tree"), create("/tree/a")], "sent"),
        ("/acl", vec![data("/acl"), hide("/acl"), set("/acl")], "withheld"),
        ("/none", vec![set("/none")], "no_watch"),
    ] {
        succeed(&mut watcher, &[vec![create(path)], steps].concat());
        expect(&ensemble, path, &id, verdict);
    }

    expect(&ensemble, "/tree/a", &id, "sent");
    expect(&ensemble, "/never", &id, "nothing_changed");
    expect(&ensemble, "/sent", "0x7f00000000000001", "unknown");
    assert_says(&expect(&ensemble, "/sent", "127.0.0.1", "sent"), &["Member 2 sent the event data-changed"]);

    let used = expect(&ensemble, "/used", &id, "watch_used_up");
    let earlier = used["recent_changes"][1]["zxid"].as_str().unwrap();
    assert_eq!(
        ensemble.ask(3, &["explain", "event", "/used", "--session", &id, "--zxid", earlier])["verdict"],
        "sent"
    );
}

#[test]
fn event_waits_for_its_client_and_is_lost_with_its_session() {
    let ensemble = start(3, &[]);
    let (mut watcher, id, response) = open(&ensemble, 2, TIMEOUT_MS);
    let mut writer = ensemble.open(1);
    succeed(&mut watcher, &[Watch::Persistent.set_request("/a"), create("/replicates-the-watch")]);

    watcher.disconnect();
    ensemble.wait_for_verdict(1, &["explain", "session", &id], "disconnected");
    succeed(&mut writer, &[create("/a")]);
    assert_says(&expect(&ensemble, "/a", &id, "waiting"), &["disconnected"]);

    let mut watcher = ensemble.reattach(3, &response, 0);
    assert_says(&expect(&ensemble, "/a", &id, "waiting"), &["first request"]);
    assert_eq!(watcher.call_with_events(&Op::sync("/")).0.len(), 1);
    assert_says(&expect(&ensemble, "/a", &id, "probably_discarded"), &["without listing"]);

    succeed(&mut watcher, &[Op::close_session()]);
    succeed(&mut writer, &[set("/a")]);
    let ended = expect(&ensemble, "/a", &id, "session_ended");
    assert!(!ended.to_string().contains("stale data"), "a client that closes its session needs no watch");
    assert_eq!(ended["recent_changes"][1]["verdict"], "probably_discarded");
}

#[test]
#[ignore = "needs its full size: run `make test-all`"]
fn event_beyond_the_history_is_possibly_lost_or_unknown() {
    let ensemble = start(1, &[]);
    let (mut watcher, id, response) = open(&ensemble, 1, 600_000);
    succeed(&mut watcher, &[Watch::Persistent.set_request("/a"), create("/replicates-the-watch")]);
    watcher.disconnect();
    ensemble.wait_for_verdict(1, &["explain", "session", &id], "disconnected");

    let (mut connected, other, _) = open(&ensemble, 1, 600_000);
    connected.call(&Op::exists("/a", true));
    succeed(&mut connected, &[create("/replicates-it-too")]);

    let mut writer = ensemble.open(1);
    let zxid = format!("{:#x}", writer.call(&create("/a")).zxid);
    outrun_history(&mut writer);
    let mut watcher = ensemble.reattach(1, &response, 0);
    succeed(&mut watcher, &[Op::sync("/")]);

    ensemble.wait_for_verdict(
        1,
        &["explain", "event", "/a", "--session", &id, "--zxid", &zxid],
        "possibly_lost",
    );
    expect(&ensemble, "/a", &id, "possibly_lost");
    expect(&ensemble, "/a", &other, "sent");
    ensemble.wait_for_verdict(1, &["explain", "event", "/b", "--session", &id, "--zxid", &zxid], "unknown");
}

#[test]
fn each_client_of_an_address_gets_its_verdict() {
    let ensemble = start(3, &[]);
    let [(mut away, missed, _), (mut connected, served, _)] =
        [1, 2].map(|id| open(&ensemble, id, TIMEOUT_MS));

    succeed(&mut away, &[create("/a"), Op::get_data("/a", true), create("/replicates-the-watch")]);
    away.disconnect();
    ensemble.wait_for_verdict(1, &["explain", "session", &missed], "disconnected");

    succeed(&mut connected, &[Op::get_data("/a", true), set("/a")]);
    expect(&ensemble, "/a", &served, "sent");

    let answer = expect(&ensemble, "/a", "127.0.0.1", "waiting");
    assert_says(&answer, &[&missed]);
    let verdicts = answer["sessions_of_the_address"]
        .as_array()
        .unwrap()
        .iter()
        .map(|row| [&row["session"], &row["verdict"]]);
    assert_eq!(Vec::from_iter(verdicts.take(2)), [[missed.as_str(), "waiting"], [served.as_str(), "sent"]]);
}
