//! Tests members that receive the leader's heartbeats but none of its entries.

use harness::codes::NO_NODE;
use harness::op::flags::{EPHEMERAL, PERSISTENT};
use harness::{Ensemble, EnsembleOptions, Op};

use super::{eventually, has_warned, open, options, start};

/// Largest message that reaches the member. Heartbeats are smaller.
const MTU: usize = 1_400;

/// With the harness's `syncLimit` of 10 ticks, a member may lack entries for three seconds.
const TICK_MS: u64 = 300;

fn start_ensemble(options: EnsembleOptions) -> Ensemble {
    let options = EnsembleOptions { tick_ms: TICK_MS, ..options };
    // A member that cannot serve keeps a client connected for half of its session timeout.
    let options = options.with_config_line("minSessionTimeout=12000\nmaxSessionTimeout=12000");
    start(Ensemble::prepare(&options.with_relays().with_slow_elections()))
}

/// Stalls the log stream to `member`. `synced` is the leader's metric that counts the member.
fn check(ensemble: &Ensemble, leader: usize, member: usize, synced: &str) {
    // The metric counts either the one observer or the two followers.
    let all = if ensemble.reference_observer() == Some(member) { 1 } else { 2 };
    let wait_for_count = |count| {
        eventually(&format!("{synced} was {count}"), || {
            ensemble.metric_if_serving(leader, synced).filter(|now| *now == count)
        })
    };

    let (mut owner, _) = open(ensemble, leader);
    owner.succeed(&Op::create("/lock", b"", EPHEMERAL));
    let (mut reader, _) = open(ensemble, member);
    reader.succeed(&Op::exists("/lock", false));
    wait_for_count(all);

    ensemble.relay(leader, member).unwrap().stall_large_messages(MTU);
    owner.succeed(&Op::create("/large", &[b'x'; 10 * MTU], PERSISTENT));
    owner.succeed(&Op::close_session());
    eventually("the member disconnected the client that still reads the released lock", || {
        reader.try_call(&Op::exists("/lock", false)).is_none().then_some(())
    });
    assert_eq!(ensemble.four_letter(member, "isro").unwrap(), "null", "the member must not serve");
    eventually("the member warned", || has_warned(ensemble, member, "not serving clients").then_some(()));
    wait_for_count(all - 1);

    ensemble.heal_network();
    let (mut reader, _) = open(ensemble, member);
    assert_eq!(reader.call(&Op::exists("/lock", false)).err, NO_NODE);
    wait_for_count(all);
}

#[test]
fn follower_without_entries_stops_serving_until_they_arrive() {
    let ensemble = start_ensemble(options(3));
    let leader = ensemble.wait_for_leader();
    check(&ensemble, leader, ensemble.others(leader)[0], "synced_followers");
}

#[test]
fn observer_without_entries_stops_serving_until_they_arrive() {
    let ensemble = start_ensemble(options(3).with_reference_observer());
    check(&ensemble, ensemble.wait_for_leader(), ensemble.reference_observer().unwrap(), "synced_observers");
}
