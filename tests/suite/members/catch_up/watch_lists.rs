//! Tests that the complete watch list of a reconnected client replaces its replicated watches.
//!
//! After a reconnect, a client lists its watches in `setWatches` or `setWatches2`. A replicated
//! watch that the list omits was given up, and must send no more events. But libraries split a long
//! list into several requests, so the member must not drop a watch that a later request may name.
//!
//! `Client::call` and `Client::ping` return the paths of the events that precede the reply.

use harness::watches::Watch;
use harness::{Ensemble, Op};

use super::{Client, create, start, watch_list};

const TIMEOUT_MS: i32 = 30_000;
const NO_EVENTS: [&str; 0] = [];

/// The paths of as many watches as libraries put into one request.
fn full_request(name: &str) -> Vec<String> {
    (0..132).map(|number| format!("/{name}{number:0>1000}")).collect()
}

/// Watches for the creation of these znodes.
fn awaited(paths: &[String]) -> Vec<(Watch, &str)> {
    paths.iter().map(|path| (Watch::Exists, path.as_str())).collect()
}

fn set_data(ensemble: &Ensemble, paths: &[&str]) {
    let mut writer = ensemble.open(1);
    for path in paths {
        assert_eq!(writer.call(&Op::set_data(path, b"", -1)).err, 0, "{path}");
    }
}

#[test]
fn unlisted_watches_of_all_kinds_send_no_events_and_do_not_return() {
    let ensemble = start("");
    create(&ensemble, &["/kept", "/data", "/child", "/persistent", "/recursive"]);
    let kept = (Watch::Recursive, "/kept");
    let given_up = Watch::ALL.into_iter().zip(["/data", "/exists", "/child", "/persistent", "/recursive"]);
    let mut client = Client::watching(&ensemble, TIMEOUT_MS, &given_up.chain([kept]).collect::<Vec<_>>());
    client.reconnect(&ensemble);
    set_data(&ensemble, &["/kept", "/data", "/persistent"]);

    assert_eq!(client.call(&watch_list(&client, &[kept])), ["/kept"]);
    create(&ensemble, &["/exists", "/recursive/a", "/kept/a"]);
    assert_eq!(client.ping(), ["/kept/a"]);
    client.replicate_watches();
    assert!(ensemble.four_letter(1, "wchs").unwrap().contains("Total watches:1\n"));

    // Without a list, the replicated watches count.
    client.reconnect(&ensemble);
    create(&ensemble, &["/child/b", "/persistent/b", "/recursive/b", "/kept/b"]);
    assert_eq!(client.ping(), ["/kept/b"]);
}

#[test]
fn reply_has_a_newer_zxid_only_if_the_list_has_all_replicated_watches() {
    let ensemble = start("");
    let watches = [(Watch::Exists, "/first"), (Watch::Exists, "/second")];
    for (listed, is_newer) in [(&watches[..], true), (&watches[..1], false)] {
        let mut client = Client::watching(&ensemble, TIMEOUT_MS, &watches);
        client.reconnect(&ensemble);
        let seen = client.last_zxid;
        set_data(&ensemble, &["/"]);

        assert_eq!(client.call(&watch_list(&client, listed)), NO_EVENTS);
        assert_eq!(client.last_zxid > seen, is_newer, "{listed:?}");
    }
}

#[test]
fn list_of_one_shot_watches_leaves_persistent_watches() {
    let ensemble = start("");
    let watches = [(Watch::Exists, "/kept"), (Watch::Exists, "/given-up"), (Watch::Recursive, "/tree")];
    let mut client = Client::watching(&ensemble, TIMEOUT_MS, &watches);
    client.reconnect(&ensemble);
    create(&ensemble, &["/tree"]);

    assert_eq!(client.call(&Op::set_watches(client.last_zxid, [&[], &["/kept"], &[]])), ["/tree"]);
    assert_eq!(client.ping(), NO_EVENTS);

    create(&ensemble, &["/given-up", "/kept", "/tree/a"]);
    assert_eq!(client.ping(), ["/kept", "/tree/a"]);
}

#[test]
fn one_shot_event_that_the_client_has_received_is_not_repeated() {
    let ensemble = start("");
    let watches = [(Watch::Exists, "/waiting"), (Watch::Exists, "/fired")];
    let mut client = Client::watching(&ensemble, TIMEOUT_MS, &watches);
    create(&ensemble, &["/fired"]);
    assert_eq!(client.ping(), ["/fired"]);

    client.reconnect(&ensemble);
    assert_eq!(client.call(&watch_list(&client, &watches[..1])), NO_EVENTS);
    assert_eq!(client.ping(), NO_EVENTS);
}

#[test]
fn list_in_several_requests_replaces_the_watches_as_a_whole() {
    let ensemble = start("");
    for (library, is_short_first) in [("/java", true), ("/go", false)] {
        let many = full_request(&library[1..]);
        let [first, last, given_up] = ["first", "last", "given-up"].map(|name| format!("{library}-{name}"));
        let short = vec![(Watch::Recursive, first.as_str()), (Watch::Recursive, last.as_str())];
        let all = [short.clone(), awaited(&many), vec![(Watch::Recursive, given_up.as_str())]].concat();
        let mut client = Client::watching(&ensemble, TIMEOUT_MS, &all);
        let mut requests = [watch_list(&client, &awaited(&many)), watch_list(&client, &short)];
        if is_short_first {
            requests.reverse();
        }

        client.reconnect(&ensemble);
        let missed = [first.as_str(), &many[0], &last];
        let zxid = client.last_zxid;
        create(&ensemble, &missed);

        assert_eq!(client.call(&requests[0]), missed, "{library}: all events have one order");
        assert_eq!(client.last_zxid, zxid, "{library}: the list is not complete");
        assert_eq!(client.call(&requests[1]), NO_EVENTS, "{library}");
        assert_eq!(client.ping(), NO_EVENTS, "{library}");

        let below = format!("{last}/a");
        create(&ensemble, &[&given_up, &many[1], &below]);
        assert_eq!(client.ping(), [many[1].as_str(), &below], "{library}");
    }
}

/// The Go client builds all its lists at the reconnect, and interleaves them with the application's
/// requests.
#[test]
fn rest_of_a_list_does_not_fire_a_watch_that_was_set_again() {
    let ensemble = start("");
    create(&ensemble, &["/missed", "/live"]);
    let many = full_request("never");
    let short = [(Watch::Data, "/missed"), (Watch::Data, "/live")];
    let mut client = Client::watching(&ensemble, TIMEOUT_MS, &[&awaited(&many), &short[..]].concat());
    let requests = [watch_list(&client, &awaited(&many)), watch_list(&client, &short)];

    client.reconnect(&ensemble);
    set_data(&ensemble, &["/missed"]);
    assert_eq!(client.call(&requests[0]), ["/missed"]);
    set_data(&ensemble, &["/live"]);
    assert_eq!(client.call(&Op::get_data("/missed", true)), ["/live"]);
    assert_eq!(client.call(&Op::get_data("/live", true)), NO_EVENTS);

    assert_eq!(client.call(&requests[1]), NO_EVENTS);
    set_data(&ensemble, &["/missed", "/live"]);
    assert_eq!(client.ping(), ["/missed", "/live"]);
}

#[test]
fn list_that_is_incomplete_or_late_removes_nothing() {
    let ensemble = start("");
    let many = full_request("never");
    for (path, is_late) in [("/incomplete", false), ("/late", true)] {
        let mut client = Client::watching(&ensemble, TIMEOUT_MS, &[(Watch::Recursive, path)]);
        client.reconnect(&ensemble);
        if is_late {
            client.ping();
        }

        client.call(&watch_list(&client, &awaited(if is_late { &many[..1] } else { &many })));
        client.ping();

        create(&ensemble, &[path]);
        assert_eq!(client.ping(), [path]);
    }
}

#[test]
fn watch_that_only_a_later_list_names_loses_no_event() {
    let ensemble = start("");
    let many = full_request("never");
    // With many unlisted watches, the member expects another request and holds nothing back.
    for (name, unlisted) in [("/few", &many[..0]), ("/many", &many)] {
        let [missed, awaited_path] = ["missed", "awaited"].map(|end| format!("{name}-{end}"));
        let later = [(Watch::Recursive, missed.as_str()), (Watch::Exists, awaited_path.as_str())];
        let mut client = Client::watching(&ensemble, TIMEOUT_MS, &[&later[..], &awaited(unlisted)].concat());
        client.reconnect(&ensemble);
        create(&ensemble, &[&missed]);

        let mut events = client.call(&watch_list(&client, &[(Watch::Exists, "/other")]));
        events.extend(client.ping());
        events.extend(client.call(&watch_list(&client, &later)));
        create(&ensemble, &[&awaited_path]);
        events.extend(client.ping());

        events.dedup();
        assert_eq!(events, [missed, awaited_path]);
    }
}
