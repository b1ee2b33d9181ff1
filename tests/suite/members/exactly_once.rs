//! Tests that requests in flight during a leader change are applied once and in order.
//!
//! Their clients must not have to reconnect. Each client is a [`Pipeline`] that keeps many requests
//! in flight. Its writes raise the version of its own znode, the *counter*, and each names the
//! version that it expects. So a lost, repeated or reordered write fails. A [`Fault`] begins after
//! a quarter of the requests, and ends when the clients of the other members have done three
//! quarters.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use harness::connection::{ConnectRequest, Reply};
use harness::op::flags::{EPHEMERAL, PERSISTENT, SEQUENTIAL};
use harness::tree::TreeSnapshot;
use harness::{Connection, Ensemble, EnsembleOptions, Op, wait};

/// Number of clients on each member.
const CLIENTS: usize = 2;

/// Number of requests of each client.
const REQUESTS: usize = 2_400;

/// Number of requests that a client has in flight.
const IN_FLIGHT: usize = 100;

/// Longer than any fault of these tests, also on a slow disk. A member without a leader disconnects
/// its clients after a third of their session timeout.
const TIMEOUT_MS: i32 = 240_000;
/// Configuration that permits this timeout.
const TIMEOUT_MAX: &str = "maxSessionTimeout=240000";

#[test]
fn requests_are_applied_once_and_in_order_when_the_leader_crashes() {
    check_requests_are_applied_once(&Fault {
        begin: |ensemble, leader| ensemble.kill(leader),
        end: |ensemble, leader| ensemble.start_member(leader),
        hits_leader: true,
        keeps_clients: false,
    });
}

#[test]
fn requests_are_applied_once_and_in_order_when_the_leader_stops() {
    check_requests_are_applied_once(&Fault {
        begin: |ensemble, leader| assert_eq!(ensemble.stop(leader).code(), Some(0)),
        end: |ensemble, leader| ensemble.start_member(leader),
        hits_leader: true,
        keeps_clients: false,
    });
}

#[test]
fn requests_are_applied_once_and_in_order_when_the_leader_freezes() {
    check_requests_are_applied_once(&Fault {
        begin: |ensemble, leader| ensemble.pause(leader),
        end: |ensemble, leader| ensemble.resume(leader),
        hits_leader: true,
        keeps_clients: true,
    });
}

#[test]
fn requests_are_applied_once_and_in_order_when_the_leader_is_partitioned() {
    check_requests_are_applied_once(&Fault {
        begin: |ensemble, leader| ensemble.isolate(leader),
        end: |ensemble, leader| ensemble.reconnect(leader),
        hits_leader: true,
        keeps_clients: true,
    });
}

#[test]
fn requests_are_applied_once_and_in_order_when_a_follower_loses_its_leader() {
    check_requests_are_applied_once(&Fault {
        begin: |ensemble, follower| ensemble.disconnect(follower),
        end: |ensemble, follower| ensemble.reconnect(follower),
        hits_leader: false,
        keeps_clients: true,
    });
}

/// A fault of one member.
struct Fault {
    begin: fn(&mut Ensemble, usize),
    end: fn(&mut Ensemble, usize),
    /// Whether the fault hits the leader. If it hits a follower, that follower must resend its
    /// proposals to the same leader, which may have received them already.
    hits_leader: bool,
    /// Whether the clients of this member stay connected. Their requests in flight must wait for
    /// the end of the fault. Requests that the old leader had begun to process must not take
    /// effect.
    keeps_clients: bool,
}

#[track_caller]
fn check_requests_are_applied_once(fault: &Fault) {
    // ZooKeeper disconnects, so the client cannot know the outcome.
    let mut ensemble =
        Ensemble::start(&EnsembleOptions::corral(3).with_relays().with_config_line(TIMEOUT_MAX));
    let faulty = if fault.hits_leader { ensemble.wait_for_leader() } else { ensemble.follower() };
    let mut members = ensemble.others(faulty);
    let survivors: Vec<SocketAddr> = members.iter().map(|id| ensemble.address(*id)).collect();
    if fault.keeps_clients {
        members.push(faulty);
    }

    let (mut first, _) = Connection::open(survivors[0], TIMEOUT_MS);
    first.create("/requests");

    let clients = members.len() * CLIENTS;
    let pipelines: Vec<Pipeline> = (0..clients)
        .map(|number| Pipeline::start(ensemble.address(members[number / CLIENTS]), number))
        .collect();
    for pipeline in &pipelines {
        pipeline.wait_for_replies(REQUESTS / 4);
    }

    (fault.begin)(&mut ensemble, faulty);
    // The clients of the faulty member are last in the list and must wait.
    for pipeline in &pipelines[..2 * CLIENTS] {
        pipeline.wait_for_replies(REQUESTS * 3 / 4);
    }

    (fault.end)(&mut ensemble, faulty);
    let mut longest_wait = Duration::ZERO;
    let mut created = Vec::new();
    for (number, pipeline) in pipelines.into_iter().enumerate() {
        let (paths, wait) = pipeline.finish();
        created.extend(paths);
        if number < 2 * CLIENTS {
            longest_wait = longest_wait.max(wait);
        }
    }
    created.sort();

    eprintln!(
        "{} requests applied once; clients of the survivors waited for {longest_wait:?} at most",
        clients * REQUESTS
    );

    // Exactly the acknowledged znodes must exist.
    for survivor in survivors {
        let tree = TreeSnapshot::read(survivor, "/requests").unwrap();
        let mut existing: Vec<_> = tree.0.keys().filter(|path| path.contains("/n-")).cloned().collect();
        existing.sort();
        assert_eq!(existing, created);
        for number in 0..clients {
            let version = tree.0[&counter_path(number)].stat.version;
            assert_eq!(
                usize::try_from(version).unwrap(),
                counter_changes(REQUESTS),
                "counter of client {number}"
            );
        }
    }
}

fn counter_path(number: usize) -> String {
    format!("/requests/c{number}")
}

/// Returns a client's request: of every five, three change its counter, one creates a znode and one
/// reads.
fn request_at(number: usize, request: usize) -> Op {
    let text = request.to_string();
    match request % 5 {
        0 | 1 | 3 => {
            // If a write were lost or repeated, this version check and all later ones would fail.
            let version = i32::try_from(counter_changes(request)).unwrap();
            Op::set_data(&counter_path(number), text.as_bytes(), version)
        }
        2 => Op::create(&format!("/requests/n-{number}-"), text.as_bytes(), SEQUENTIAL),
        _ => Op::get_data(&counter_path(number), false),
    }
}

/// Returns how many of a client's first `requests` requests change its counter.
fn counter_changes(requests: usize) -> usize {
    requests / 5 * 3 + [0, 1, 2, 2, 3][requests % 5]
}

/// A client with many requests in flight.
struct Pipeline {
    replies: Arc<AtomicUsize>,
    /// Returns the paths that the client has created, and its longest wait for a reply.
    thread: JoinHandle<(Vec<String>, Duration)>,
}

impl Pipeline {
    fn start(member: SocketAddr, number: usize) -> Self {
        let replies = Arc::new(AtomicUsize::new(0));
        let reply_counter = Arc::clone(&replies);
        let (mut connection, _) = Connection::open(member, TIMEOUT_MS);
        connection.create(&counter_path(number));

        let thread = std::thread::spawn(move || {
            let mut created = Vec::new();
            let mut in_flight = VecDeque::new();
            let mut sent = 0;
            let mut zxid = 0;
            let mut longest_wait = Duration::ZERO;
            for request in 0..REQUESTS {
                while sent < REQUESTS.min(request + IN_FLIGHT) {
                    in_flight.push_back(connection.send(&request_at(number, sent)).unwrap());
                    sent += 1;
                }

                let wait_start = Instant::now();
                let reply = connection.expect_reply();
                longest_wait = longest_wait.max(wait_start.elapsed());
                assert_eq!(Some(reply.xid), in_flight.pop_front(), "a reply is out of order");
                assert!(reply.zxid >= zxid, "the zxid went back from {zxid:#x}: {reply:?}");
                zxid = reply.zxid;
                check_reply(request, &reply, &mut created);
                reply_counter.fetch_add(1, Ordering::SeqCst);
            }
            (created, longest_wait)
        });

        Self { replies, thread }
    }

    /// Waits until this many requests are answered or the client has failed. `finish` reports the
    /// failure.
    #[track_caller]
    fn wait_for_replies(&self, requests: usize) {
        wait::until("more requests were answered", || {
            (self.replies.load(Ordering::SeqCst) >= requests || self.thread.is_finished()).then_some(())
        });
    }

    fn finish(self) -> (Vec<String>, Duration) {
        self.thread.join().unwrap()
    }
}

fn check_reply(request: usize, reply: &Reply, created: &mut Vec<String>) {
    let version = i32::try_from(counter_changes(request)).unwrap();
    match request % 5 {
        0 | 1 | 3 => {
            assert_eq!(reply.err, 0, "request {request} at counter version {version}");
            assert_eq!(reply.stat().version, version + 1);
        }
        2 => created.push(reply.path()),
        // A read shows all writes before it and none after it, as no other client writes to the
        // counter.
        _ => assert_eq!(reply.data().1.version, version, "request {request}"),
    }
}

#[test]
fn abandoned_reconnect_does_not_take_the_session_from_its_connection() {
    let mut ensemble = Ensemble::start(&EnsembleOptions::corral(3));
    let leader = ensemble.wait_for_leader();
    let others = ensemble.others(leader);
    let frozen = others[0];
    let remaining = others[1];
    let (mut client, response) = Connection::open(ensemble.address(frozen), TIMEOUT_MS);
    // The writes of this client follow the connect request on the same stream to the leader.
    let (mut witness, _) = Connection::open(ensemble.address(remaining), TIMEOUT_MS);
    witness.create("/requests");

    // For a moment the remaining member still considers the dead leader alive. Requests sent there
    // get no answer.
    ensemble.pause(frozen);
    ensemble.kill(leader);

    let mut abandoned = Connection::dial(ensemble.address(remaining)).unwrap();
    let answer =
        abandoned.handshake_within(&ConnectRequest::resume(&response, 0), Duration::from_millis(200));
    assert!(answer.is_err(), "a member without a leader opened a session: {answer:?}");
    abandoned.disconnect();

    let written = witness.send(&Op::set_data("/requests", b"", 0)).unwrap();
    ensemble.resume(frozen);
    assert_eq!(witness.expect_reply().xid, written);
    client.succeed(&Op::sync("/requests"));
    assert_eq!(client.call(&Op::get_data("/requests", false)).data().1.version, 1);
}

#[test]
fn reads_continue_and_writes_wait_without_a_leader() {
    // ZooKeeper disconnects.
    let mut ensemble = Ensemble::start(&EnsembleOptions::corral(3));
    let leader = ensemble.wait_for_leader();
    let others = ensemble.others(leader);
    let remaining = others[0];
    let frozen = others[1];

    // A member without a leader disconnects its clients after a third of their timeout. An election
    // on a busy machine may take seconds.
    const LONG_TIMEOUT_MS: i32 = 40_000;
    let (mut reader, _) = Connection::open(ensemble.address(remaining), LONG_TIMEOUT_MS);
    let (mut writer, _) = Connection::open(ensemble.address(remaining), LONG_TIMEOUT_MS);
    writer.create("/requests");

    ensemble.pause(frozen);
    ensemble.kill(leader);
    wait::until("the remaining member reported that it does not serve", || {
        let answer = ensemble.four_letter(remaining, "srvr").unwrap_or_default();
        answer.contains("not currently serving").then_some(())
    });

    // These writes cannot be applied yet, and none may be lost.
    let xids: Vec<i32> =
        (0..100).map(|version| writer.send(&Op::set_data("/requests", b"", version)).unwrap()).collect();
    for _ in 0..100 {
        let (_, stat) = reader.call(&Op::get_data("/requests", false)).data();
        assert_eq!(stat.version, 0);
    }

    ensemble.resume(frozen);
    for (version, xid) in (1..).zip(xids) {
        let reply = writer.expect_reply();
        assert_eq!((reply.xid, reply.stat().version), (xid, version));
    }
}

#[test]
fn member_without_a_leader_disconnects_clients_before_their_timeout() {
    const SHORT_MS: i32 = 9_000;
    // ZooKeeper disconnects at once.
    let mut ensemble = Ensemble::start(&EnsembleOptions::corral(3));
    let leader = ensemble.wait_for_leader();
    let others = ensemble.others(leader);
    let remaining = ensemble.address(others[0]);

    // The shortest session timeout among the connected clients decides. Closed sessions do not
    // count.
    let (mut long_timeout, _) = Connection::open(remaining, 2 * SHORT_MS);
    let (mut closed, _) = Connection::open(remaining, 4_000);
    closed.succeed(&Op::close_session());
    let (mut short_timeout, _) = Connection::open(remaining, SHORT_MS);

    let start = Instant::now();
    ensemble.kill(others[1]);
    ensemble.kill(leader);
    short_timeout.expect_disconnect();
    let waited = start.elapsed();
    long_timeout.expect_disconnect();

    eprintln!("disconnected after {waited:?}, with a timeout of {SHORT_MS} ms");
    let third = Duration::from_millis(u64::try_from(SHORT_MS / 3).unwrap());
    assert!(waited >= third, "disconnected after {waited:?}, before an election could end");
}

#[test]
fn session_is_closed_when_its_client_does_not_wait_for_the_reply() {
    let ensemble = Ensemble::start(&EnsembleOptions::members(1).with_config_line(TIMEOUT_MAX));
    let (mut other, _) = Connection::open(ensemble.address(1), TIMEOUT_MS);
    other.succeed(&Op::create("/large", &[b'x'; 200_000], PERSISTENT));

    for number in 0..30 {
        let path = format!("/gone-{number}");
        let (mut client, _) = Connection::open(ensemble.address(1), TIMEOUT_MS);
        client.succeed(&Op::create(&path, b"", EPHEMERAL));

        // One write, so that everything is sent before the socket is closed while replies are still
        // in flight.
        let ops = [vec![Op::get_data("/large", false); 20], vec![Op::close_session()]].concat();
        client.send_at_once(ops);
        drop(client);

        let is_gone = || (other.call(&Op::exists(&path, false)).err != 0).then_some(());
        wait::within(Duration::from_secs(20), is_gone).expect("the ephemeral was not deleted");
    }
}

#[test]
fn session_is_closed_when_its_client_disconnects_while_a_read_waits_for_a_write() {
    let options = EnsembleOptions::members(1).with_config_line(TIMEOUT_MAX);
    let ensemble = Ensemble::start(&options.with_config_line("corral.syncDelayMs=200"));
    let (mut other, _) = Connection::open(ensemble.address(1), TIMEOUT_MS);
    let (mut client, _) = Connection::open(ensemble.address(1), TIMEOUT_MS);
    client.succeed(&Op::create("/gone", b"", EPHEMERAL));

    let ops = [Op::set_data("/gone", b"", -1), Op::get_data("/gone", false), Op::close_session()];
    client.send_at_once(ops);
    // No reply is unread, so the member sees the end of the stream and no error.
    drop(client);

    let is_gone = || (other.call(&Op::exists("/gone", false)).err != 0).then_some(());
    wait::within(Duration::from_secs(20), is_gone).expect("the ephemeral was not deleted");
}
