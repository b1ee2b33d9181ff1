//! Tests that an empty variable in a script changes nothing, and how `rm -r` deletes.
use harness::Op;

use super::{AS_SUPER, contents, create, create_for_alice, create_many, expect, open_as_super, start};
use crate::READ_PERMISSION;

#[test]
fn empty_variable_in_a_path_or_a_chroot_changes_nothing() {
    let ensemble = start(1, "");
    let mut client = open_as_super(&ensemble, 1);
    client.succeed_all(["/tenants", "/tenants/a", "/tenants/b", "/other", "/other/c"].map(create));
    let before = contents(&mut client, "/tenants");
    let server = ensemble.connect_string();

    expect(&ensemble, "rm -r /tenants/", 2, "is a variable empty?");
    expect(&ensemble, "dump /other dump", 0, "");

    for line in [
        "rm -r PATH",
        "rm PATH",
        "set PATH new",
        "acl set PATH world:anyone:r",
        "acl set -r PATH world:anyone:r",
        "quota set PATH -N 1",
        "quota delete PATH",
        "load dump --to PATH --existing overwrite",
        "copy /a PATH --existing overwrite",
    ] {
        for (path, chroot, code, text) in [
            ("/tenants/", "", 2, "is a variable empty?"),
            ("/tenants//a", "", 2, "must be a path"),
            ("//", "", 2, "must be a path"),
            ("", "", 2, "must be a path"),
            ("/", "", 1, "nothing was"),
            ("/", "/tenants", 1, "nothing was"),
            ("/tenants", "/", 1, "is a variable empty?"),
            ("/b", "/tenants/", 1, "is a variable empty?"),
            ("/b", "/tenants//", 1, "is a variable empty?"),
        ] {
            expect(&ensemble, &format!("{} -s {server}{chroot}", line.replace("PATH", path)), code, text);
        }
    }

    expect(&ensemble, "create /tenants/c/ data", 1, "is a variable empty?");
    expect(&ensemble, "copy /other/ /tenants/c", 2, "is a variable empty?");
    expect(&ensemble, "load dump /other/ --to /tenants/c", 2, "is a variable empty?");
    expect(&ensemble, "copy /other /tenants/c --to-server=", 2, "a value is required");
    for line in [
        "rm -r /tenants --server=",
        "load dump --to /tenants/c --server=",
        "end-session 0x1 --server=",
        "member remove 1 --server=",
        "level raise --server=",
        "acl set -r /tenants world:anyone:",
        "create /tenants/c --acl auth::cdrwa --auth digest:alice:",
    ] {
        expect(&ensemble, line, 1, "is a variable empty?");
    }

    expect(&ensemble, "ls /tenants --server=", 0, "a\nb");
    expect(&ensemble, "rm -r /zookeeper/quota", 1, "nothing was deleted");
    assert_eq!(contents(&mut client, "/tenants"), before);

    expect(&ensemble, &format!("set / meant --root -s {server}/tenants"), 0, "");
    expect(&ensemble, "get /tenants/", 0, "meant");
}

#[test]
fn subtree_is_deleted_in_batches_that_the_server_takes() {
    for (limit, transactions_max) in [(0xf_ffff, 10), (40_000, 15)] {
        let ensemble = start(1, &format!("jute.maxbuffer={limit}"));
        let mut client = open_as_super(&ensemble, 1);
        create_many(&mut client, "/a-parent-with-a-long-name", 2_500);

        let listed =
            expect(&ensemble, "rm -r /a-parent-with-a-long-name --dry-run", 0, "would be deleted: 2501");
        assert_eq!(listed.lines().count(), 2_502);

        let before = client.call(&Op::sync("/")).zxid;
        expect(&ensemble, "rm -r /a-parent-with-a-long-name", 0, "znodes deleted: 2501");
        let after = client.call(&Op::get_children("/", false));
        assert_eq!(after.children(), ["zookeeper"]);
        assert!(after.zxid - before <= transactions_max, "{} transactions", after.zxid - before);
    }
}

#[test]
fn recursive_change_is_refused_if_an_acl_hides_a_part() {
    let ensemble = start(1, "");
    let mut client = open_as_super(&ensemble, 1);
    client.succeed_all([create("/a"), create("/a/open"), create_for_alice("/a/hers")]);
    let before = contents(&mut client, "/a");

    expect(&ensemble, "rm -r /a", 1, "nothing was deleted, because the ACL of /a/hers");
    expect(&ensemble, "acl set -r /a world:anyone:r", 1, "nothing was changed, because the ACL of /a/hers");
    assert_eq!(contents(&mut client, "/a"), before);
}

#[test]
fn hidden_hashes_of_one_user_are_not_taken_for_equal() {
    let ensemble = start(1, "");
    let mut client = open_as_super(&ensemble, 1);
    client.succeed_all(["/t", "/t/a", "/t/a/1", "/t/b", "/t/b/1", "/t/c"].map(create));

    let give = |path, password| {
        let login = format!("--auth digest:alice:{password}");
        expect(&ensemble, &format!("acl set {path} auth::cdrw,world:anyone:r {login}"), 0, "");
    };
    give("/t/a", "old");
    give("/t/b", "new");
    let before = contents(&mut client, "/t");

    for password in ["old", "new"] {
        expect(&ensemble, &format!("rm -r /t --auth digest:alice:{password}"), 1, "nothing was deleted");
    }
    assert_eq!(contents(&mut client, "/t"), before);
}

#[test]
fn bench_sends_no_password_in_plain_text_if_tls_is_asked_for() {
    let ensemble = start(1, "");
    let mut bench = harness::corral_command(&["bench", "read", "--servers", &ensemble.connect_string()]);
    let output = bench.envs([("CORRAL_TLS", "true"), ("CORRAL_AUTH", "digest:a:b")]).output().unwrap();
    assert!(!output.status.success() && harness::output_text(&output).contains("TLS"), "{output:?}");
}

#[test]
fn change_that_the_server_would_refuse_halfway_is_refused_before_it_begins() {
    let ensemble = start(1, "");
    let mut client = open_as_super(&ensemble, 1);
    let read_only = Op::create_with_acl("/a/m", READ_PERMISSION, "world", "anyone");
    client.succeed_all([
        create("/a"),
        create("/a/b"),
        read_only,
        create("/a/m/open"),
        create("/a/m/open/c"),
        create("/a/z"),
    ]);

    let before = contents(&mut client, "/a");
    expect(&ensemble, &format!("dump /a file {AS_SUPER}"), 0, "");

    for (line, text) in [
        ("rm -r /a", "nothing was deleted: /a/m/open: the ACL does not allow it"),
        ("rm -r /a/m/open", "nothing was deleted: /a/m/open: the ACL does not allow it"),
        ("acl set -r /a world:anyone:cdrw", "nothing was changed: /a/m: the ACL does not allow it"),
        ("acl set -r /a/b unknown:x:r", "nothing was changed: /a/b: the ACL is invalid"),
        ("load file --to /a/m/new", "/a/m/new: the ACL does not allow it"),
        ("load file --to /a/new --auth=", "a parent with an ACL needs a login"),
    ] {
        for line in [format!("{line} --dry-run"), line.to_owned()] {
            expect(&ensemble, &line, 1, text);
        }
    }

    assert_eq!(contents(&mut client, "/a"), before);
}
