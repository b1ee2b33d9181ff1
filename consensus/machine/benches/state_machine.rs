//! Measures how long commands, reads and a restore take.

mod client;

use std::cell::RefCell;

use bytes::Bytes;
use divan::Bencher;
use divan::counter::ItemsCount;
use machine::{Command, Identities, Machine, Record};
use proto::request::{Read, Write};
use proto::{OpCode, Text, Version};

use client::{Client, DATA, apply, create};

/// Znodes in the state that commands and reads are measured on.
const ZNODES: usize = 10_000;

/// Children of each parent.
const SIBLINGS: usize = 1_000;

fn main() {
    divan::main();
}

/// A multi contains ten operations.
#[divan::bench(args = [OpCode::Create, OpCode::SetData, OpCode::Multi], sample_size = 100)]
fn write(bencher: Bencher, op: OpCode) {
    measure(bencher, |_, client, number| match op {
        OpCode::Create => client.write(create_at(&unused_path(number))),
        OpCode::SetData => client.write(set_at(&path(number))),
        _ => client.write(Write::Multi((0..10).map(|offset| set_at(&path(number + offset))).collect())),
    });
}

#[divan::bench(sample_size = 100)]
fn delete(bencher: Bencher) {
    // Another session creates the znodes, because several inputs are prepared before the first
    // command is measured.
    let mut creator = None;
    measure(bencher, |machine, client, number| {
        let creator = creator.get_or_insert_with(|| Client::open(machine, 2));
        apply(machine, &creator.write(create_at(&unused_path(number))));
        client.write(Write::Delete { path: unused_path(number).into(), version: Version::ANY })
    });
}

/// Reports one watch, set at the current zxid.
#[divan::bench(sample_size = 100)]
fn set_watch(bencher: Bencher) {
    measure(bencher, |machine, client, number| client.watch([path(number)].into_iter(), machine.last_zxid()));
}

/// Writes a znode that 1,000 sessions watch.
#[divan::bench(sample_size = 1)]
fn fire_1000_watches(bencher: Bencher) {
    let mut watchers = Vec::new();
    measure(bencher, |machine, client, _| {
        watchers.extend((watchers.len()..1_000).map(|number| Client::open(machine, 2 + number as u64)));
        for watcher in &mut watchers {
            apply(machine, &watcher.watch([path(7)].into_iter(), machine.last_zxid()));
        }
        client.write(set_at(&path(7)))
    });
}

/// Collects the changed records after 100 writes.
#[divan::bench(sample_size = 1)]
fn take_changes_of_100(bencher: Bencher) {
    let (machine, mut client) = sample_state(ZNODES);
    let machine = RefCell::new(machine);
    let mut numbers = 0..;
    let mut write = |number| drop(apply(&mut machine.borrow_mut(), &client.write(set_at(&path(number)))));

    bencher
        .with_inputs(|| numbers.by_ref().take(100).for_each(&mut write))
        .bench_local_values(|()| machine.borrow_mut().take_changes());
}

/// GetChildren returns 1,000 children.
#[divan::bench(args = [OpCode::Exists, OpCode::GetData, OpCode::GetChildren], sample_size = 100)]
fn read(bencher: Bencher, op: OpCode) {
    let (machine, client) = sample_state(ZNODES);
    let address = Text::from_static("10.0.0.1");
    let identities = Identities { address: &address, authenticated: &[] };
    let mut numbers = 0..;

    let read = || match (op, path(numbers.next().unwrap_or_default()).into()) {
        (OpCode::Exists, path) => Read::Exists { path, watch: false },
        (OpCode::GetData, path) => Read::GetData { path, watch: false },
        _ => Read::GetChildren { path: "/hosts-3".into(), watch: false },
    };
    let answer = |read: &mut Read| machine.read(read, client.session, identities).expect("the read succeeds");
    bencher.with_inputs(read).bench_local_refs(answer);
}

/// The records are ordered by key, as on disk. Skipped when benchmarks run as tests, because it
/// takes long.
#[divan::bench(sample_count = 20, sample_size = 1, ignore = std::env::args().all(|arg| arg != "--bench"))]
fn restore_100000(bencher: Bencher) {
    let mut records: Vec<Record> = sample_state(100_000).0.records().collect();
    records.sort_by_cached_key(Record::key);

    bencher
        .counter(ItemsCount::new(records.len()))
        .with_inputs(|| records.clone())
        .bench_values(|records| Machine::restore(records).expect("a complete state"));
}

/// Measures apply for commands that `command` creates from the state, a client and a number.
fn measure(bencher: Bencher, mut command: impl FnMut(&mut Machine, &mut Client, usize) -> Command) {
    let (machine, mut client) = sample_state(ZNODES);
    let machine = RefCell::new(machine);
    let mut numbers = 0..;

    bencher
        .with_inputs(|| command(&mut machine.borrow_mut(), &mut client, numbers.next().unwrap_or_default()))
        .bench_local_refs(|command| apply(&mut machine.borrow_mut(), command));
}

/// A state with this number of znodes, and a client.
fn sample_state(znodes: usize) -> (Machine, Client) {
    let mut machine = Machine::new();
    let mut client = Client::open(&mut machine, 1);

    for parent in 0..znodes / SIBLINGS {
        apply(&mut machine, &client.write(create_at(&format!("/hosts-{parent}"))));
        for child in 0..SIBLINGS {
            apply(&mut machine, &client.write(create_at(&child_at(parent, child))));
        }
    }

    machine.take_changes();
    (machine, client)
}

fn child_at(parent: usize, child: usize) -> String {
    format!("/hosts-{parent}/host-{child:010}")
}

/// The path of an existing znode. Successive numbers give distant paths.
fn path(number: usize) -> String {
    let index = number * 7_919 % ZNODES;
    child_at(index / SIBLINGS, index % SIBLINGS)
}

/// A path without a znode.
fn unused_path(number: usize) -> String {
    format!("/hosts-3/new-{number:010}")
}

fn create_at(path: &str) -> Write {
    Write::Create(create(path))
}

fn set_at(path: &str) -> Write {
    Write::SetData { path: path.into(), data: Some(Bytes::from_static(&DATA)), version: Version::ANY }
}
