//! Tests that each client gets its fair share next to slow, paused and heavy clients.
//!
//! All connections of a member draw on *pools*: shared budgets, such as the memory for buffered
//! requests and replies. A connection that stays within its equal share of a pool does not wait.

use std::io::{Read, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::ScopedJoinHandle;
use std::time::{Duration, Instant};

use harness::codes::NO_NODE;
use harness::connection::encode_request;
use harness::op::flags::{EPHEMERAL, PERSISTENT};
use harness::tree::pipeline;
use harness::watches::Watch;
use harness::{Connection, Op, wait};

use super::{create, start};

const TIMEOUT_MS: i32 = 600_000;
const VALUE_BYTES: usize = 1_000_000;

/// A reply with a stat: its length, its header and the stat.
const STAT_REPLY_BYTES: usize = 4 + 16 + 68;

#[test]
fn slow_readers_of_large_values_delay_no_other_read_and_no_reconnect() {
    const READERS: usize = 20;
    let ensemble = start(1, "corral.memoryMaxMiB=204");
    let (mut client, session) = Connection::open(ensemble.address(1), TIMEOUT_MS);
    let value = vec![7; VALUE_BYTES];
    client.succeed_all((0..READERS).map(|number| Op::create(&format!("/{number}"), &value, PERSISTENT)));
    client.succeed_all([Op::create("/config", &value[..100_000], PERSISTENT)]);

    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _done = wait::StopOnDrop(&is_done);
        let readers: Vec<_> = (0..READERS).map(|_| ensemble.open(1).into_stream()).collect();
        for (number, mut reader) in readers.into_iter().enumerate() {
            rustix::net::sockopt::set_socket_recv_buffer_size(&reader, 64 << 10).unwrap();
            reader.write_all(&encode_request(1, &Op::get_data(&format!("/{number}"), false))).unwrap();
            reader.set_read_timeout(Some(wait::TIMEOUT)).unwrap();

            let is_done = &is_done;
            scope.spawn(move || {
                for _ in 0..VALUE_BYTES / 10_000 {
                    reader.read_exact(&mut [0; 10_000]).expect("a steady reader keeps its connection");
                    if !is_done.load(Ordering::Relaxed) {
                        std::thread::sleep(Duration::from_millis(100));
                    }
                }
            });
        }

        ensemble.wait_for_metric_in(1, "response_bytes", (READERS * VALUE_BYTES) as i64..);
        client.succeed_all([Op::get_data("/0", false)]);
        ensemble.wait_for_metric_in(1, "corral_client_buffer_bytes", ..1 << 20);

        // After these writes only the replies hold the old values, and seventeen of them exhaust
        // the pool.
        client.succeed_all((0..READERS).map(|number| Op::set_data(&format!("/{number}"), &value, -1)));
        client.succeed_all([Op::get_data("/config", false), Op::get_data("/0", false)]);
        let mut returned = ensemble.reattach(1, &session, 0);
        returned.succeed_all([Op::ping()]);
        ensemble.wait_for_metric_in(1, "corral_client_buffer_bytes", (READERS * VALUE_BYTES) as i64..);
    });
}

/// The pings of such a client are behind its large writes, so only a reply can keep it connected.
#[test]
fn client_that_is_held_back_gets_its_replies_while_slow_readers_fill_the_pool() {
    // Their replaced values fill the pool, but not twice: then the member would close some of them.
    const READERS: usize = 30;
    let ensemble = start(1, "corral.memoryMaxMiB=204");
    let value = vec![7; VALUE_BYTES];
    let batch = |number: usize| {
        let path = format!("/{number}");
        ensemble.open(1).succeed(&Op::create(&path, &value, PERSISTENT));
        [Op::get_data(&path, false), Op::set_data(&path, &value, -1), Op::set_data(&path, &value, -1)]
    };

    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _done = wait::StopOnDrop(&is_done);
        let exchange = |requests: [Op; 3], timeout_ms, pause| {
            let mut stream = Connection::open(ensemble.address(1), timeout_ms).0.into_stream();
            rustix::net::sockopt::set_socket_recv_buffer_size(&stream, 64 << 10).unwrap();
            stream.set_read_timeout(Some(wait::TIMEOUT)).unwrap();
            let mut sender = stream.try_clone().unwrap();
            scope.spawn(move || requests.iter().try_for_each(|op| sender.write_all(&encode_request(1, op))));

            let is_done = &is_done;
            scope.spawn(move || {
                let mut left = VALUE_BYTES + 3 * STAT_REPLY_BYTES + size_of::<i32>();
                while left > 0 {
                    let part = left.min(4_000);
                    stream.read_exact(&mut vec![0; part])?;
                    left -= part;
                    std::thread::sleep(if is_done.load(Ordering::Relaxed) { Duration::ZERO } else { pause });
                }
                std::io::Result::Ok(())
            })
        };

        // Each of them needs 50 s for its value, which its own write replaces meanwhile.
        let pause = Duration::from_millis(200);
        let slow = Vec::from_iter((0..READERS).map(|number| exchange(batch(number), 40_000, pause)));
        ensemble.wait_for_metric_in(1, "corral_client_buffer_bytes", 16 << 20..);

        let fast = exchange(batch(READERS), 15_000, Duration::ZERO);
        fast.join().unwrap().expect("the fast client keeps its connection");
        assert!(!slow.iter().any(ScopedJoinHandle::is_finished), "it has waited for a slow client");

        is_done.store(true, Ordering::Relaxed);
        slow.into_iter().for_each(|slow| slow.join().unwrap().expect("a steady reader keeps its connection"));
    });
}

#[test]
fn slow_uploads_delay_no_fast_one() {
    const WRITERS: usize = 50;
    let ensemble = start(1, "corral.memoryMaxMiB=204");
    let write = Op::set_data("/", &vec![7; VALUE_BYTES], -1);
    let frame = encode_request(1, &write);
    let mut writers: Vec<_> =
        (0..WRITERS).map(|_| Connection::open(ensemble.address(1), TIMEOUT_MS).0.into_stream()).collect();
    let mut client = ensemble.open(1);

    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _done = wait::StopOnDrop(&is_done);
        for writer in &mut writers {
            let frame = &frame;
            let is_done = &is_done;
            scope.spawn(move || {
                for part in frame.chunks(5_000) {
                    writer.write_all(part).expect("a steady writer keeps its connection");
                    if !is_done.load(Ordering::Relaxed) {
                        std::thread::sleep(Duration::from_millis(100));
                    }
                }
                writer.read_exact(&mut [0; 20]).expect("each write is answered");
            });
        }

        ensemble.wait_for_metric_in(1, "corral_client_buffer_bytes", 31 << 20..);
        assert_eq!(client.call(&write).stat().version, 1, "the fast write waited for a slow one");
        client.succeed_all([Op::multi(&vec![Op::set_data("/", b"", -1); 4_000])]);
    });
}

#[test]
fn clients_with_one_thread_read_and_write_many_large_values() {
    const VALUES: usize = 20;
    let ensemble = start(1, "corral.memoryMaxMiB=204");
    let write = Op::set_data("/", &vec![7; VALUE_BYTES], -1);
    ensemble.open(1).succeed_all([Op::create("/source", &vec![7; VALUE_BYTES], PERSISTENT)]);
    let requests = [vec![Op::get_data("/source", false); VALUES], vec![write; VALUES]].concat();

    std::thread::scope(|scope| {
        for _ in 0..8 {
            let mut client = ensemble.open(1);
            let requests = &requests;
            scope.spawn(move || {
                assert!(requests.iter().all(|request| client.send(request).is_ok()));
                assert!((0..2 * VALUES).all(|_| client.expect_reply().err == 0));
            });
        }
    });

    wait::until("the memory was free again", || {
        (ensemble.metric(1, "corral_client_buffer_bytes") < 100_000).then_some(())
    });
}

#[test]
fn cache_that_pauses_in_its_catch_up_leaves_others_their_pipelines() {
    const WRITES: usize = 200;
    let ensemble = start(1, "globalOutstandingLimit=500\ncorral.syncDelayMs=10");
    let mut writer = ensemble.open(1);
    let path = format!("/{}", "x".repeat(1_000));
    writer.succeed_all([Op::create(&path, b"", PERSISTENT), Op::set_data("/", &[7; 1_000], -1)]);

    let (mut cache, session) = Connection::open(ensemble.address(1), TIMEOUT_MS);
    cache.succeed_all([Watch::Recursive.set_request(&path)]);
    let seen = cache.call(&create("/other")).zxid;
    cache.disconnect();
    writer.succeed_all(vec![Op::multi(&vec![Op::set_data(&path, b"", -1); 500]); 8]);

    let mut cache = ensemble.reattach(1, &session, seen);
    cache.write(&encode_request(1, &Op::get_data("/", false)).repeat(1_000)).unwrap();
    wait::until("the cache's reads waited", || {
        (ensemble.metric(1, "outstanding_requests") > 500).then_some(())
    });

    let before = ensemble.metric(1, "cnt_fsynctime");
    pipeline(&mut writer, &vec![Op::set_data("/other", b"", -1); WRITES]).unwrap();
    let fsyncs = ensemble.metric(1, "cnt_fsynctime") - before;
    assert!(fsyncs < WRITES as i64 / 2, "{WRITES} writes took {fsyncs} fsyncs");
}

#[test]
fn endless_list_of_the_same_watches_takes_no_endless_memory() {
    let ensemble = start(1, "corral.memoryMaxMiB=4");
    let (_, session) = Connection::open(ensemble.address(1), TIMEOUT_MS);
    let mut client = ensemble.reattach(1, &session, 0);
    let list = Op::set_watches(0, [&[], &[&format!("/{:060000}", 0)], &[]]);
    client.succeed_all(vec![list; 400]);

    // The member has not kept the list, so it cannot tell which events a login would reveal.
    client.succeed(&Op::auth("digest", b"late:secret"));
    client.expect_disconnect();
}

/// The member does not read the holder's socket, and so cannot see that the holder is gone.
#[test]
fn lock_of_a_dead_client_ends_beside_slow_uploads() {
    let ensemble = start(1, "corral.memoryMaxMiB=204\nmaxClientCnxns=0");
    let mut observer = ensemble.open(1);
    let write = encode_request(1, &Op::set_data("/", &vec![7; 900_000], -1));
    let mut uploads: Vec<_> =
        (0..120).map(|_| (Connection::open(ensemble.address(1), TIMEOUT_MS).0.into_stream(), 0)).collect();
    uploads.iter().for_each(|(stream, _)| stream.set_nonblocking(true).unwrap());

    // Each upload sends half of its write at once, and then enough not to count as stalled.
    let start = Instant::now();
    let mut upload = || {
        let due = 450_000 + start.elapsed().as_millis() as usize * 20;
        for (stream, sent) in &mut uploads {
            *sent += stream.write(&write[*sent..due.min(write.len() - 1)]).unwrap_or(0);
        }
    };
    wait::until("the uploads had filled the pools", || {
        upload();
        (ensemble.metric(1, "corral_client_buffer_bytes") > 48 << 20).then_some(())
    });

    let (mut holder, _) = Connection::open(ensemble.address(1), 4_000);
    holder.succeed_all([Op::create("/lock", b"", EPHEMERAL)]);
    holder.write(&write[..100_000]).unwrap();
    drop(holder);

    wait::until("the lock had ended", || {
        upload();
        (observer.call(&Op::exists("/lock", false)).err == NO_NODE).then_some(())
    });
    ensemble.wait_for_line(1, &["has waited for buffer memory"]);
}
