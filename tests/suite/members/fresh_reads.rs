//! Tests which reads wait for a write that another member has answered.
//!
//! The relays hold the members' messages back, so no test depends on a race.
//! `consensus/src/simulation/scenarios/fresh_reads.rs` has each pair of writer and reader.

use harness::codes::NO_NODE;
use harness::{Connection, Ensemble, EnsembleOptions, Op, ServerKind, wait};

/// Long enough that no client is disconnected during a test.
const TIMEOUT_MS: i32 = 60_000;

/// Starts three members that do not notice a short partition. `None` for ZooKeeper.
fn start(has_linearizable_reads: bool) -> Option<Ensemble> {
    let options = EnsembleOptions::members(3)
        .with_relays()
        .with_slow_elections()
        .with_config_line(&format!("corral.linearizableReads={has_linearizable_reads}"));
    let ensemble = (!ServerKind::under_test().is_apache()).then(|| Ensemble::start(&options))?;
    ensemble.wait_until_recovered();
    Some(ensemble)
}

fn open(ensemble: &Ensemble, id: usize) -> Connection {
    Connection::open(ensemble.address(id), TIMEOUT_MS).0
}

/// Sends a request, and waits until the member has it in its queue.
fn send_and_see_it_wait(ensemble: &Ensemble, id: usize, client: &mut Connection, op: &Op) {
    client.send(op).unwrap();
    wait::until("the read waited", || (ensemble.metric(id, "outstanding_requests") == 1).then_some(()));
}

#[test]
fn leader_shows_a_write_that_a_follower_has_answered_first() {
    let Some(ensemble) = start(false) else { return };
    let leader = ensemble.wait_for_leader();
    let [mut reader, mut other] = [leader; 2].map(|id| open(&ensemble, id));
    let mut writer = open(&ensemble, ensemble.follower());
    // With its reply, the follower asks for announcements.
    reader.create("/first");

    ensemble.hold_replies(leader);
    writer.create("/written");
    send_and_see_it_wait(&ensemble, leader, &mut reader, &Op::exists("/written", false));
    assert_eq!(other.call(&Op::exists("/other", false)).err, NO_NODE);

    ensemble.heal_network();
    assert_eq!(reader.expect_reply().err, 0);
}

#[test]
fn follower_that_is_cut_off_answers_a_read_only_without_the_key() {
    for has_key in [false, true] {
        let Some(ensemble) = start(has_key) else { return };
        let follower = ensemble.follower();
        let mut writer = open(&ensemble, ensemble.wait_for_leader());
        let [mut reader, mut other] = [follower; 2].map(|id| open(&ensemble, id));
        let read = Op::exists("/written", false);

        ensemble.isolate(follower);
        writer.create("/written");
        if !has_key {
            assert_eq!(reader.call(&read).err, NO_NODE);
            continue;
        }

        send_and_see_it_wait(&ensemble, follower, &mut reader, &read);
        other.succeed(&Op::ping());
        ensemble.reconnect(follower);
        assert_eq!(reader.expect_reply().err, 0);
    }
}
