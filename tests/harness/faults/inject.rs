//! Injects and removes each kind of fault.

use std::ops::RangeInclusive;
use std::time::Duration;

use fastrand::Rng;

use super::{FaultKind, disks, members};
use crate::relay::Direction;
use crate::{Ensemble, accepts_sessions, wait};

/// Key in `zoo.cfg` for the delay that is added to each fsync.
const SYNC_DELAY_KEY: &str = "corral.syncDelayMs";

/// Fsync delays of a slow disk, in milliseconds.
const SYNC_DELAYS_MS: [&str; 4] = ["0.5", "2", "10", "100"];

/// Clock errors in milliseconds: one second, ten seconds, a minute, an hour, three days.
const CLOCK_SHIFTS_MS: [i64; 5] = [1_000, 10_000, 60_000, 3_600_000, 259_200_000];

/// Injects one fault into this member, and possibly others, removes it, and returns a description.
/// Afterwards all members are running and can reach each other, but may not serve clients yet.
pub(super) fn inject(kind: FaultKind, member: usize, ensemble: &mut Ensemble, rng: &mut Rng) -> String {
    match kind {
        FaultKind::Kill => {
            ensemble.kill(member);
            restart(ensemble, member);
            format!("member {member}")
        }
        FaultKind::KillAndWait => {
            ensemble.kill(member);
            let millis = sleep_random(rng, 100..=6_000);
            restart(ensemble, member);
            format!("member {member} for {millis} ms")
        }
        FaultKind::Freeze => {
            ensemble.pause(member);
            let span = if rng.bool() { 100..=1_000 } else { 1_000..=6_000 };
            let millis = sleep_random(rng, span);
            ensemble.resume(member);
            format!("member {member} for {millis} ms")
        }
        FaultKind::Isolate => {
            ensemble.isolate(member);
            let millis = sleep_random(rng, 200..=5_000);
            ensemble.reconnect(member);
            format!("member {member} for {millis} ms")
        }
        FaultKind::Disconnect => {
            ensemble.disconnect(member);
            let millis = sleep_random(rng, 50..=4_000);
            ensemble.reconnect(member);
            format!("member {member} for {millis} ms")
        }
        FaultKind::Partition => {
            let mut ids: Vec<usize> = ensemble.ids().collect();
            rng.shuffle(&mut ids);
            let (group, other_group) = ids.split_at(ids.len() / 2);
            ensemble.partition(group, other_group);
            let millis = sleep_random(rng, 200..=5_000);
            ensemble.heal_network();
            format!("{group:?} from {other_group:?} for {millis} ms")
        }
        FaultKind::OneWay => block_one_direction(ensemble, rng, member),
        FaultKind::BridgedPartition => {
            let mut ids = ensemble.others(member);
            rng.shuffle(&mut ids);
            let (group, other_group) = ids.split_at(ids.len() / 2);
            ensemble.partition(group, other_group);
            let millis = sleep_random(rng, 200..=5_000);
            ensemble.heal_network();
            format!("{group:?} from {other_group:?} except through member {member} for {millis} ms")
        }
        FaultKind::LateReplies => deliver_replies_late(ensemble, rng),
        FaultKind::SlowDisk => {
            ensemble.kill(member);
            let delay = SYNC_DELAYS_MS[rng.usize(..SYNC_DELAYS_MS.len())];
            set_sync_delay(ensemble, member, Some(delay));
            ensemble.start_member(member);
            format!("member {member}, {delay} ms more for each sync")
        }
        FaultKind::DiskFailure => disks::inject_disk_fault(ensemble, rng, member),
        FaultKind::IncompleteRecord => disks::append_partial_record(ensemble, rng, member),
        FaultKind::DiskCorruption => disks::flip_bit(ensemble, rng, member),
        FaultKind::DiskLoss => disks::delete_data_and_restart(ensemble, member),
        FaultKind::ClockShift => shift_clock(ensemble, rng, member),
        FaultKind::Reconfiguration => members::reconfigure(ensemble, rng, member),
        FaultKind::Restart => {
            ensemble.stop(member);
            restart(ensemble, member);
            format!("member {member}")
        }
        FaultKind::RollingRestart => {
            for id in ensemble.ids() {
                ensemble.stop(id);
                restart(ensemble, id);
                ensemble.wait_until_serving();
            }
            "all members in turn".into()
        }
        FaultKind::KillAll => {
            ensemble.kill_all();
            let millis = sleep_random(rng, 0..=300);
            for id in ensemble.ids() {
                restart(ensemble, id);
            }
            format!("all members, restarted after {millis} ms")
        }
    }
}

fn block_one_direction(ensemble: &Ensemble, rng: &mut Rng, member: usize) -> String {
    let others = ensemble.others(member);
    let affected = if rng.bool() { others } else { vec![others[rng.usize(..others.len())]] };
    let blocks_sending = rng.bool();

    for id in &affected {
        let (from, to) = if blocks_sending { (member, *id) } else { (*id, member) };
        for (from_id, to_id, direction) in [(from, to, Direction::Forward), (to, from, Direction::Backward)] {
            if let Some(relay) = ensemble.relay(from_id, to_id) {
                relay.block_direction(direction);
            }
        }
    }

    let millis = sleep_random(rng, 200..=5_000);
    ensemble.heal_network();
    let effect = if blocks_sending { "cannot send to" } else { "cannot receive from" };
    format!("member {member} {effect} {affected:?} for {millis} ms")
}

/// Deposes the leader, and then delivers the replies that its followers sent earlier. A leader that
/// mistakes them for fresh ones believes that it still has a quorum.
fn deliver_replies_late(ensemble: &Ensemble, rng: &mut Rng) -> String {
    let leader = ensemble.wait_for_leader();
    let mut others = ensemble.others(leader);
    rng.shuffle(&mut others);

    ensemble.hold_replies(leader);
    // Soon each client waits for a write, so the followers acknowledge the leader's whole log.
    sleep_random(rng, 80..=200);

    ensemble.isolate(leader);
    wait::until("another leader acknowledged a write", || {
        others.iter().any(|id| accepts_sessions(ensemble.address(*id))).then_some(())
    });

    // All replies must arrive within one attempt of the leader to confirm its quorum.
    let pause_max = if others.len() > 2 { 40 } else { 80 };
    for id in &others {
        sleep_random(rng, 20..=pause_max);
        ensemble.release_replies(leader, *id);
    }

    let millis = sleep_random(rng, 50..=400);
    ensemble.heal_network();
    format!("member {leader} receives old replies from {others:?}, {millis} ms before the rest")
}

/// Shifts the clock of one member or of all. The shift is removed after a while or stays until the
/// next clock fault.
fn shift_clock(ensemble: &Ensemble, rng: &mut Rng, member: usize) -> String {
    let members: Vec<usize> = if rng.u8(..4) == 0 { ensemble.ids().collect() } else { vec![member] };
    let size = CLOCK_SHIFTS_MS[rng.usize(..CLOCK_SHIFTS_MS.len())];
    let shift = if rng.bool() { size } else { -size };

    for id in &members {
        ensemble.shift_clock(*id, shift);
    }

    let millis = sleep_random(rng, 100..=3_000);
    let is_removed = rng.bool();
    if is_removed {
        for id in &members {
            ensemble.shift_clock(*id, 0);
        }
    }

    let duration =
        if is_removed { format!("for {millis} ms") } else { "until the next clock fault".to_owned() };
    format!("members {members:?} by {shift} ms {duration}")
}

/// Selects the leader half of the time, because its faults have the largest effect.
pub(super) fn choose_member(ensemble: &Ensemble, rng: &mut Rng) -> usize {
    let any = rng.usize(1..=ensemble.ids().count());
    if rng.bool() { ensemble.leader().unwrap_or(any) } else { any }
}

/// Restarts a member without an fsync delay.
fn restart(ensemble: &mut Ensemble, member: usize) {
    set_sync_delay(ensemble, member, None);
    ensemble.start_member(member);
}

fn set_sync_delay(ensemble: &Ensemble, member: usize, delay_ms: Option<&str>) {
    let text = ensemble.config(member);
    let mut lines: Vec<String> =
        text.lines().filter(|line| !line.starts_with(SYNC_DELAY_KEY)).map(Into::into).collect();
    lines.extend(delay_ms.map(|delay| format!("{SYNC_DELAY_KEY}={delay}")));
    ensemble.set_config(member, &(lines.join("\n") + "\n"));
}

fn sleep_random(rng: &mut Rng, millis: RangeInclusive<u64>) -> u64 {
    let millis = rng.u64(millis);
    std::thread::sleep(Duration::from_millis(millis));
    millis
}
