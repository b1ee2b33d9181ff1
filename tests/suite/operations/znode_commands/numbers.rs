//! Tests that versions and sequence counters are restored, at a cost proportional to the data.
//!
//! A parent's *counter* gives the number of its next sequential child. In Corral, `corral load`
//! sets counters and versions with one operation. In ZooKeeper, a counter can only be raised by
//! creating and deleting children.

use harness::Op;
use harness::watches::Watch;

use super::{AS_SUPER, create_application, expect, next_number, open_as_super, start, write_dump};
use crate::READ_PERMISSION;

fn old_queue() -> [(String, String); 2] {
    [("/queue", r#""counter":550000,"version":3"#), ("/queue/item-0000549999", r#""data":"job""#)]
        .map(|(path, fields)| (path.to_owned(), fields.to_owned()))
}

#[test]
fn old_queue_returns_with_two_changes_and_keeps_its_numbers_through_a_restart() {
    let mut ensemble = start(3, "");
    write_dump(&ensemble, old_queue());
    let mut watcher = ensemble.open(1);
    watcher.succeed_all([Watch::Recursive.set_request("/")]);

    expect(&ensemble, "load file", 1, "add --edited");
    expect(&ensemble, "load file --edited", 0, "version_raised 1");
    assert_eq!(watcher.call_with_events(&Op::sync("/")).0.len(), 2);
    expect(&ensemble, "copy /queue/item-0000549999 /item-0000549999", 1, "/ would give the number");
    expect(&ensemble, "copy /queue/item-0000549999 /queue/item-0000000007 --dry-run", 0, "");

    ensemble.kill_all();
    ensemble.start_all();
    assert_eq!(next_number(&mut ensemble.open(2), "/queue"), 550_000);
    ensemble.open(3).succeed_all([Op::set_data("/queue", b"", 3)]);
}

#[test]
#[ignore = "needs Java: run `make test-all`"]
fn load_into_zookeeper_says_what_will_differ_before_it_writes() {
    let ensemble = super::start_zookeeper();
    write_dump(&ensemble, old_queue());

    expect(&ensemble, "load file --edited", 1, "takes 549999 creations and deletions");
    let report = expect(&ensemble, "load file --edited --counters none --dry-run", 0, "cannot set versions");
    assert!(report.contains("missing /queue\ncounter_behind /queue\nversion_behind /queue\n"), "{report}");
}

#[test]
fn versions_return_also_where_the_loader_has_no_permission() {
    let ensemble = start(1, "");
    let mut client = open_as_super(&ensemble, 1);
    create_application(&mut client);
    let changed = ["", "/binary", "/hers", "/hers/inner/leaf", "/queue"];
    for (count, suffix) in changed.iter().enumerate() {
        client.succeed_all(vec![Op::set_data(&format!("/app{suffix}"), b"x", -1); count + 1]);
        client.succeed_all(vec![
            Op::set_acl(&format!("/app{suffix}"), READ_PERMISSION, "ip", "10.0.0.1");
            count + 2
        ]);
    }

    expect(&ensemble, &format!("dump /app dump {AS_SUPER}"), 0, "");
    expect(&ensemble, "backup backup", 0, "");

    for source in ["dump", "backup"] {
        expect(&ensemble, &format!("load {source} /app --to /{source}"), 0, "version_raised 5");
        for (count, suffix) in (1..).zip(changed) {
            let stat = client.call(&Op::get_data(&format!("/{source}{suffix}"), false)).data().1;
            assert_eq!((stat.version, stat.aversion), (count, count + 1), "{source}{suffix}");
        }
    }
}
