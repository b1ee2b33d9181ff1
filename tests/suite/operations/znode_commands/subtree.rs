//! Tests that a subtree is restored from a backup or a dump, or refused before any write.
//!
//! `corral load` reports how many znodes of its file it found `missing`, `equal` or different at
//! the target. `expect` runs a command line, and checks its exit code and a part of its output.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use harness::codes::NO_NODE;
use harness::op::flags::{PERSISTENT, SEQUENTIAL};
use harness::{Op, output_text};

use super::{
    ALICE_ID, AS_ALICE, AS_SUPER, command, contents, create, create_application, create_for_alice,
    create_many, expect, next_number, open_as_super, start,
};

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/data/fixtures");

#[test]
#[ignore = "a load test: run `make test-integration`"]
fn deleted_subtree_returns_from_a_backup_whoever_loads_it() {
    let ensemble = start(1, "extendedTypesEnabled=true");
    let mut client = open_as_super(&ensemble, 1);
    create_application(&mut client);
    create_many(&mut client, "/app/many", 1_100);
    client.succeed_all([Op::create_container("/app/box"), Op::create_ttl("/app/ttl", b"", 3_600_000)]);
    client.succeed_all([create("/app2"), Op::create("/app/large", &[7; 1_000_000], PERSISTENT)]);
    let before = contents(&mut client, "/app");
    expect(&ensemble, "backup first", 0, "verified");

    for login in [AS_ALICE, "--auth digest:bob:other", AS_SUPER] {
        expect(&ensemble, &format!("rm -r /app {AS_SUPER}"), 0, "");
        let report = expect(&ensemble, &format!("load first /app {login}"), 0, "missing 1114 created");
        assert!(report.contains("ephemeral 1 left out") && report.contains("Zxids, times"), "{report}");
        assert_eq!(contents(&mut client, "/app"), before, "{login}");
        assert_eq!(next_number(&mut client, "/app/queue"), 12);
    }

    expect(&ensemble, "backup second", 0, "verified");
    let dump = expect(&ensemble, "dump /app - --backup second", 0, r#""kind":{"ttl_ms":3600000}"#);
    assert!(dump.lines().any(|line| line.contains("/app/box") && line.contains("container")));

    expect(&ensemble, &format!("load first /app {AS_SUPER}"), 0, "equal 1114");
    expect(&ensemble, "load first /app", 3, "unreadable 3");
    expect(&ensemble, "load first", 1, "name the subtree");
    expect(&ensemble, "load first /ap", 1, "has no znode /ap");
    expect(&ensemble, "load first /app/ephemeral", 1, "is ephemeral");
    expect(&ensemble, "load first /app --to /none/app", 1, "the parent /none does not exist");
    expect(&ensemble, "load first /app --to /zookeeper/app", 1, "belongs to the servers");
    let in_chroot = format!("load first /hers --to /again -s {}/app", ensemble.connect_string());
    expect(&ensemble, &in_chroot, 0, "missing 3");
    assert_eq!(contents(&mut client, "/app/again"), contents(&mut client, "/app/hers"));
}

#[test]
fn files_of_format_1_are_loaded() {
    let ensemble = start(1, "extendedTypesEnabled=true");
    let mut client = open_as_super(&ensemble, 1);
    for name in ["backup-format-1", "dump-format-1"] {
        fs::copy(format!("{FIXTURES}/{name}"), ensemble.directory(1).join(name)).unwrap();
    }

    expect(&ensemble, "load backup-format-1 / --to /old", 0, "ephemeral 1");
    let old = contents(&mut client, "/old");
    assert_eq!(old["/filled-0"].0.as_ref().unwrap().len(), 300);
    assert!(old.contains_key("/container") && !old.contains_key("/zookeeper"));

    expect(&ensemble, "load dump-format-1", 0, "missing 9");
    let app = contents(&mut client, "/app");
    assert_eq!(["/null", "/empty"].map(|path| app[path].0.as_deref()), [None, Some(&b""[..])]);
    assert_eq!(next_number(&mut client, "/app/queue"), 43);

    let mut without_ttl = command(&ensemble, "load dump-format-1");
    let other = start(1, "extendedTypesEnabled=false");
    let output = without_ttl.env("CORRAL_SERVER", other.connect_string()).output().unwrap();
    assert!(output_text(&output).contains("`extendedTypesEnabled=true`: /app/ttl"), "{output:?}");
}

#[test]
fn dump_and_copy_keep_data_and_acls() {
    let ensemble = start(1, "");
    let other = start(1, "");
    let mut client = open_as_super(&ensemble, 1);
    create_application(&mut client);
    let before = contents(&mut client, "/app");

    expect(&ensemble, &format!("dump /app file {AS_ALICE}"), 0, "znodes saved: 11");
    assert_eq!(fs::metadata(ensemble.directory(1).join("file")).unwrap().permissions().mode() & 0o777, 0o600);
    expect(&ensemble, &format!("dump /app file {AS_ALICE}"), 1, "exists already");

    expect(&ensemble, "load file --to /loaded", 0, "Containers and TTL znodes become persistent");
    expect(&ensemble, &format!("copy /app /app2 {AS_ALICE}"), 0, "missing 10");
    let mut dump = command(&ensemble, &format!("dump /app - {AS_ALICE}")).spawn().unwrap();
    let piped = command(&ensemble, "load - --to /piped").stdin(dump.stdout.take().unwrap()).output().unwrap();
    assert!(dump.wait().unwrap().success() && piped.status.success(), "{}", output_text(&piped));

    for root in ["/loaded", "/app2", "/piped"] {
        assert_eq!(contents(&mut client, root), before, "{root}");
        assert_eq!(next_number(&mut client, &format!("{root}/queue")), 12);
    }

    expect(&ensemble, &format!("copy / /moved {AS_ALICE} --to-server {}", other.connect_string()), 0, "");
    assert_eq!(contents(&mut open_as_super(&other, 1), "/moved/app"), before);

    let same = ensemble.connect_string();
    for paths in
        ["/app /app", "/app /app/inner", "/app/queue /app", &format!("/app /x --to-server {same}/app")]
    {
        expect(&ensemble, &format!("copy {paths} {AS_SUPER}"), 1, "overlap");
    }
    assert_eq!(contents(&mut client, "/app"), before);
}

#[test]
fn unreadable_znodes_and_hidden_hashes_are_never_omitted_silently() {
    let ensemble = start(1, "");
    let mut client = open_as_super(&ensemble, 1);
    client.succeed_all([create("/a"), create("/a/open"), create_for_alice("/a/hers")]);
    client.succeed_all([create("/a/masked"), create("/a/masked/child")]);
    expect(&ensemble, &format!("acl set /a/masked world:anyone:r,digest:{ALICE_ID}:a"), 0, "");

    expect(&ensemble, "dump /a file", 1, "the ACL of /a/masked shows the hashes of its passwords only to");
    expect(&ensemble, "dump /a/hers file", 1, "the ACL of /a/hers hides it or its children");
    expect(&ensemble, "copy /a/masked /b --skip-unreadable", 1, "the ACL of /a/masked");
    expect(&ensemble, "dump /a file --skip-unreadable", 0, "/a/masked is left out");
    expect(&ensemble, "load file --to /b", 0, "/a/hers is left out");
    assert_eq!(Vec::from_iter(contents(&mut client, "/b").into_keys()), ["", "/open"]);
}

#[test]
fn existing_znodes_change_only_by_choice() {
    let ensemble = start(1, "");
    let mut client = open_as_super(&ensemble, 1);
    client.succeed_all(["/a", "/a/acl", "/a/data", "/a/gone"].map(create));
    let original = contents(&mut client, "/a");
    expect(&ensemble, "dump /a file", 0, "");

    client.succeed_all([Op::delete("/a/gone"), create("/a/new"), Op::set_data("/a/data", b"newer", -1)]);
    // 17 is the permission to read (1) and to administer (16).
    client.succeed_all([Op::set_acl("/a/acl", 17, "world", "anyone")]);
    let changed = contents(&mut client, "/a");

    let difference = "differs /a/acl (acl)\ndiffers /a/data (data)\nmissing /a/gone\nextra /a/new\n";
    expect(&ensemble, "load file --dry-run", 1, difference);
    expect(&ensemble, "load file --dry-run --existing overwrite --json", 0, r#""differs":2"#);
    expect(&ensemble, "load file", 1, "nothing was written: /a/acl exists and differs");
    assert_eq!(contents(&mut client, "/a"), changed);

    expect(&ensemble, "load file --existing keep", 0, "differs 2 left as they are");
    let mut kept = contents(&mut client, "/a");
    assert!(kept.remove("/gone").is_some() && kept == changed);
    expect(&ensemble, "load file --existing overwrite", 0, "differs 2 overwritten");
    let mut overwritten = contents(&mut client, "/a");
    assert!(overwritten.remove("/new").is_some() && overwritten == original);
}

#[test]
fn counters_are_restored_as_chosen() {
    check_choices_of_counters(&start(1, ""));
}

#[test]
#[ignore = "needs Java: run `make test-all`"]
fn counters_are_restored_as_chosen_in_zookeeper() {
    check_choices_of_counters(&super::start_zookeeper());
}

fn check_choices_of_counters(ensemble: &harness::Ensemble) {
    let mut client = open_as_super(ensemble, 1);
    client.succeed_all(["/a", "/a/ids", "/a/queue", "/a/times", "/a/times/1700000000"].map(create));
    for parent in ["/a/ids", "/a/queue", "/a/times"] {
        let step = [create(&format!("{parent}/x")), Op::delete(&format!("{parent}/x"))];
        client.succeed_all([Op::multi(&vec![step; 1_200].concat())]);
    }
    client.succeed_all([Op::create("/a/queue/item-", b"", SEQUENTIAL)]);

    for (copy, option, text, expected) in [
        ("/numbered", "--counters numbered", "counter_behind 2", [0, 1_201, 1]),
        ("/default", "--existing refuse", "counter_advanced 3", [1_200, 1_201, 1_201]),
        ("/none", "--counters none", "counter_behind 3", [0, 1, 1]),
    ] {
        expect(ensemble, &format!("copy /a {copy} {option}"), 0, text);
        let next = ["ids", "queue", "times"].map(|name| next_number(&mut client, &format!("{copy}/{name}")));
        assert_eq!(next, expected, "{copy}");
    }
}

#[test]
fn damaged_file_and_oversized_value_are_refused_before_any_write() {
    let ensemble = start(1, "");
    let small = start(1, "jute.maxbuffer=5000");
    let mut client = open_as_super(&ensemble, 1);
    create_many(&mut client, "/a", 500);
    client.succeed_all([Op::create("/a/large", &[b'x'; 5_000], PERSISTENT)]);
    expect(&ensemble, "backup backup", 0, "");
    expect(&ensemble, "dump /a dump", 0, "");

    for name in ["backup", "dump"] {
        let whole = fs::read(ensemble.directory(1).join(name)).unwrap();
        let mut changed = whole.clone();
        changed[whole.windows(4).position(|bytes| bytes == b"xxxx").unwrap()] = b'y';
        for damaged in [&whole[..whole.len() - 3], &whole[..whole.len() / 2], &changed] {
            fs::write(ensemble.directory(1).join("damaged"), damaged).unwrap();
            expect(&ensemble, "load damaged /a --to /b --json", 1, r#""reason":"damaged""#);
        }
    }
    assert_eq!(client.call(&Op::exists("/b", false)).err, NO_NODE);

    let copy = format!("copy /a /a --to-server {}", small.connect_string());
    expect(&ensemble, &copy, 1, "nothing was written: /a/large needs a request of 5055 bytes");
    expect(&small, "ls /a", 1, "NoNode");
    client.succeed_all([Op::set_data("/a/large", &[b'x'; 4_945], -1)]);
    expect(&ensemble, &copy, 0, "missing 502");
}

#[test]
fn missing_subtree_needs_few_requests() {
    let ensemble = start(1, "");
    let mut client = ensemble.open(1);
    client.succeed_all([create("/a")]);
    (0..50).for_each(|number| create_many(&mut client, &format!("/a/parent-{number}"), 100));
    expect(&ensemble, "dump /a file", 0, "");
    let before = ensemble.metric(1, "packets_received");
    expect(&ensemble, "load file --to /b", 0, "missing 5051");
    let requests = ensemble.metric(1, "packets_received") - before;
    assert!((1..500).contains(&requests), "{requests}");
}
