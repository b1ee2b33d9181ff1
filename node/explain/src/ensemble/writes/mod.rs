//! Finds the stage in which writes spend their time, and the member that is responsible.
//!
//! A write waits for the *quorum*: the fastest majority of the voters. So a slow disk or a long
//! round trip delays all writes only if the quorum needs that member. No rule compares the clocks
//! of two members.
//!
//! Each member reports the mean latency of its clients' writes, and the mean duration of each
//! *stage*, such as an fsync or an apply. [`judge`] decides whether writes are slow on the slowest
//! member. [`find_cause`] then estimates how much of that latency each measured delay accounts for,
//! and blames the largest only if it accounts for half. Otherwise the answer names no cause.

mod wording;

use node_core::stuck_work::WorkKind;
use node_telemetry::recorder::series::WriteStage::{Apply, Commit, Fsync};
use proto::MemberId;
use proto::limits::PAUSE_MIN;
pub(super) use wording::{add_stages, describe};

use super::findings::has_slow_disk;
use super::roster::Roster;
use super::state::MemberState;

/// Writes are slow if their mean latency exceeds this many microseconds.
const SLOW_MICROS: f32 = 10_000.0;

/// Above this many microseconds, writes also count as slow if they take [`UNUSUAL`] times as long
/// as usual.
const NOTICEABLE_MICROS: f32 = 3_000.0;

/// A timer that fires this many microseconds late shows that its member is starved of CPU.
const STARVED_MICROS: f32 = PAUSE_MIN.as_micros() as f32;

/// Latency is unusual at this multiple of the last hour's median.
const UNUSUAL: f32 = 3.0;

/// A write waits for a stage up to this many times: for the run that is in progress, and for its
/// own.
const RUNS_PER_WRITE: f32 = 2.0;

/// About this many threads must get a CPU, one after the other, before a write is answered.
const WAKE_UPS_PER_WRITE: f32 = 10.0;

/// Writes are queuing if at least this many are in flight on average.
const QUEUED_WRITES_MIN: f32 = 8.0;

/// How writes are performing. The `Reporter` is the member with the highest write latency.
#[derive(Clone, Copy, Debug)]
pub(super) enum WritesVerdict<'a> {
    /// No write has completed.
    Idle,
    Normal(Reporter<'a>),
    Slow(Reporter<'a>, Cause<'a>),
    /// A write through this member has been blocked for this many milliseconds.
    Stuck(MemberId, i64),
    /// Writes are rejected for lack of memory or disk space. Holds the leader's state.
    Rejected(&'a MemberState),
    NoLeader,
    /// The verdict depends on this member's metrics, which are missing.
    Unknown(MemberId),
}

/// A member with its report.
type Reporter<'a> = (MemberId, &'a MemberState);

/// The cause of slow writes. The `Reporter` is the slowest member that the quorum needs.
#[derive(Clone, Copy, Debug)]
pub(super) enum Cause<'a> {
    /// The follower that the slow writes go through, although the quorum does not need it.
    Follower,
    /// That member's fsyncs are slow.
    Disk(Reporter<'a>),
    /// That member's round trip to the leader is long.
    Network(Reporter<'a>),
    /// The leader takes long to apply entries.
    Apply(Reporter<'a>),
    /// The second `Reporter` is starved of CPU.
    Starved(Reporter<'a>, Reporter<'a>),
    /// No delay explains the latency, and many writes are in flight.
    Queue(Reporter<'a>),
    /// Nothing that was measured explains the latency.
    Unexplained(Reporter<'a>),
    /// Some writes have waited for a new leader.
    Election,
}

impl WritesVerdict<'_> {
    /// The machine-readable keyword.
    pub(super) const fn name(&self) -> &'static str {
        match self {
            Self::Idle => "idle",
            Self::Normal(_) => "normal",
            Self::Slow(_, Cause::Follower) => "slow_follower",
            Self::Slow(_, Cause::Disk(_)) => "slow_disk",
            Self::Slow(_, Cause::Network(_)) => "slow_network",
            Self::Slow(_, Cause::Apply(_)) => "slow_apply",
            Self::Slow(_, Cause::Starved(..)) => "starved",
            Self::Slow(_, Cause::Queue(_)) => "queued",
            Self::Slow(_, Cause::Unexplained(_)) => "slow",
            Self::Slow(_, Cause::Election) => "election",
            Self::Stuck(..) => "stuck",
            Self::Rejected(_) => "rejected",
            Self::NoLeader => "no_leader",
            Self::Unknown(_) => "unknown",
        }
    }
}

/// Judges the writes of the last seconds.
pub(super) fn judge(roster: &Roster) -> WritesVerdict<'_> {
    let leader = roster.leader().and_then(|id| Some((id, roster.states.get(&id)?)));
    // A member that does not respond to the leader is in no quorum and completes no writes, so its
    // report is not needed. Any other member could be the slow one, or even the leader.
    let matters = |id: &&MemberId| match leader {
        Some((_, leader)) => !leader.silent.contains(id),
        None => roster.leader().map_or(roster.may_hide_a_leader(), |leader| leader == **id),
    };
    if let Some(id) = roster.members.keys().filter(matters).find(|id| !roster.states.contains_key(id)) {
        return WritesVerdict::Unknown(*id);
    }

    if let Some(verdict) = judge_blocked_writes(roster) {
        return verdict;
    }
    let Some(leader) = leader else { return WritesVerdict::NoLeader };
    if let Some((id, _)) = roster.states.iter().find(|(_, state)| !state.is_recording) {
        return WritesVerdict::Unknown(*id);
    }

    // Each member also rejects writes of its own clients before they reach the leader.
    let has_rejected = roster.states.values().any(|state| state.recent.rejected > 0.0);
    // Once the operator has freed space, stop advising them to delete more.
    let lacks_room = |state: &MemberState| state.lacks_memory() || state.is_disk_low;
    if has_rejected && roster.states.values().any(lacks_room) {
        return WritesVerdict::Rejected(leader.1);
    }

    let slowest =
        roster.states.iter().max_by(|(_, a), (_, b)| a.recent.write_mean.total_cmp(&b.recent.write_mean));
    let Some((&id, worst)) = slowest.filter(|(_, state)| state.recent.write_mean > 0.0) else {
        return WritesVerdict::Idle;
    };

    let latency = worst.recent.write_mean;
    let usual = worst.usual.write_mean;
    let is_unusual = latency >= NOTICEABLE_MICROS && usual > 0.0 && latency >= UNUSUAL * usual;
    match latency >= SLOW_MICROS || is_unusual {
        true => WritesVerdict::Slow((id, worst), find_cause(roster, leader, (id, worst))),
        false => WritesVerdict::Normal((id, worst)),
    }
}

/// Finds out why writes are slow. `worst` is the member with the highest latency.
fn find_cause<'a>(
    roster: &'a Roster,
    (leader_id, leader): Reporter<'a>,
    (id, worst): Reporter<'a>,
) -> Cause<'a> {
    let latency = worst.recent.write_mean;
    let needed = last_of_quorum(roster, leader_id, leader);
    let involved = [(leader_id, leader), needed, (id, worst)];
    let paused = [involved[0], involved[2]].into_iter().find(|(_, state)| was_paused(state));
    let paused = paused.or_else(|| paused_in_quorum(roster));
    let least_cpu =
        involved.into_iter().max_by(|(_, a), (_, b)| a.recent.cpu_wait.total_cmp(&b.recent.cpu_wait));
    let least_cpu = least_cpu.unwrap_or(needed);

    // The round trips of a paused member measure its pause, and not the network.
    let round_trip = |(id, state): Reporter<'_>| {
        leader.round_trip(id).filter(|_| !was_paused(leader) && !was_paused(state)).unwrap_or(0.0)
    };
    // A member applies a committed entry without waiting for its own fsync.
    let own_delay = worst.stage(Apply).max(round_trip((id, worst)));
    let is_slower_than_commit = id != leader_id && own_delay > 2.0 * leader.stage(Commit);

    // A lack of CPU lengthens every other delay too, but by less than it lengthens the write.
    let shares = [
        (WAKE_UPS_PER_WRITE * least_cpu.1.recent.cpu_wait, Cause::Starved(needed, least_cpu)),
        (RUNS_PER_WRITE * leader.stage(Apply), Cause::Apply(needed)),
        (RUNS_PER_WRITE * round_trip(needed), Cause::Network(needed)),
        (RUNS_PER_WRITE * needed.1.stage(Fsync), Cause::Disk(needed)),
        (if is_slower_than_commit { RUNS_PER_WRITE * own_delay } else { 0.0 }, Cause::Follower),
    ];
    let largest = shares.into_iter().max_by(|(a, _), (b, _)| a.total_cmp(b));

    match (largest, paused) {
        // If a member was paused, blame a delay only if that alone would make writes slow.
        (Some((share, cause)), _) if 2.0 * share >= latency && (paused.is_none() || share > SLOW_MICROS) => {
            cause
        }
        (_, Some(paused)) => Cause::Starved(needed, paused),
        _ if worst.has_new_leader => Cause::Election,
        _ if writes_in_flight(roster) >= QUEUED_WRITES_MIN => Cause::Queue(needed),
        _ => Cause::Unexplained(needed),
    }
}

/// The mean number of writes in flight, which is their rate times their latency (Little's law).
fn writes_in_flight(roster: &Roster) -> f32 {
    roster.states.values().map(|state| state.recent.writes * state.recent.write_mean / 1e6).sum()
}

/// Judges writes that are still blocked. No latency has been measured yet, either for them or for
/// the operation that blocks them.
fn judge_blocked_writes(roster: &Roster) -> Option<WritesVerdict<'_>> {
    let (id, _, millis) = overdue(roster).find(|(_, kind, _)| *kind == WorkKind::ClientWrite)?;

    // A missing leader, or slow fsyncs that have completed, are a better explanation.
    let may_be_slow = |state: &MemberState| has_slow_disk(state) || !state.is_recording;
    let is_explained = roster.leader().is_none() || roster.states.values().any(may_be_slow);
    (hanging(roster).next().is_some() || !is_explained).then_some(WritesVerdict::Stuck(id, millis))
}

/// All overdue operations, each with its member and its age in milliseconds.
fn overdue(roster: &Roster) -> impl Iterator<Item = (MemberId, WorkKind, i64)> {
    roster
        .states
        .iter()
        .flat_map(|(id, state)| state.overdue.iter().map(|(kind, millis)| (*id, *kind, *millis)))
}

/// The overdue operations that can block writes.
fn hanging(roster: &Roster) -> impl Iterator<Item = (MemberId, WorkKind, i64)> {
    // The kinds are ordered, and those before `AuditWrite` concern a disk, Raft or a peer.
    overdue(roster).filter(|(_, kind, _)| *kind < WorkKind::AuditWrite)
}

fn was_paused(state: &MemberState) -> bool {
    state.recent.timer_delay > STARVED_MICROS
}

/// A paused voter, if the voters that kept running are not a majority.
fn paused_in_quorum(roster: &Roster) -> Option<(MemberId, &MemberState)> {
    let voters = roster.voters();
    let answering = voters.iter().filter_map(|id| Some((*id, roster.states.get(id)?)));
    let (paused, running): (Vec<_>, Vec<_>) = answering.partition(|(_, state)| was_paused(state));

    let has_running_majority = running.len() > voters.len() / 2;
    if has_running_majority { None } else { paused.first().copied() }
}

/// The slowest member that a commit waits for.
fn last_of_quorum<'a>(
    roster: &'a Roster,
    leader_id: MemberId,
    leader: &'a MemberState,
) -> (MemberId, &'a MemberState) {
    let voters = roster.voters();
    let cost = |(id, state): &Reporter<'_>| state.stage(Fsync) + leader.round_trip(*id).unwrap_or(0.0);
    let mut answering: Vec<_> = voters.iter().filter_map(|id| Some((*id, roster.states.get(id)?))).collect();
    answering.retain(|(_, state)| state.stage(Fsync) > 0.0);
    answering.sort_by(|a, b| cost(a).total_cmp(&cost(b)));

    // The member that completes the majority, or the slowest one if too few have reported an fsync.
    answering.get(voters.len() / 2).or(answering.last()).copied().unwrap_or((leader_id, leader))
}
