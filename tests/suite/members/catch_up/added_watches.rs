//! Tests that the reply to `addWatch` means that every member knows the watch.

use harness::tree::pipeline;
use harness::watches::Watch;
use harness::{Ensemble, EnsembleOptions, Op};

use super::{Client, start};

/// Rust's `zookeeper-client` does not list its persistent watches after a reconnect.
#[test]
fn persistent_watch_outlives_a_kill_right_after_its_reply() {
    let options = EnsembleOptions::corral(3);
    let mut ensemble = Ensemble::start(&options);
    let mut client = Client::watching(&ensemble, 30_000, &[]);

    // After this many watches, further updates wait for each other.
    for number in 0..100 {
        client.call(&Op::exists(&format!("/missing-{number}"), true));
        ensemble.wait_for_metric_in(1, "corral_watch_notes", i64::from(number.min(20))..);
    }
    client.call(&Watch::Recursive.set_request("/app"));
    ensemble.kill(1);

    ensemble.wait_for_leader();
    ensemble.open(2).create("/app");
    client.reconnect_to(&ensemble, 2);
    assert_eq!(client.ping(), ["/app"]);
}

#[test]
fn calls_in_flight_together_share_their_fsyncs() {
    let ensemble = start("");
    let mut client = ensemble.open(1);
    let calls: Vec<_> =
        (0..1_000).map(|number| Watch::Persistent.set_request(&format!("/{number}"))).collect();

    let before = ensemble.metric(1, "cnt_fsynctime");
    assert!(pipeline(&mut client, &calls).unwrap().iter().all(|reply| reply.err == 0));
    let fsyncs = ensemble.metric(1, "cnt_fsynctime") - before;
    assert!(fsyncs < 100, "{fsyncs} fsyncs");
}
