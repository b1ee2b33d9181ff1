//! Reports on the ensemble: who leads, what is wrong, recent metrics, and where writes wait.
//!
//! Each member reports its own [`MemberState`], and a [`Roster`] collects these reports.
//! [`findings`] diagnoses each member, [`verdict`] judges the ensemble as a whole, and [`writes`]
//! analyzes write latency. [`drift`] compares the configurations, and [`mod@elections`] lists the
//! leader changes of the last week.
//!
//! The *queried member* is the one that the operator has asked. It collects the reports, so a
//! member counts as missing if the queried member cannot reach it.

mod drift;
mod elections;
mod findings;
mod plots;
mod roster;
mod state;
#[cfg(test)]
mod tests;
mod totals;
mod verdict;
mod writes;

use consensus::InspectError;
use elections::describe_event;
pub(super) use elections::{elections, own_elections};
use machine::EntryFlags;
use node_telemetry::recorder::series::WriteStage;
pub(super) use plots::{MemberSeries, plots};
use proto::MemberId;
use proto::limits::MEMBER_EVENTS_SHOWN;
use roster::Roster;
pub(super) use state::MemberState;
use verdict::Troubles;
use writes::WritesVerdict;

use crate::answer::{Answer, Block, Cell, Evidence, Link, Tone};
use crate::inquiry::Inquiry;
use crate::tree::growth;
use crate::{session, top, tree};

/// The most problems of one kind, such as stuck locks, that the overview lists.
const TROUBLES_SHOWN: usize = 10;

/// The overview mentions slow writes only from this mean latency on.
const TROUBLING_WRITE_MICROS: f32 = 100_000.0;

/// Answers `corral status`.
pub(super) fn status(inquiry: &mut Inquiry<'_>) -> Answer {
    let roster = Roster::gather(inquiry);
    let conclusion = verdict::describe(&roster, verdict::judge(&roster), find_troubles(inquiry, &roster));
    let mut answer = Answer { conclusion: Some(conclusion), ..Answer::new("Overview", &["status"]) };

    let columns = [
        "member",
        "host",
        "client_port",
        "role",
        "health",
        "lag",
        "version",
        "level",
        "connections",
        "sync_ms",
        "memory_bytes",
        "disk_free_bytes",
    ];
    let rows = roster.members.iter().map(|(id, (address, _))| {
        let host = Cell::text(address.rsplit_once(':').map_or(address.as_str(), |(host, _)| host));
        let port = roster.states.get(id).and_then(|state| state.client_port).map(Cell::text).into();
        let mut row = [vec![Cell::count(id.get()), host, port], member_cells(&roster, *id)].concat();
        row.resize(columns.len(), Cell::Empty);
        row
    });

    if inquiry.viewer.wants_details {
        answer.blocks.push(totals::totals(inquiry, &roster));
    }
    answer.add_table("members", &columns, rows.collect());
    let links = [("Writes and processes", "explain/writes"), ("Elections", "explain/elections")];
    answer.blocks.push(Block::Links(links.map(|(text, route)| (text.to_owned(), Link::to(route))).into()));
    answer
}

/// Finds the problems that leave the members healthy, such as slow writes and stuck locks.
fn find_troubles(inquiry: &mut Inquiry<'_>, roster: &Roster) -> Troubles {
    let mut troubles = Troubles::default();
    let mut add = |clause, evidence: Vec<Evidence>, advice: &str| {
        if !evidence.is_empty() {
            troubles.clauses.push(clause);
            let more = (evidence.len() > TROUBLES_SHOWN)
                .then(|| Evidence::inferred(None, "Further problems of this kind are not listed."));
            troubles.evidence.extend(evidence.into_iter().take(TROUBLES_SHOWN).chain(more));
            troubles.advice.push(advice.to_owned());
        }
    };

    let of_writes = writes::judge(roster);
    let sentence = vec![Evidence::inferred(None, writes::describe(roster, &of_writes).text)];
    match of_writes {
        WritesVerdict::Rejected(_) => {
            add("writes are rejected", sentence, "`corral explain writes` says what to do.");
        }
        // The election is over, and the member table shows any lasting effect.
        WritesVerdict::Slow(_, writes::Cause::Election) => {}
        WritesVerdict::Slow((_, slowest), _) if slowest.recent.write_mean >= TROUBLING_WRITE_MICROS => {
            add("writes are slow", sentence, "`corral explain writes` shows the stages of a write.");
        }
        _ => {}
    }

    for drift::Drift { clause, facts, advice } in drift::find(roster, inquiry.viewer.is_operator) {
        add(clause, facts.into_iter().map(|fact| Evidence::recorded(None, fact)).collect(), advice);
    }

    if inquiry.is_current {
        let (sizes, counters) = growth::near_limits(inquiry);
        add("a znode is near or above a limit", sizes, growth::SIZE_ADVICE);
        add("a sequence counter is about to overflow, or has overflowed", counters, growth::COUNTER_ADVICE);
    }

    if inquiry.viewer.is_operator && inquiry.is_current {
        let advice = match inquiry.context.config.consensus.entry_flags.contains(EntryFlags::QUOTA_ENFORCED) {
            true => growth::LEAK_ADVICE,
            false => growth::LEAK_ADVICE_WITHOUT_QUOTAS,
        };
        let lacks_memory = roster.states.values().any(MemberState::lacks_memory);
        let grown = Vec::from_iter(lacks_memory.then(|| growth::grown_subtree(inquiry)).flatten());
        add("a subtree is filling the memory", grown, advice);
        let [queues, singles] = tree::stuck_locks(inquiry);
        add("a lock is stuck", queues, "`corral explain lock PATH` shows a lock.");
        let advice =
            "The znode stays until its session expires. `corral explain lock PATH` lists its watchers.";
        add("the owner of a watched ephemeral znode is disconnected", singles, advice);
        add(
            "a client probably keeps stale data",
            session::stale_clients(inquiry, TROUBLES_SHOWN + 1),
            session::STALE_CLIENT_ADVICE,
        );
    }
    troubles
}

/// Answers `corral explain writes`.
pub(super) fn writes(inquiry: &mut Inquiry<'_>) -> Answer {
    let roster = Roster::gather(inquiry);
    // Per-session rates are wrong unless every member is recording.
    let shows_sessions = inquiry.viewer.is_operator && roster.states.values().all(|state| state.is_recording);
    let busiest = shows_sessions.then(|| top::busiest_writer(inquiry)).flatten();

    let conclusion = Some(writes::describe(&roster, &writes::judge(&roster)).because(busiest));
    let mut answer = Answer { conclusion, ..Answer::new("Writes", &["explain", "writes"]) };
    writes::add_stages(&mut answer, &roster);
    if inquiry.viewer.wants_details {
        add_round_trips(&mut answer, &roster);
        add_processes(&mut answer, &roster);
        add_member_events(&mut answer, &roster);
    }
    answer
}

/// The cells of a member's row in the status table, from the role on.
fn member_cells(roster: &Roster, id: MemberId) -> Vec<Cell> {
    let Some(state) = roster.states.get(&id) else {
        let role = Cell::text(if roster.leader() == Some(id) { "leader" } else { "" });
        return match roster.missing.get(&id) {
            Some(InspectError::Rejected(_)) if roster.lone_snapshot_receiver().is_some() => {
                vec![role, Cell::State("unknown", Tone::Neutral)]
            }
            Some(InspectError::Rejected(_)) => vec![role, Cell::State("rejects", Tone::Bad)],
            _ => vec![role, Cell::State("no answer", Tone::Bad)],
        };
    };

    let newest = roster.states.values().map(|state| state.zxid).max().unwrap_or_default();
    let (health, tone) = findings::health(state);
    // The upper 32 bits are the epoch. The difference between zxids of two epochs is not a number
    // of transactions.
    let is_same_epoch = newest.epoch() == state.zxid.epoch();
    let lag = is_same_epoch.then(|| Cell::count(newest.get() - state.zxid.get()));

    vec![
        Cell::text(&state.role),
        Cell::State(health, tone),
        lag.into(),
        Cell::text(&state.version),
        Cell::count(state.feature_level),
        Cell::count(state.connections),
        Cell::measured(state.recent.stage(WriteStage::Fsync)),
        Cell::Bytes(state.memory),
        state.disk_free.map(Cell::Bytes).into(),
    ]
}

/// Adds a table with the uptime, CPU time and memory of each member.
fn add_processes(answer: &mut Answer, roster: &Roster) {
    let rows = roster.states.iter().map(|(id, state)| {
        let cpu_ms = state.process_cpu_seconds.map(|seconds| (seconds * 1_000.0) as i64);
        let times = [Some(state.uptime_ms), cpu_ms].map(|millis| millis.map(Cell::millis).into());
        let sizes = [state.process_bytes, Some(state.memory), state.memory_max]
            .map(|bytes| bytes.map(Cell::Bytes).into());
        [Cell::count(id.get())].into_iter().chain(times).chain(sizes).collect()
    });

    let columns =
        ["member", "uptime_ms", "cpu_time_ms", "process_memory_bytes", "state_bytes", "state_limit_bytes"];
    answer.add_table("processes", &columns, rows.collect());
}

/// Adds the matrix of round-trip times. The column of a missing member is empty.
fn add_round_trips(answer: &mut Answer, roster: &Roster) {
    let targets: Vec<String> = roster.members.keys().map(|id| format!("to_{id}_ms")).collect();
    let columns = Vec::from_iter(["from"].into_iter().chain(targets.iter().map(String::as_str)));
    let rows = roster.states.iter().map(|(id, state)| {
        let round_trips = roster
            .members
            .keys()
            .map(|to| state.round_trip(*to).filter(|_| !roster.missing.contains_key(to)));
        [Cell::count(id.get())]
            .into_iter()
            .chain(round_trips.map(|micros| micros.map(Cell::Micros).into()))
            .collect()
    });
    answer.add_table("round_trips", &columns, rows.collect());
}

/// Adds a table with the latest events of all members, newest first.
fn add_member_events(answer: &mut Answer, roster: &Roster) {
    let events =
        roster.states.iter().flat_map(|(id, state)| state.events.iter().map(move |event| (event, id)));
    let mut events: Vec<_> = events.collect();
    events.sort_by_key(|(event, _)| std::cmp::Reverse(event.time));
    let rows = events.into_iter().take(MEMBER_EVENTS_SHOWN).map(|(event, id)| {
        vec![Cell::Time(event.time), Cell::count(id.get()), Cell::Text(describe_event(*id, event.kind))]
    });
    answer.add_table("member_events", &["time", "member", "event"], rows.collect());
    answer.blocks.push(Block::Links(vec![("Earlier elections".to_owned(), Link::to("explain/elections"))]));
}
