//! Runs writers and watchers during planned maintenance, which must cost them nothing.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use crate::load::WriteRecord;
use crate::load_check::check_load;
use crate::random_changes::{ROOT, RandomChanges};
use crate::watches::ReconnectBehavior;
use crate::{Load, Watcher};

/// Longer than any fault of the tests.
const TIMEOUT_MS: i32 = 20_000;

/// Calls `maintain` while clients of three members write and watch. Checks that no write, event or
/// session is lost, and returns the records of the writers.
pub fn under_load(addresses: &[SocketAddr], maintain: impl FnOnce(&Load)) -> Vec<WriteRecord> {
    let load = Load::start(addresses, 9);
    let mut changes = RandomChanges::prepare(addresses);

    // Two watchers on each member. One of them sets no watch after a reconnect.
    let watchers = Vec::from_iter((0..6).map(|number| {
        let mut members = addresses.to_vec();
        members.rotate_left(number % 3);
        let resend = if number < 3 { ReconnectBehavior::SetWatches2 } else { ReconnectBehavior::Nothing };
        Watcher::start(&members, TIMEOUT_MS, ROOT, resend)
    }));

    changes.run_during(1, || {
        load.wait_for_progress(10);
        maintain(&load);
        load.wait_for_progress(10);
    });

    let records = load.pause();
    check_load(addresses, &records);
    for watcher in watchers {
        changes.check_events(|| {
            watcher.events().into_iter().map(|event| (event.zxid, event.kind, event.path)).collect()
        });

        let events = watcher.events();
        assert!(events.is_sorted_by_key(|event| (event.connection, event.zxid)), "out of order: {events:?}");
        assert_eq!(BTreeSet::from_iter(&events).len(), events.len(), "repeats on one connection");
    }
    records
}
