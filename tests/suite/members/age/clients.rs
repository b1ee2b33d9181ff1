//! Tests a member's memory when many clients send too fast, stop reading, or stall mid-request.
//!
//! The buffers of all connections share one budget. When it is used up, the member *makes room* by
//! closing slow clients.

use std::io::Write;
use std::net::{Shutdown, TcpStream};
use std::thread::scope;
use std::time::Duration;

use harness::connection::{ConnectRequest, encode_request};
use harness::idle_sessions::take_all_file_descriptors;
use harness::op::flags::EPHEMERAL;
use harness::watches::Watch;
use harness::{Connection, Ensemble, EnsembleOptions, Op, wait};

use super::{chart_members, create, open, write_all};

const SLOW_CLIENTS_CLOSED: &str = "corral_slow_clients_closed";

/// The bound for all buffers of a thousand connections.
const GROWTH_MIB_MAX: u64 = 160;

/// A member with a small and a large znode, and a well-behaved probe client.
struct Fixture {
    ensemble: Ensemble,
    probe_client: Connection,
    initial_mib: u64,
}

impl Fixture {
    fn start() -> Self {
        Self::with(&chart_members(1))
    }

    fn with(options: &EnsembleOptions) -> Self {
        take_all_file_descriptors();
        let ensemble = Ensemble::start(options);
        let mut probe_client = open(&ensemble, 1);
        create(&mut probe_client, "/small", b"");
        create(&mut probe_client, "/large", &large(0));
        Self { initial_mib: ensemble.peak_memory_mib(1), ensemble, probe_client }
    }

    fn open_clients(&self, clients: usize) -> Vec<Connection> {
        (0..clients).map(|_| open(&self.ensemble, 1)).collect()
    }

    /// Checks that the probe client can still read and write large values, and that the peak memory
    /// has grown by at most `growth_mib_max`.
    #[track_caller]
    fn check(&mut self, growth_mib_max: u64) {
        self.probe_client.succeed(&Op::get_data("/large", false));
        self.probe_client.succeed(&Op::set_data("/small", &[1; 20_000], -1));
        let growth = self.ensemble.peak_memory_mib(1) - self.initial_mib;
        assert!(growth <= growth_mib_max, "the member has grown by {growth} MiB");
    }
}

fn large(byte: u8) -> Vec<u8> {
    vec![byte; 1_000_000]
}

/// Sends as many of the bytes as the socket accepts, and then stalls.
fn send_and_pause(client: Connection, bytes: &[u8]) -> TcpStream {
    let mut stream = client.into_stream();
    stream.set_write_timeout(Some(Duration::from_millis(5))).unwrap();
    let _blocked = stream.write_all(bytes);
    stream
}

/// Each writer completes one write per fsync, so its pings would wait for minutes.
#[test]
#[ignore = "a load test: run `make test-integration`"]
fn fast_writers_take_no_memory_and_keep_their_sessions() {
    let options = chart_members(1).with_config_line("globalOutstandingLimit=10");
    let mut fixture = Fixture::with(&options.with_sync_delay(Duration::from_millis(20)));
    let requests = encode_request(1, &Op::set_data("/small", b"x", -1)).repeat(100_000);
    let register = |number| {
        let mut writer = Connection::open(fixture.ensemble.address(1), 6_000).0;
        writer.succeed(&Op::create(&format!("/small/{number}"), b"", EPHEMERAL));
        writer.into_stream()
    };
    let writers: Vec<_> = (0..16).map(register).collect();

    let mut registered = || fixture.probe_client.call(&Op::get_children("/small", false)).children().len();
    let survivors = scope(|threads| {
        for mut writer in &writers {
            let requests = &requests;
            threads.spawn(move || (0..20).try_for_each(|_| writer.write_all(requests)));
            threads.spawn(move || std::io::copy(&mut writer, &mut std::io::sink()));
        }
        std::thread::sleep(Duration::from_secs(15));
        let survivors = registered();
        writers.iter().for_each(|writer| drop(writer.shutdown(Shutdown::Both)));
        survivors
    });

    assert_eq!(survivors, 16);
    drop(writers);
    wait::until("the sessions of the dead writers ended", || (registered() == 0).then_some(()));
    fixture.check(32);
}

#[test]
fn thousand_readers_of_one_large_value_all_get_it() {
    let mut fixture = Fixture::start();
    let mut readers = fixture.open_clients(harness::size(250, 1_000));
    for reader in &mut readers {
        reader.write(&encode_request(1, &Op::get_data("/large", false)).repeat(20)).unwrap();
    }

    // The readers read one after another, so most of them have been paused for a long time.
    let expected = large(0);
    for mut reader in readers {
        assert!(reader.expect_reply().data().0.unwrap() == expected);
    }

    fixture.check(GROWTH_MIB_MAX);
    fixture.ensemble.wait_for_metric(1, SLOW_CLIENTS_CLOSED, 0);
}

#[test]
fn paused_readers_of_replaced_values_make_room() {
    let mut fixture = Fixture::start();
    let reads = encode_request(1, &Op::get_data("/large", false)).repeat(20);

    let mut paused = Vec::new();
    for (version, reader) in (1..=200).zip(fixture.open_clients(200)) {
        fixture.probe_client.succeed(&Op::set_data("/large", &large(version), -1));
        paused.push(send_and_pause(reader, &reads));
    }

    fixture.check(GROWTH_MIB_MAX);
    fixture.ensemble.wait_for_metric_in(1, SLOW_CLIENTS_CLOSED, 1..);
}

#[test]
fn clients_that_stop_within_a_request_make_room() {
    let mut fixture = Fixture::start();
    let write = encode_request(1, &Op::set_data("/large", &large(1), -1));
    let pause = |writer| send_and_pause(writer, &write[..write.len() - 1]);
    let paused: Vec<_> = fixture.open_clients(300).into_iter().map(pause).collect();

    // This write queues behind all of them, so the member must close many of them at a time.
    fixture.probe_client.succeed(&Op::set_data("/large", &large(2), -1));
    fixture.check(GROWTH_MIB_MAX);
    fixture.ensemble.wait_for_line(1, &["Closing a slow client"]);

    drop(paused);
    wait::until("the budget was free again", || {
        (fixture.ensemble.metric(1, "corral_client_buffer_bytes") < 100_000).then_some(())
    });
}

#[test]
#[ignore = "needs its full size: run `make test-all`"]
fn many_large_writers_are_only_slowed() {
    let mut fixture = Fixture::with(&chart_members(1).with_config_line("corral.logMaxMiB=64"));
    let write = encode_request(1, &Op::set_data("/large", &large(1), -1));

    scope(|threads| {
        for mut writer in fixture.open_clients(400) {
            let write = &write;
            threads.spawn(move || {
                writer.write(write).unwrap();
                assert_eq!(writer.expect_reply().err, 0);
            });
        }
    });

    // The values also wait for the log and for the state.
    fixture.check(GROWTH_MIB_MAX + 100);
}

#[test]
#[ignore = "needs its full size: run `make test-all`"]
fn paused_watchers_share_one_budget_and_lose_no_event() {
    const CHANGES: usize = 40_000;
    let mut fixture = Fixture::start();
    let path = |number: usize| format!("/small/{}-{}", "x".repeat(500), number % 100);
    (0..100).for_each(|number| create(&mut fixture.probe_client, &path(number), b""));

    let add_watcher = |_| {
        let (mut watcher, session) = Connection::open(fixture.ensemble.address(1), i32::MAX);
        let zxid = watcher.call(&Watch::Recursive.set_request("/small")).zxid;
        (watcher, ConnectRequest::resume(&session, zxid))
    };
    let mut watchers: Vec<_> = (0..1_000).map(add_watcher).collect();
    let (mut healthy, _) = watchers.pop().unwrap();

    for _ in 0..CHANGES / 1_000 {
        write_all(&mut fixture.probe_client, (0..1_000).map(|number| Op::set_data(&path(number), b"", -1)));
        assert!((0..1_000).all(|number| healthy.expect_event().1 == path(number)));
    }

    // Events never exhaust the pool for replies, so nobody has to make room.
    assert!(fixture.ensemble.peak_memory_mib(1) <= fixture.initial_mib + GROWTH_MIB_MAX);
    fixture.ensemble.wait_for_metric(1, SLOW_CLIENTS_CLOSED, 0);

    // A watcher receives all events, whether it reads on or reconnects.
    let (mut resumed, _) = watchers.pop().unwrap();
    assert!((0..CHANGES).all(|number| resumed.expect_event().1 == path(number)));

    let mut returned = Connection::connect(fixture.ensemble.address(1), &watchers[0].1).0;
    let (events, _) = returned.call_with_events(&Op::ping());
    assert!(events.into_iter().map(|(_, path)| path).eq((0..CHANGES).map(path)));
}
