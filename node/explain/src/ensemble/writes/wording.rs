//! Turns the verdict about writes into text, and builds the table of write stages.
//!
//! Each verdict becomes a [`Conclusion`]: a sentence, evidence added with `because`, and advice
//! added with `advise`. A [`Reporter`] is a member's id with the state that it has reported.
use node_telemetry::recorder::series::WriteStage::{Apply, Batch, Commit, Connection, Fsync};
use proto::MemberId;

use super::{Cause, Reporter, WritesVerdict, hanging, was_paused, writes_in_flight};
use crate::answer::{Answer, Cell, Conclusion, Evidence, Tone, format};
use crate::ensemble::roster::Roster;
use crate::ensemble::state::{MemberState, RECENT_SECONDS};

/// The sentence, the evidence and the advice for a verdict.
pub(in crate::ensemble) fn describe(roster: &Roster, verdict: &WritesVerdict<'_>) -> Conclusion {
    let pauses = roster.states.iter().filter(|(_, state)| was_paused(state)).map(|(id, state)| {
        let pause = format::micros(state.recent.timer_delay);
        Evidence::recorded(None, format!("Member {id} was paused for at least {pause}."))
    });
    describe_verdict(roster, verdict).because(pauses)
}

fn describe_verdict(roster: &Roster, verdict: &WritesVerdict<'_>) -> Conclusion {
    let conclusion = |tone, text: String| Conclusion::new(verdict.name(), tone, text);
    let see_status = "`corral status` shows which members are missing.";

    match *verdict {
        WritesVerdict::Idle => {
            let text = format!("No writes completed in the last {RECENT_SECONDS} seconds.");
            conclusion(Tone::Neutral, text).advise("Try again while clients are writing.")
        }
        WritesVerdict::Normal(slowest) => {
            let took = format::micros(slowest.1.recent.write_mean);
            let text = format!("Writes are not slow: they take {took} on average on the slowest member.");
            let advice = if roster.states.values().any(was_paused) {
                "Clients may have waited longer, because a paused member does not read requests."
            } else {
                "If a client waits longer, the delay is in its own process or in the network."
            };
            conclusion(Tone::Good, text).because([latency(slowest)]).advise(advice)
        }
        WritesVerdict::Slow(slowest, cause) => {
            let (text, evidence, advice) = describe_cause(roster, slowest, cause);
            conclusion(Tone::Warning, text).because([latency(slowest)]).because(evidence).advise(advice)
        }
        WritesVerdict::Stuck(id, millis) => {
            let causes = blocked_operations(roster);
            let rest = if causes.is_empty() {
                ". No disk or thread is stalled, so a follower that the quorum needs may be behind"
            } else {
                ", because another operation is blocked"
            };
            let text =
                format!("Writes on member {id} have been blocked for {}{rest}.", format::millis(millis));
            conclusion(Tone::Bad, text).because(causes).advise("`corral status` shows each member.")
        }
        WritesVerdict::Rejected(leader) => {
            let (text, evidence, advice) = describe_rejection(roster, leader);
            conclusion(Tone::Bad, text).because(evidence).advise(advice)
        }
        WritesVerdict::NoLeader => {
            let text = "There is no leader, so all writes are blocked.";
            conclusion(Tone::Bad, text.to_owned()).advise(see_status)
        }
        WritesVerdict::Unknown(id) if roster.states.contains_key(&id) => {
            Conclusion::unknown(format_args!("`corral.recorderMiB` is 0 on member {id}"))
        }
        WritesVerdict::Unknown(_) if roster.leader().is_none() => {
            let reason = "this member can reach neither a leader nor a majority. \
                          If the majority is down, all writes are blocked";
            Conclusion::unknown(reason).advise(see_status)
        }
        WritesVerdict::Unknown(id) => {
            Conclusion::unknown(format_args!("member {id} has not reported its metrics")).advise(see_status)
        }
    }
}

/// Evidence of each operation that can block writes, and is overdue.
fn blocked_operations(roster: &Roster) -> Vec<Evidence> {
    let operations = hanging(roster).map(|(id, kind, millis)| {
        let text =
            format!("On member {id}, {} has been blocked for {}.", kind.subject(), format::millis(millis));
        Evidence::recorded(None, text)
    });
    operations.collect()
}

/// The sentence, the evidence and the advice for slow writes.
fn describe_cause(
    roster: &Roster,
    (id, slowest): Reporter<'_>,
    cause: Cause<'_>,
) -> (String, Vec<Evidence>, String) {
    let took = format::micros(slowest.recent.write_mean);
    let leader_id = roster.leader().unwrap_or(id);
    let leader = roster.states.get(&leader_id).unwrap_or(slowest);
    // `needed` is the slowest member that the quorum needs.
    let blame = |(needed_id, needed), cause: String, advice: &str| {
        (
            format!("Writes take {took}, because {cause}."),
            delays(needed_id, needed, leader),
            advice.to_owned(),
        )
    };

    match cause {
        Cause::Follower => {
            let text = format!(
                "Writes through member {id} take {took}, because that member is slow. \
                 The quorum does not need it, so only its own clients wait."
            );
            let mut evidence = delays(id, slowest, leader);
            let commit = format!("A commit on the leader, member {leader_id},");
            evidence.push(duration_evidence(&commit, leader.stage(Commit), leader.usual.stage(Commit)));
            let advice = format!(
                "Check the load of member {id} and its network path to the leader, or move its clients."
            );
            (text, evidence, advice)
        }
        Cause::Disk(needed @ (id, state)) => {
            let sync = state.stage(Fsync);
            let slow = roster.states.values().filter(|member| member.stage(Fsync) > sync / 2.0).count();
            let others = if slow > 1 { format!(". {slow} members have such a disk") } else { String::new() };
            let cause = format!(
                "an fsync of the log takes {} on member {id}, which the quorum needs{others}",
                format::micros(sync)
            );
            blame(needed, cause, "Give `dataLogDir` a disk of its own, and check what else writes to it.")
        }
        Cause::Network(needed @ (id, _)) => {
            let round_trip = format::micros(leader.round_trip(id).unwrap_or(0.0));
            let cause =
                format!("a round trip between the leader and member {id} takes {round_trip} on average");
            blame(
                needed,
                cause,
                "Check that link for congestion, and place a majority of the voters close to each other.",
            )
        }
        Cause::Apply(needed) => blame(
            needed,
            format!("an apply takes {} on the leader", format::micros(leader.stage(Apply))),
            "Look for large multis, for changes with many watchers, and for sessions with many ephemerals.",
        ),
        Cause::Starved(needed, (id, state)) => blame(
            needed,
            match was_paused(state) {
                true => format!(
                    "member {id} is starved of CPU: a timer was {} late",
                    format::micros(state.recent.timer_delay)
                ),
                false => format!(
                    "member {id} is starved of CPU: a thread waits {} for one",
                    format::micros(state.recent.cpu_wait)
                ),
            },
            "Check the CPU limit of its container, the load of its host, and swapping.",
        ),
        Cause::Election => (
            format!(
                "Writes have taken {took} on average, because some \
                 have waited for the election of member {leader_id}."
            ),
            Vec::new(),
            format!("`corral explain elections` lists it. Try again in {RECENT_SECONDS} seconds."),
        ),
        Cause::Queue((id, state)) | Cause::Unexplained((id, state)) => {
            let rate = Cell::Rate(roster.states.values().map(|state| state.recent.writes).sum());
            let in_flight = Cell::Rate(writes_in_flight(roster));
            let text = format!(
                "Writes take {took} at {rate} a second, with {in_flight} in flight. No disk, round trip or \
                 wait for a CPU accounts for half of that time."
            );
            let advice = match cause {
                Cause::Queue(_) => {
                    "`corral top --by writes` shows who writes. Fewer writes in flight shorten the wait of each."
                }
                _ => "Compare the stages below with their usual durations. Several delays may add up.",
            };
            (text, delays(id, state, leader), advice.to_owned())
        }
    }
}

/// The sentence, the evidence and the advice for rejected writes.
fn describe_rejection(roster: &Roster, leader: &MemberState) -> (String, Vec<Evidence>, &'static str) {
    let low = roster.states.iter().filter(|(_, state)| state.is_disk_low);
    let low: Vec<_> =
        low.map(|(id, _)| Evidence::recorded(None, format!("Member {id} is low on disk space."))).collect();

    let (cause, advice) = match leader.memory_max {
        Some(max) if leader.memory > max || low.is_empty() => {
            let [used, max] = [leader.memory, max].map(Cell::Bytes);
            (
                format!("the state has {used}, and the memory limit is {max}"),
                "Delete unused znodes, or give all members more memory and raise `corral.memoryMaxMiB` in \
                 a rolling restart.",
            )
        }
        _ => (
            "too few voters have disk space".to_owned(),
            "Delete unused znodes or files of other programs, or enlarge the disks.",
        ),
    };
    (format!("Writes that add data were rejected: {cause}."), low, advice)
}

/// Adds the stages of a write for each member.
pub(in crate::ensemble) fn add_stages(answer: &mut Answer, roster: &Roster) {
    let leader = roster.leader().and_then(|id| roster.states.get(&id));
    let [batch, commit] = [Batch, Commit].map(|stage| leader.map_or(0.0, |leader| leader.stage(stage)));

    let rows = roster.states.iter().map(|(id, state)| {
        let total = state.recent.write_mean;
        // The remainder is the trip to the leader and back, plus the wait for this member's own
        // apply.
        let rest = total - state.stage(Connection) - batch - commit;
        let of_writes = [total, state.stage(Connection), batch, commit, rest]
            .map(|micros| if total > 0.0 { micros } else { 0.0 });

        let durations =
            of_writes.into_iter().chain([state.stage(Fsync), state.stage(Apply)]).map(Cell::measured);
        [Cell::count(id.get()), Cell::Rate(state.recent.writes)].into_iter().chain(durations).collect()
    });

    let columns = [
        "member",
        "writes_per_second",
        "total_ms",
        "connection_ms",
        "batch_ms",
        "commit_ms",
        "to_leader_and_back_ms",
        "sync_ms",
        "apply_ms",
    ];
    answer.add_table("stages_of_a_write", &columns, rows.collect());
}

/// Evidence of the mean write latency on a member.
fn latency((id, state): Reporter<'_>) -> Evidence {
    duration_evidence(
        &format!("A write through member {id}"),
        state.recent.write_mean,
        state.usual.write_mean,
    )
}

/// The delays that one member adds to a write.
fn delays(id: MemberId, state: &MemberState, leader: &MemberState) -> Vec<Evidence> {
    let stage = |name, stage| {
        duration_evidence(&format!("{name} on member {id}"), state.stage(stage), state.usual.stage(stage))
    };
    let round_trip = leader.round_trip(id).map(|micros| {
        duration_evidence(&format!("A round trip from member {id} to the leader"), micros, 0.0)
    });
    let cpu = duration_evidence(&format!("The wait for a CPU on member {id}"), state.recent.cpu_wait, 0.0);
    [stage("An fsync", Fsync), stage("An apply", Apply), cpu].into_iter().chain(round_trip).collect()
}

/// Evidence that compares a current duration with its usual value, if that is known.
fn duration_evidence(what: &str, now: f32, usual: f32) -> Evidence {
    let before = if usual > 0.0 {
        format!("; the median of the last hour is {}", format::micros(usual))
    } else {
        String::new()
    };
    Evidence::recorded(None, format!("{what} takes {}{before}.", format::micros(now)))
}
