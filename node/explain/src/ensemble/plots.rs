//! Plots the metrics of the last hour, per member or for the whole ensemble.
//!
//! Each member records one row of metrics a second, a [`Second`]. A plot divides its time into
//! *steps* of at least two seconds, and has one point for each step.
use std::collections::BTreeMap;
use std::ops::Range;

use machine::Millis;
use node_core::context::ServerContext;
use node_telemetry::recorder::archive::Record;
use node_telemetry::recorder::series::{MemberEvent, MemberEventKind, Second, WriteStage};
use proto::MemberId;
use proto::limits::{PLOT_POINTS, SERIES_SECONDS_MAX};
use serde::{Deserialize, Serialize};

use crate::answer::{Answer, Block, Cell, Conclusion, Link, Plot, Plots};
use crate::inquiry::Inquiry;
use crate::parameters::{Parameters, Rejection};
use crate::question::Question;

/// How the values of several members are combined into one.
#[derive(Clone, Copy)]
enum Aggregation {
    Sum,
    /// For durations, where 0 means no measurement, and for values that all members share.
    Max,
}

/// The name of a plot, the function that reads its metric, the function that gives a value its
/// unit, and how the members' values are combined.
type PlotKind = (&'static str, fn(&Second) -> f32, fn(f32) -> Cell, Aggregation);

const PLOTS: [PlotKind; 10] = [
    ("reads_per_second", |second| second.reads, Cell::Rate, Aggregation::Sum),
    ("writes_per_second", |second| second.writes, Cell::Rate, Aggregation::Sum),
    ("read_median_ms", |second| second.read_median, Cell::Micros, Aggregation::Max),
    ("write_median_ms", |second| second.write_median, Cell::Micros, Aggregation::Max),
    ("read_p99_ms", |second| second.read_p99, Cell::Micros, Aggregation::Max),
    ("write_p99_ms", |second| second.write_p99, Cell::Micros, Aggregation::Max),
    ("events_per_second", |second| second.events, Cell::Rate, Aggregation::Sum),
    ("log_sync_ms", |second| second.stage(WriteStage::Fsync), Cell::Micros, Aggregation::Max),
    (
        "connected_sessions",
        |second| second.connections,
        |count| Cell::Count(count.round() as i64),
        Aggregation::Sum,
    ),
    ("memory_bytes", |second| second.memory, |bytes| Cell::Bytes(bytes as u64), Aggregation::Max),
];

/// The metrics of one member over time.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct MemberSeries {
    /// One summary for each time step that has data.
    pub(crate) steps: Vec<Second>,
    /// The times at which the member became the leader.
    elections: Vec<Millis>,
    /// Its copies of the other voters' series.
    #[serde(default)]
    copies: Vec<(MemberId, Self)>,
}

impl MemberSeries {
    /// Summarizes this member's metrics from `since` on, in steps aligned to multiples of `step`.
    pub(crate) fn of(context: &ServerContext, since: Millis, step: Millis, wants_copies: bool) -> Self {
        let of = |member| Self::of_member(context, member, since, step).unwrap_or_default();
        if !wants_copies {
            return of(context.config.member);
        }
        let peers = Vec::from_iter(context.recorder.series().peers.keys().copied());

        // The archive outlasts a crash. A leader that was paused records its term again.
        let own = context.config.member;
        let mut won = BTreeMap::new();
        context.recorder.archive.search(usize::MAX, |record| match record {
            Record::Member(MemberEvent { time, kind: MemberEventKind::Leader { leader, term } })
                if *leader == own =>
            {
                won.insert(*term, *time).map(drop)
            }
            _ => None,
        });
        let elections = won.into_values().filter(|time| *time >= since).collect();
        Self { copies: peers.into_iter().map(|peer| (peer, of(peer))).collect(), elections, ..of(own) }
    }

    /// Like [`Self::of`], but for any member. For a peer, it uses this member's copy of the
    /// metrics.
    fn of_member(context: &ServerContext, member: MemberId, since: Millis, step: Millis) -> Option<Self> {
        let series = context.recorder.series();
        let ring =
            if member == context.config.member { &series.seconds } else { series.peers.get(&member)? };
        let seconds: Vec<Second> = ring.iter().filter(|second| second.time >= since).copied().collect();

        drop(series);

        let steps = seconds.chunk_by(|one, other| one.time / step.max(1) == other.time / step.max(1));
        Some(Self { steps: steps.map(Second::summary).collect(), ..Self::default() })
    }
}

/// The metrics of all members. The copies of the others fill the gap that a crash has left.
pub(super) fn gather_series(
    inquiry: &mut Inquiry<'_>,
    since: Millis,
    step: Millis,
) -> BTreeMap<MemberId, MemberSeries> {
    let mut members = inquiry.gather::<MemberSeries>(&Question::Series { since, step, wants_copies: true });

    let copies = Vec::from_iter(members.values_mut().flat_map(|series| std::mem::take(&mut series.copies)));
    for (id, copy) in copies {
        let own = members.entry(id).or_default();
        // The sort is stable, so the member's own record of a step wins.
        own.steps.extend(copy.steps);
        own.steps.sort_by_key(|second| second.time / step);
        own.steps.dedup_by_key(|second| second.time / step);
    }
    members
}

/// Answers the route `series`. The parameter `since` is a number of seconds before now.
pub(crate) fn plots(inquiry: &mut Inquiry<'_>, parameters: &Parameters) -> Result<Answer, Rejection> {
    let seconds = parameters.number("since", 10..=SERIES_SECONDS_MAX as i64)?.unwrap_or(300);
    let is_by_member = parameters.choice("by", &["member", "ensemble"])? == "member";

    // Members sample at different moments, so a step spans at least two samples of each.
    let step = (seconds / PLOT_POINTS).max(2) * 1_000;
    let steps = (inquiry.now - seconds * 1_000) / step..inquiry.now / step;
    let members = gather_series(inquiry, steps.start * step, step);

    let plots = Plots {
        times: steps.clone().map(|at| at * step).collect(),
        elections: members.values().flat_map(|series| series.elections.iter().copied()).collect(),
        plots: PLOTS.iter().map(|kind| plot(kind, &members, steps.clone(), step, is_by_member)).collect(),
    };

    let link = Link::to("series")
        .with("since", seconds)
        .with("by", if is_by_member { "member" } else { "ensemble" });
    let windows = [("1 minute", 60), ("5 minutes", 300), ("15 minutes", 900), ("1 hour", 3_600)];
    let windows = windows.map(|(name, seconds)| (name.to_owned(), link.clone().with("since", seconds)));
    let groups = [("By member", "member"), ("Combined", "ensemble")];
    let groups = groups.map(|(name, by)| (name.to_owned(), link.clone().with("by", by)));

    Ok(Answer {
        controls: vec![Block::Choices(windows.into(), link.clone()), Block::Choices(groups.into(), link)],
        conclusion: (!inquiry.context.recorder.is_on())
            .then(|| Conclusion::unknown("`corral.recorderMiB` is 0")),
        blocks: vec![Block::Plots(plots)],
        ..Answer::new("Plots", &[])
    })
}

/// Builds one plot. `steps` are the numbers of its steps, each `step` milliseconds long.
fn plot(
    kind: &PlotKind,
    members: &BTreeMap<MemberId, MemberSeries>,
    steps: Range<i64>,
    step: Millis,
    is_by_member: bool,
) -> Plot {
    let (name, metric, cell, aggregation) = *kind;

    let line_of = |series: &MemberSeries| -> Vec<Option<f32>> {
        let by_step: BTreeMap<_, _> =
            series.steps.iter().map(|second| (second.time / step, metric(second))).collect();
        let is_measured = |value: &f32| *value > 0.0 || matches!(aggregation, Aggregation::Sum);
        steps.clone().map(|at| by_step.get(&at).copied().filter(is_measured)).collect()
    };
    let lines: Vec<_> =
        members.iter().map(|(id, series)| (format!("member {id}"), line_of(series))).collect();
    if is_by_member {
        return Plot { name, cell, lines };
    }

    let (line_name, combine): (_, fn(f32, f32) -> f32) = match aggregation {
        Aggregation::Sum => ("sum", |one, other| one + other),
        Aggregation::Max => ("highest", f32::max),
    };
    let combined =
        (0..steps.count()).map(|at| lines.iter().filter_map(|(_, values)| values[at]).reduce(combine));
    Plot { name, cell, lines: vec![(line_name.to_owned(), combined.collect())] }
}
