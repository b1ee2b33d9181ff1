//! Tests that large writes queue behind each other, which slows their clients but fails no request.
use std::io::Write;
use std::net::Shutdown;

use harness::connection::encode_request;
use harness::tree::pipeline;
use harness::{Op, wait};

use super::{create, start};

#[test]
fn large_write_gets_its_turn_beside_a_client_that_has_written_alone() {
    const WRITES: usize = 50_000;
    let ensemble = start(1, "globalOutstandingLimit=100\ncorral.syncDelayMs=20");
    let mut newcomer = ensemble.open(1);
    let bulk = ensemble.open(1).into_stream();
    let writes = encode_request(1, &Op::set_data("/", b"", -1)).repeat(WRITES);

    let version = std::thread::scope(|scope| {
        scope.spawn(|| (&bulk).write_all(&writes));
        scope.spawn(|| std::io::copy(&mut &bulk, &mut std::io::sink()));
        wait::until("the load ran", || {
            (newcomer.call(&Op::exists("/", false)).stat().version > 2_000).then_some(())
        });

        let reply = newcomer.call(&Op::set_data("/", &vec![7; 500_000], -1));
        bulk.shutdown(Shutdown::Both).unwrap();
        reply.stat().version
    });
    assert!((version as usize) < WRITES - 1_000, "the large write waited for {version} writes");
}

#[test]
#[ignore = "a load test: run `make test-integration`"]
fn small_write_overtakes_large_ones_which_all_succeed_in_their_order() {
    const WRITERS: usize = 100;
    let ensemble = start(1, "maxClientCnxns=0");
    let mut probe_client = ensemble.open(1);
    let mut writers = Vec::from_iter((0..WRITERS).map(|_| ensemble.open(1)));
    probe_client.succeed_all([create("/a")]);

    let multi = Op::multi(&vec![Op::set_data("/a", b"", -1); 5_000]);
    writers.iter_mut().for_each(|writer| drop(writer.send(&multi)));
    let own = probe_client.call(&Op::set_data("/", b"", -1)).zxid;

    let replies = Vec::from_iter(writers.iter_mut().map(harness::Connection::expect_reply));
    assert!(replies.iter().all(|reply| reply.err == 0));
    assert!(replies.iter().filter(|reply| reply.zxid > own).count() > WRITERS / 5);

    // Writes of mixed sizes keep their order within a session, or their version checks would fail.
    std::thread::scope(|scope| {
        for (number, writer) in writers.iter_mut().take(8).enumerate() {
            let path = format!("/{number}");
            let writes =
                (0..12).map(|version| Op::set_data(&path, &vec![7; version as usize % 3 * 400_000], version));
            let requests =
                Vec::from_iter([create(&path)].into_iter().chain(writes).chain([Op::close_session()]));
            scope.spawn(move || {
                assert!(pipeline(writer, &requests).unwrap().iter().all(|reply| reply.err == 0));
            });
        }
    });
}
