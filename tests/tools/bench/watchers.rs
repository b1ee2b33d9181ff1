//! Measures 10,000 persistent watchers through a burst of changes, with Corral and ZooKeeper.
//!
//! `watchers [NAME]…` prints a row for each server, each place of the watchers and each kind of
//! burst. Names select among them. One client of the leader makes the changes. The exit code is 1
//! if Corral disconnects a watcher, or if one does not receive all its events.
#![allow(clippy::print_stdout, reason = "a program that prints what it measured")]

use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use harness::op::flags::{EPHEMERAL, PERSISTENT};
use harness::persistent_watchers::{PersistentWatchers, WatchersReport};
use harness::{Connection, Ensemble, EnsembleOptions, Op, Packet, ServerKind};

const WATCHERS: usize = 10_000;
const WATCHER_TIMEOUT: Duration = Duration::from_secs(10);
const WRITER_TIMEOUT_MS: i32 = 600_000;

const CREATES: usize = 120_000;
const EPHEMERALS: usize = 100_000;
const WRITES_IN_FLIGHT: usize = 200;

/// The time for which Corral may deliver events.
const DELIVERY_TIME_MAX: Duration = Duration::from_secs(600);

/// ZooKeeper would need hours for all events, so its rates are measured over this time.
const ZOOKEEPER_TIME: Duration = Duration::from_secs(30);

const SERVERS: [(&str, ServerKind); 2] =
    [("corral", ServerKind::Corral), ("zookeeper", ServerKind::Apache39)];
const PLACES: [(&str, Place); 3] =
    [("leader", Place::Leader), ("follower", Place::Follower), ("observers", Place::Observers)];
const BURSTS: [(&str, Burst); 2] = [("creates", Burst::Creates), ("session-end", Burst::SessionEnd)];

/// The members to which the watchers connect.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    Leader,
    Follower,
    Observers,
}

/// The changes that the watchers receive.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Burst {
    Creates,
    /// One transaction deletes all ephemeral znodes of a session.
    SessionEnd,
}

struct Outcome {
    watchers: WatchersReport,
    events_per_second: f64,
    /// Creates per second, with the watchers and without them.
    write_rates: Option<(f64, f64)>,
}

fn main() -> ExitCode {
    let names = Vec::from_iter(std::env::args().skip(1));
    let known =
        [&SERVERS.map(|choice| choice.0)[..], &PLACES.map(|choice| choice.0), &BURSTS.map(|choice| choice.0)]
            .concat();
    assert!(names.iter().all(|name| known.contains(&name.as_str())), "choose from {known:?}");

    println!(
        "| watchers on | burst | server | disconnected | have all events | events a second \
         | creates a second | without watchers | longest ping gap |\n\
         |---|---|---|---:|---:|---:|---:|---:|---:|"
    );
    let mut has_failed = false;
    for (place_name, place) in selected(&PLACES, &names) {
        for (burst_name, burst) in selected(&BURSTS, &names) {
            for (server_name, server) in selected(&SERVERS, &names) {
                let outcome = measure(server, place, burst);
                println!("| {place_name} | {burst_name} | {server_name} | {} |", outcome.cells());

                let WatchersReport { complete, disconnected, .. } = outcome.watchers;
                has_failed |= server == ServerKind::Corral && (disconnected > 0 || complete < WATCHERS);
            }
        }
    }
    u8::from(has_failed).into()
}

/// The choices with one of these names, or all choices if none is named.
fn selected<T: Copy>(choices: &[(&'static str, T)], names: &[String]) -> Vec<(&'static str, T)> {
    let named =
        Vec::from_iter(choices.iter().copied().filter(|(name, _)| names.iter().any(|given| given == name)));
    if named.is_empty() { choices.to_vec() } else { named }
}

fn measure(server: ServerKind, place: Place, burst: Burst) -> Outcome {
    let (ensemble, members) = start(server, place);
    let time_max = if server == ServerKind::Corral { DELIVERY_TIME_MAX } else { ZOOKEEPER_TIME };
    let (mut writer, _) = Connection::open(ensemble.address(ensemble.wait_for_leader()), WRITER_TIMEOUT_MS);
    create_all(&mut writer, &["/watched".to_owned(), "/other".to_owned()], PERSISTENT, time_max);

    let paths = numbered("/watched", if burst == Burst::Creates { CREATES } else { EPHEMERALS });
    let undisturbed_rate = match burst {
        Burst::Creates => create_all(&mut writer, &numbered("/other", CREATES), PERSISTENT, time_max),
        Burst::SessionEnd => create_all(&mut writer, &paths, EPHEMERAL, DELIVERY_TIME_MAX),
    };
    let watchers = PersistentWatchers::start(WATCHERS, &members, "/watched", WATCHER_TIMEOUT);

    let began = Instant::now();
    let write_rates = match burst {
        Burst::Creates => Some((create_all(&mut writer, &paths, PERSISTENT, time_max), undisturbed_rate)),
        Burst::SessionEnd => {
            writer.send(&Op::close_session()).expect("the writer is connected");
            None
        }
    };

    loop {
        let report = watchers.report(&paths);
        if report.complete + report.disconnected >= WATCHERS || began.elapsed() >= time_max {
            let events_per_second = report.events as f64 / began.elapsed().as_secs_f64();
            return Outcome { watchers: report, events_per_second, write_rates };
        }
        std::thread::sleep(Duration::from_millis(250));
    }
}

/// Returns the ensemble, and the members for the watchers.
fn start(server: ServerKind, place: Place) -> (Ensemble, Vec<SocketAddr>) {
    harness::idle_sessions::take_all_file_descriptors();
    let observers = if place == Place::Observers { 2 } else { 0 };
    let options =
        EnsembleOptions { server, observers, tick_ms: 2_000, ..EnsembleOptions::members(3 + observers) };
    let lines = format!("maxClientCnxns=0\ninitLimit=10\nsyncLimit=5\nmaxSessionTimeout={WRITER_TIMEOUT_MS}");
    let ensemble = Ensemble::start(&options.on_disk().with_config_line(&lines).with_jvm_flag("-Xmx4g"));

    let ids = match place {
        Place::Leader => vec![ensemble.wait_for_leader()],
        Place::Follower => vec![ensemble.follower()],
        Place::Observers => vec![4, 5],
    };
    let members = ids.into_iter().map(|id| ensemble.address(id)).collect();
    (ensemble, members)
}

fn numbered(parent: &str, count: usize) -> Vec<String> {
    (0..count).map(|number| format!("{parent}/{number:08}")).collect()
}

/// Creates these znodes, as many as the time allows. Returns the creates per second.
fn create_all(writer: &mut Connection, paths: &[String], flags: i32, time_max: Duration) -> f64 {
    let began = Instant::now();
    let mut unsent = paths.iter();
    let mut send_next = |writer: &mut Connection| {
        unsent.next().is_none_or(|path| writer.send(&Op::create(path, b"", flags)).is_ok())
    };
    assert!((0..WRITES_IN_FLIGHT).all(|_| send_next(writer)), "the writer is connected");

    let mut created = 0;
    while created < paths.len()
        && let Some(time_left) = time_max.checked_sub(began.elapsed())
        && let Ok(Packet::Reply(reply)) = writer.receive_within(time_left)
        && send_next(writer)
    {
        assert_eq!(reply.err, 0);
        created += 1;
    }
    created as f64 / began.elapsed().as_secs_f64()
}

impl Outcome {
    fn cells(&self) -> String {
        let WatchersReport { complete, disconnected, longest_ping_gap, .. } = self.watchers;
        let rates =
            self.write_rates.map_or("|".to_owned(), |(with, without)| format!("{with:.0} | {without:.0}"));
        let events = self.events_per_second;
        let gap = longest_ping_gap.as_secs_f64();
        format!("{disconnected} | {complete} | {events:.0} | {rates} | {gap:.1} s")
    }
}
