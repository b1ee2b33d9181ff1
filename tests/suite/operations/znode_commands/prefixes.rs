//! Tests that a change of a subtree is refused as a whole, or is safe after each of its writes.
//!
//! Such a change takes many requests, so a killed command leaves only the first ones applied. That
//! state must expose no protected data, and a second run must complete it.

use harness::Op;
use harness::op::flags::PERSISTENT;

use super::interruptions::{Fault, run_through_proxy};
use super::{
    ALICE_ID, AS_ALICE, AS_SUPER, command, contents, create, create_for_alice, create_many, expect,
    next_number, open_as_super, start, write_dump,
};
use crate::ALL_PERMISSIONS;

#[test]
#[ignore = "needs its full size: run `make test-all`"]
fn sum_of_the_writes_must_fit_into_memory_and_quotas() {
    let ensemble = start(1, "enforceQuota=true\ncorral.memoryMaxMiB=16");
    let data = format!(r#""data":"{}""#, "x".repeat(5_000));
    write_dump(
        &ensemble,
        (0..2_000)
            .map(|number| format!("/a/{number}"))
            .chain(["/a".to_owned()])
            .map(|path| (path, data.clone())),
    );
    expect(&ensemble, "create /tenant", 0, "");

    let refused = |to: &str, cause| {
        for option in ["--dry-run", "--json"] {
            expect(&ensemble, &format!("load file --edited --to {to} {option}"), 1, cause);
        }
        expect(&ensemble, &format!("ls {to}"), 1, "NoNode");
    };

    expect(&ensemble, "quota set /tenant -N 2001", 0, "");
    refused("/tenant/a", "hard quota of /tenant for znodes");
    expect(&ensemble, "quota set /tenant -N 2002 -B 10004999", 0, "");
    refused("/tenant/a", "hard quota of /tenant for bytes");
    expect(&ensemble, "quota set /tenant -B 10005000", 0, "");
    expect(&ensemble, "load file --edited --to /tenant/a", 0, "missing 2001");
    refused("/look", "of the servers' memory");
    expect(&ensemble, "load file --edited --to /tenant/a", 0, "equal 2001");
}

#[test]
fn one_forbidden_write_refuses_the_whole_overwrite() {
    let ensemble = start(1, "");
    let mut client = open_as_super(&ensemble, 1);
    client.succeed_all(["/a", "/a/b", "/a/c"].map(create));
    expect(&ensemble, "dump /a file", 0, "");
    client.succeed_all(["/a/b", "/a/c"].map(|path| Op::set_data(path, b"new", -1)));

    for permissions in ["r", "rw", "ra"] {
        expect(&ensemble, &format!("acl set /a/c world:anyone:{permissions} {AS_SUPER}"), 0, "");
        let before = contents(&mut client, "/a");
        expect(&ensemble, "load file --existing overwrite --dry-run", 1, "nothing would be written: /a/c");
        expect(&ensemble, "load file --existing overwrite", 1, "nothing was written: /a/c");
        assert_eq!(contents(&mut client, "/a"), before);
    }
}

#[test]
#[ignore = "a load test: run `make test-integration`"]
fn load_killed_at_each_of_fifty_writes_shows_no_secret_and_ends_with_the_same_tree() {
    // The small limit makes many batches.
    let ensemble = start(1, "jute.maxbuffer=2000");
    let mut client = open_as_super(&ensemble, 1);
    let mut anonymous = ensemble.open(1);
    let mut alice = ensemble.open(1);
    alice.succeed_all([Op::auth("digest", b"alice:secret")]);

    let mut secrets = Vec::from(["/was-open", "/was-open/child", "/was-closed"].map(str::to_owned));
    secrets.extend((0..14).flat_map(|number| [format!("/{number}"), format!("/{number}/leaf")]));
    client.succeed_all(["/app", "/app/opened"].map(create));
    for path in secrets.iter().map(|suffix| format!("/app{suffix}")) {
        client.succeed_all([
            create_for_alice(&path),
            Op::set_data(&path, &[7; 600], -1),
            Op::set_data(&path, &[7; 600], -1),
        ]);
        next_number(&mut client, &path);
    }
    expect(&ensemble, &format!("dump /app file {AS_SUPER}"), 0, "");

    // The versions of the secrets below a root, and the data and ACLs of all its znodes.
    let tree = |root: &str| {
        let mut client = open_as_super(&ensemble, 1);
        let stats = secrets
            .iter()
            .map(|suffix| client.call(&Op::get_data(&format!("{root}{suffix}"), false)).data().1);
        (Vec::from_iter(stats.map(|stat| (stat.version, stat.cversion))), contents(&mut client, root))
    };

    let mut loader = ensemble.open(1);
    loader.succeed_all([Op::auth("digest", b"restorer:password")]);
    for number in (1..).step_by(harness::size(7, 1)) {
        let root = format!("/copy-{number}");
        let at = |suffix: &str| format!("{root}{suffix}");
        loader.succeed_all([create(&root), create(&at("/was-open"))]);
        for path in ["/was-closed", "/opened"].map(at) {
            loader.succeed_all([
                Op::create(&path, b"old", PERSISTENT),
                Op::set_acl(&path, ALL_PERMISSIONS, "auth", ""),
            ]);
        }

        let line = format!("load file --to {root} --existing overwrite");
        let first = run_through_proxy(&ensemble, &line, |write| (write == number).then_some(Fault::Killed));

        // Wherever the load was killed, no client may read what it could not read before or after.
        let read = |client: &mut harness::Connection, suffix: &str| {
            Some(client.call(&Op::get_data(&at(suffix), false)))
                .filter(|reply| reply.err == 0)
                .and_then(|reply| reply.data().0)
                .unwrap_or_default()
        };
        assert!(secrets.iter().all(|suffix| read(&mut anonymous, suffix).is_empty()), "{root}");
        assert!(["/was-closed", "/opened"].iter().all(|suffix| read(&mut alice, suffix) != "old"), "{root}");

        // A second run completes the load.
        let second = command(&ensemble, &line).output().unwrap();
        assert!(matches!(second.status.code(), Some(0 | 3)), "{root}: {second:?}");
        assert_eq!(tree(&root), tree("/app"), "{root}");
        if first.status.success() {
            assert!(number > 50, "only {number} writes");
            break;
        }
    }
}

#[test]
fn acl_change_that_locks_its_command_out_is_finished_after_a_fault_at_any_write() {
    let ensemble = start(1, "");
    let mut client = open_as_super(&ensemble, 1);

    for (kind, acl) in
        ["", "world:anyone:r,"].map(|prefix| format!("{prefix}digest:{ALICE_ID}:cdrwa")).iter().enumerate()
    {
        for (number, fault) in (1..=4).flat_map(|write| [(write, Fault::Killed), (write, Fault::ReplyLost)]) {
            let root = format!("/{kind}-{number}-{fault:?}");
            create_many(&mut client, &root, 3);

            let line = format!("acl set -r {root} {acl}");
            let first = run_through_proxy(&ensemble, &line, |write| (write == number).then_some(fault));
            assert_eq!(first.status.success(), fault == Fault::ReplyLost, "{first:?}");
            if fault == Fault::Killed {
                // Once a write is applied, another ACL is refused: it would leave the subtree
                // mixed.
                let code = if number > 1 { 1 } else { 0 };
                expect(&ensemble, &format!("acl set -r {root} ip:10.0.0.1:r --dry-run"), code, "");
                expect(&ensemble, &line, 0, "continues an interrupted run");
            }

            let listed = expect(&ensemble, &format!("acl get -r {root} {AS_ALICE}"), 0, "");
            assert_eq!(
                listed.lines().filter(|entry| entry.starts_with(&format!("{acl} /"))).count(),
                4,
                "{listed}"
            );
        }
    }
}
