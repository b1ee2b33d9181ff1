//! Tests that followers tell a killed leader from a live one when its connections close.

use std::time::Duration;

use harness::{Connection, Ensemble, EnsembleOptions, Op, wait};

/// A leader has one second to reconnect. These timeouts make a regular heartbeat unlikely in that
/// second.
fn options() -> EnsembleOptions {
    EnsembleOptions::members(3)
        .with_config_line("corral.heartbeatMs=4000")
        .with_config_line("corral.electionTimeoutMinMs=6000")
        .with_config_line("corral.electionTimeoutMaxMs=6001")
}

/// The `sync` makes the leader send heartbeats, after which it opens its streams.
fn sync_and_write(client: &mut Connection) {
    for request in [Op::sync("/"), Op::set_data("/", b"", -1)] {
        assert_eq!(client.call(&request).err, 0);
    }
}

#[test]
fn leader_survives_resets_and_its_kill_is_noticed() {
    let mut ensemble = Ensemble::start(&options().with_relays());
    let leader = ensemble.wait_for_leader();
    let mut clients = Vec::from_iter(ensemble.others(leader).into_iter().map(|id| ensemble.open(id)));

    for _ in 0..harness::size(3, 20) {
        ensemble.reset_connections(leader);
        // Stay idle, because a request would show the followers that the leader is alive.
        std::thread::sleep(Duration::from_millis(1_600));
        clients.iter_mut().for_each(sync_and_write);
        assert_eq!(ensemble.wait_for_leader(), leader);
    }

    // The simulation checks how much sooner the followers start an election after the close.
    ensemble.kill(leader);
    clients.iter_mut().for_each(sync_and_write);
    let successor = ensemble.wait_for_leader();
    wait::until("the successor logs the cause", || {
        ensemble.log(successor).contains("closed its connection").then_some(())
    });
}
