//! Tests `Machine::is_bulk`, which predicts whether commands take long, and the end of sessions
//! with many watches.

use std::collections::BTreeMap;

use machine::{Action, Command, Machine, RecordKey, WatchKind};
use proto::limits::{APPLY_BULK_ITEMS, APPLY_TRANSACTIONS_PER_LOCK_MAX};
use proto::op::flags::EPHEMERAL;
use proto::request::{Create, Write};
use proto::{Attachment, SessionId, Version};

use crate::client::{Client, apply, command, create};

fn expiry(client: &Client) -> Command {
    command(Action::ExpireSession { session: client.session, attachment: Attachment::new(1) })
}

fn set(path: &str) -> Write {
    Write::SetData { path: path.into(), data: None, version: Version::ANY }
}

fn create_ephemerals(machine: &mut Machine, client: &mut Client, parent: &str, count: usize) {
    for number in 0..count {
        let ephemeral = Create { flags: EPHEMERAL, ..create(&format!("{parent}/e{number}")) };
        apply(machine, &client.write(Write::Create(ephemeral)));
    }
}

fn add_watchers(machine: &mut Machine, path: &str, count: usize) {
    for number in 0..count {
        let mut watcher = Client::open(machine, 100 + number as u64);
        let seen = machine.last_zxid();
        apply(machine, &watcher.watch([path.to_owned()].into_iter(), seen));
    }
}

#[test]
fn ordinary_writes_are_not_bulk() {
    let mut machine = Machine::new();
    let mut client = Client::open(&mut machine, 1);
    create_ephemerals(&mut machine, &mut client, "", 10);
    add_watchers(&mut machine, "/e0", 10);

    let writes: Vec<_> = (0..APPLY_TRANSACTIONS_PER_LOCK_MAX).map(|_| client.write(set("/e0"))).collect();
    assert!(!machine.is_bulk(&writes));
    assert!(!machine.is_bulk(&[expiry(&client)]));
}

#[test]
fn end_of_a_session_with_many_ephemerals_is_bulk_and_so_is_a_quota_above_them() {
    let mut machine = Machine::new();
    let mut client = Client::open(&mut machine, 1);
    create_ephemerals(&mut machine, &mut client, "", APPLY_BULK_ITEMS + 1);

    assert!(machine.is_bulk(&[expiry(&client)]));
    assert!(machine.is_bulk(&[client.write(Write::CloseSession)]));
    let limits = Write::Create(create("/zookeeper/quota/e0/zookeeper_limits"));
    assert!(machine.is_bulk(&[client.write(Write::Multi(vec![limits]))]));
    assert!(!machine.is_bulk(&[client.write(set("/e0"))]));
}

#[test]
fn end_of_a_session_with_many_watches_is_bulk() {
    let mut machine = Machine::new();
    let mut client = Client::open(&mut machine, 1);
    let seen = machine.last_zxid();
    apply(&mut machine, &client.watch((0..=APPLY_BULK_ITEMS).map(|number| format!("/w{number}")), seen));

    assert!(machine.is_bulk(&[expiry(&client)]));
}

#[test]
fn one_shot_watches_count_for_each_change_that_may_fire_them() {
    let mut machine = Machine::new();
    let mut client = Client::open(&mut machine, 1);
    apply(&mut machine, &client.write(Write::Create(create("/hosts"))));
    create_ephemerals(&mut machine, &mut client, "/hosts", 2);
    add_watchers(&mut machine, "/hosts", APPLY_BULK_ITEMS / 2);

    assert!(!machine.is_bulk(&[client.write(set("/hosts"))]));
    assert!(machine.is_bulk(&[client.write(set("/hosts")), client.write(set("/hosts"))]));
    assert!(!machine.is_bulk(&[expiry(&client)]), "a data watch ignores children");
    assert!(!machine.is_bulk(&[client.write(set("/other")), client.write(set("/other"))]));
}

#[test]
fn child_watches_make_a_write_bulk_and_persistent_ones_do_not() {
    for (kind, is_bulk) in
        [(WatchKind::Child, true), (WatchKind::Persistent, false), (WatchKind::Recursive, false)]
    {
        let mut machine = Machine::new();
        for number in 0..=APPLY_BULK_ITEMS {
            let mut watcher = Client::open(&mut machine, 100 + number as u64);
            let seen = machine.last_zxid();
            apply(&mut machine, &watcher.watch_as(kind, ["/".to_owned()].into_iter(), seen));
        }

        let write = Client::open(&mut machine, 1).write(Write::Create(create("/child")));
        assert_eq!(machine.is_bulk(&[write]), is_bulk, "{kind:?}");
    }
}

/// Among many watchers, the watches of an ended session are removed later.
#[test]
fn watches_of_ended_sessions_are_gone_at_once_for_readers_and_on_disk() {
    let mut machine = Machine::new();
    let paths = || (0..20).map(|number| format!("/w{number}"));
    let mut writer = Client::open(&mut machine, 1);
    let mut watchers: Vec<_> = (0..200).map(|number| Client::open(&mut machine, 100 + number)).collect();
    for watcher in &mut watchers {
        let seen = machine.last_zxid();
        apply(&mut machine, &watcher.watch(paths(), seen));
    }

    let mut stored = BTreeMap::new();
    for (left, watcher) in (0..200).rev().zip(&watchers) {
        apply(&mut machine, &expiry(watcher));
        if left % 30 == 0 {
            apply(&mut machine, &writer.write(Write::Create(create(&format!("/w{}", left / 30)))));
        }

        for (key, record) in machine.take_changes() {
            match record {
                Some(record) => drop(stored.insert(key, record)),
                None if matches!(key, RecordKey::WatchesOf(_)) => {
                    stored.retain(|other, _| !key.covers(other));
                }
                None => drop(stored.remove(&key)),
            }
        }

        machine.assert_invariants();
        let restored = Machine::restore(stored.values().cloned()).unwrap();
        assert_eq!((restored.digest(), restored.stats()), (machine.digest(), machine.stats()));
        assert_eq!(machine.watchers_at("/w9", SessionId::NONE).count(), left);
    }
}
