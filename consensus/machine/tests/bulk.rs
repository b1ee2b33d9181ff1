//! Tests which commands are predicted to take long.

#[path = "../benches/client/mod.rs"]
mod client;

use machine::{Action, Command, Machine};
use proto::limits::{APPLY_BULK_ITEMS, APPLY_TRANSACTIONS_PER_LOCK_MAX};
use proto::request::{Create, Write};
use proto::{Attachment, Version};

use client::{Client, apply, command, create};

/// The flag of a request that creates an ephemeral znode.
const EPHEMERAL: i32 = 1;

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
fn watches_count_for_each_change_at_or_below_their_path() {
    let mut machine = Machine::new();
    let mut client = Client::open(&mut machine, 1);
    apply(&mut machine, &client.write(Write::Create(create("/hosts"))));
    create_ephemerals(&mut machine, &mut client, "/hosts", 2);
    add_watchers(&mut machine, "/hosts", APPLY_BULK_ITEMS / 2);
    assert!(!machine.is_bulk(&[client.write(set("/hosts"))]));
    assert!(machine.is_bulk(&[client.write(set("/hosts")), client.write(set("/hosts/e0"))]));
    assert!(machine.is_bulk(&[expiry(&client)]));
    assert!(!machine.is_bulk(&[client.write(set("/other")), client.write(set("/other"))]));
}
