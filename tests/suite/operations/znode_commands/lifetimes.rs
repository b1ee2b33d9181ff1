//! Tests the commands that create short-lived znodes, follow values and print the log.
use std::io::{BufRead as _, BufReader, Lines, Read};

use harness::op::flags::PERSISTENT;
use harness::{Op, send_signal, wait};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::{AS_ALICE, command, create, expect, start};

fn lines_of(stream: Option<impl Read>) -> Lines<impl std::io::BufRead> {
    BufReader::new(stream.unwrap()).lines()
}

#[test]
fn ephemeral_znode_outlives_its_member_and_ends_with_the_command() {
    let mut ensemble = start(3, "");
    let mut holder = command(&ensemble, "create /lock- --ephemeral --sequential").spawn().unwrap();
    let path = lines_of(holder.stdout.take()).next().unwrap().unwrap();
    let mut notes = lines_of(holder.stderr.take());

    ensemble.kill(1);
    assert!(notes.any(|note| note.unwrap().contains("continues on")));
    expect(&ensemble, &format!("stat {path}"), 0, "");

    send_signal(&holder, Signal::TERM);
    assert!(holder.wait().unwrap().success());
    expect(&ensemble, &format!("stat {path}"), 1, &path);
}

#[test]
fn holder_of_an_ephemeral_znode_fails_when_its_session_ends() {
    let ensemble = start(1, "");
    let mut holder = command(&ensemble, "create /lock --ephemeral").spawn().unwrap();
    let mut notes = lines_of(holder.stderr.take());
    let note = notes.next().unwrap().unwrap();
    expect(&ensemble, "create /lock --ephemeral", 1, "exists");

    let session = note.split(' ').find(|word| word.starts_with("0x")).unwrap();
    expect(&ensemble, &format!("end-session {session}"), 0, "");
    assert!(notes.any(|note| note.unwrap().contains("the session has expired, so the znode is deleted")));
    assert_eq!(holder.wait().unwrap().code(), Some(1));
}

#[test]
fn container_and_ttl_znodes_are_deleted_by_the_server() {
    let ensemble = start(1, "znode.container.checkIntervalMs=100");
    for line in [
        "create /box --container",
        "create /box/item",
        "rm /box/item",
        "create /long --ttl 1h",
        "create /short --ttl 1ms",
    ] {
        expect(&ensemble, line, 0, "");
    }
    wait::until("both were deleted", || {
        (expect(&ensemble, "ls /", 0, "") == "long\nzookeeper\n").then_some(())
    });

    expect(&ensemble, "create /a --ttl 500", 2, "with its unit");
    expect(&ensemble, "create /a --ttl 0s", 2, "from 1 ms");
    expect(&ensemble, "create /a --ttl 1h --container", 2, "cannot be used with");
    expect(&start(1, "extendedTypesEnabled=false"), "create /a --ttl 1h", 1, "`extendedTypesEnabled=true`");
}

#[test]
fn watch_prints_values_also_after_its_member_has_died() {
    let mut ensemble = start(3, "");
    let mut client = ensemble.open(2);
    let mut watch = command(&ensemble, "watch /a --values --json --count 3").spawn().unwrap();
    let mut notes = lines_of(watch.stderr.take());
    notes.next();
    let mut events = lines_of(watch.stdout.take());
    let mut next = || serde_json::from_str::<Value>(&events.next().unwrap().unwrap()).unwrap();

    client.succeed_all([Op::create("/a", b"one\n", PERSISTENT)]);
    assert_eq!(next()["data"], "one\n");

    ensemble.kill(1);
    client.succeed_all([Op::set_data("/a", b"\xff", -1)]);
    let binary = next();
    assert_eq!(
        ["version", "data", "data_base64"].map(|key| &binary[key]),
        [&json!(1), &Value::Null, &json!("/w==")]
    );

    client.succeed_all([Op::delete("/a")]);
    assert!(next().get("data").is_none() && watch.wait().unwrap().success());
}

#[test]
fn log_is_printed_as_objects_without_secrets() {
    let mut ensemble = start(1, "");
    let multi = Op::multi(&[Op::create("/a \"b\"", &[b'x'; 500], PERSISTENT), create("/c")]);
    ensemble.open(1).succeed_all([multi, Op::set_data("/c", b"\xff", 0)]);
    expect(&ensemble, &format!("create /hers --acl digest:{}:r {AS_ALICE}", super::ALICE_ID), 0, "");
    ensemble.stop(1);

    let printed =
        String::from_utf8(command(&ensemble, "inspect log --json data").output().unwrap().stdout).unwrap();
    let entries = printed.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let acts = Vec::from_iter(entries.filter_map(|entry| entry["acts"].as_array().cloned()).flatten());
    assert!(acts.iter().all(|act| act["act"].is_string()) && !printed.contains("password"), "{printed}");

    let requests = Vec::from_iter(
        acts.iter().filter_map(|act| act.get("request")).filter(|request| request["op"] != "close"),
    );
    assert_eq!(requests[0]["parts"][0]["path"], "/a \"b\"");
    assert_eq!(requests[0]["parts"][0]["data"], "x".repeat(500));
    assert_eq!(requests[1]["data_base64"], "/w==");
    assert_eq!(requests[2]["acl"], json!(["digest:alice:x:r"]));
}
