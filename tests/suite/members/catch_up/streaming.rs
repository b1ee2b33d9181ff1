//! Tests that long catch-ups are complete, and do not buffer their events in memory.
//!
//! A catch-up sends a reconnected client the events that it has missed. Here it begins when the
//! client sends its list of watches. `churn(.., n)` makes n transactions of 1,000 changes each.

use std::time::Duration;

use harness::watches::Watch;
use harness::{Ensemble, Op, Packet};

use super::{Client, churn, create, start, watch_list};

const TIMEOUT_MS: i32 = 600_000;
const BUSY: [(Watch, &str); 1] = [(Watch::Recursive, "/busy")];

/// Starts a member with persistent watchers that have reconnected, and sent nothing since.
fn start_with_absent(watchers: usize) -> (Ensemble, Vec<Client>) {
    let ensemble = start(&format!("maxSessionTimeout={TIMEOUT_MS}\nmaxClientCnxns=0"));
    create(&ensemble, &["/busy"]);
    let mut clients: Vec<_> = (0..watchers).map(|_| Client::watching(&ensemble, TIMEOUT_MS, &BUSY)).collect();
    clients.iter_mut().for_each(|client| client.reconnect(&ensemble));
    (ensemble, clients)
}

/// Receives `thousands` × 1,000 events, which must arrive in transaction order.
#[track_caller]
fn expect_thousands(client: &mut Client, thousands: usize) {
    let mut last = 0;
    for index in 0..thousands * 1_000 {
        let Packet::Event { zxid, .. } = client.connection.receive().unwrap() else {
            panic!("only {index} events")
        };
        assert!(
            if index % 1_000 == 0 { zxid > last } else { zxid == last },
            "event {index}: {zxid} after {last}"
        );
        last = zxid;
    }
}

fn send_list(client: &mut Client) {
    client.connection.send(&watch_list(client, &BUSY)).unwrap();
}

#[test]
fn watcher_receives_900_000_missed_events_although_it_disconnects_among_them() {
    let (ensemble, mut clients) = start_with_absent(1);
    let client = &mut clients[0];
    churn(&ensemble, "/busy", harness::size(200, 900));

    send_list(client);
    expect_thousands(client, 10);

    client.reconnect(&ensemble);
    send_list(client);
    expect_thousands(client, harness::size(200, 900));
    client.connection.expect_reply();
    ensemble.wait_for_metric(1, "corral_catch_ups_not_whole", 0);
}

#[test]
#[ignore = "a load test: run `make test-integration`"]
fn live_events_wait_behind_a_long_catch_up() {
    let (ensemble, mut clients) = start_with_absent(1);
    let client = &mut clients[0];
    churn(&ensemble, "/busy", 300);

    send_list(client);
    expect_thousands(client, 1);
    churn(&ensemble, "/busy", 200);

    expect_thousands(client, 299);
    client.connection.expect_reply();
    expect_thousands(client, 200);
    create(&ensemble, &["/busy/live"]);
    assert_eq!(client.ping(), ["/busy/live"]);
}

#[test]
#[ignore = "a load test: run `make test-integration`"]
fn returning_watchers_take_no_memory_for_their_events() {
    let (ensemble, mut clients) = start_with_absent(100);
    churn(&ensemble, "/busy", 200);
    let before = ensemble.memory_mib(1);

    clients.iter_mut().for_each(send_list);
    for client in &mut clients {
        // The reply to the list may come early, because the events wait for a time slice.
        let packets = std::iter::repeat_with(|| client.connection.receive().unwrap()).take(1_001);
        assert!(packets.filter(|packet| matches!(packet, Packet::Event { .. })).count() >= 1_000);
    }

    let grown = ensemble.memory_mib(1).saturating_sub(before);
    assert!(grown < 40, "{grown} MiB");
    let sent = ensemble.metric(1, "packets_sent");
    assert!(sent < 100 * 100_000, "{sent} events were prepared for clients that do not read");
    ensemble.wait_for_metric(1, "corral_slow_clients_closed", 0);
}

#[test]
fn slow_watcher_keeps_its_session_through_its_catch_up() {
    let ensemble = start("maxSessionTimeout=8000");
    create(&ensemble, &["/busy"]);
    churn(&ensemble, "/busy", 200);
    let mut client = Client { last_zxid: 1, ..Client::watching(&ensemble, 8_000, &[]) };

    client.reconnect(&ensemble);
    send_list(&mut client);
    client.connection.expect_event();

    for _ in 0..200 {
        expect_thousands(&mut client, 1);
        client.connection.send(&Op::ping()).unwrap();
        std::thread::sleep(Duration::from_millis(80));
    }

    assert!((0..=200).all(|_| client.connection.expect_reply().err == 0));
    client.replicate_watches();
}
