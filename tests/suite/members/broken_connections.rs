//! Tests that closed connections tell a killed leader from one that lives.

use std::time::Duration;

use harness::{Connection, Ensemble, EnsembleOptions, Op, wait};

/// A leader gets a second to connect again, in which a regular heartbeat is unlikely.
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
        // Nothing may happen in this time, and a request would show the followers a living leader.
        std::thread::sleep(Duration::from_millis(1_600));
        clients.iter_mut().for_each(sync_and_write);
        assert_eq!(ensemble.wait_for_leader(), leader);
    }

    // The simulation checks how much sooner the followers stand when they have seen the close.
    ensemble.kill(leader);
    clients.iter_mut().for_each(sync_and_write);
    let successor = ensemble.wait_for_leader();
    wait::until("the successor logs the cause", || {
        ensemble.log(successor).contains("closed its connection").then_some(())
    });
}
