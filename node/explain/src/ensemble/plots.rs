//! Plots the figures of the last hour, for each member or for all together.
use std::collections::BTreeMap;

use machine::Millis;
use node_core::context::ServerContext;
use node_telemetry::recorder::series::{MemberEventKind, Second, WriteStage};
use proto::MemberId;
use proto::limits::{PLOT_POINTS, SERIES_SECONDS_MAX};
use serde::{Deserialize, Serialize};

use crate::answer::{Answer, Block, Cell, Conclusion, Link, Plot, Plots};
use crate::inspect::Question;
use crate::{Inquiry, Parameters, Rejection};

/// How the values of several members become one.
#[derive(Clone, Copy)]
enum Together {
    Sum,
    /// For durations, where 0 stands for no measurement, and for what all members share.
    Max,
}

/// Name, value, unit and aggregation of a plot.
type PlotKind = (&'static str, fn(&Second) -> f32, fn(f32) -> Cell, Together);

const PLOTS: [PlotKind; 10] = [
    ("reads_per_second", |it| it.reads, Cell::Rate, Together::Sum),
    ("writes_per_second", |it| it.writes, Cell::Rate, Together::Sum),
    ("read_median_ms", |it| it.read_median, Cell::Micros, Together::Max),
    ("write_median_ms", |it| it.write_median, Cell::Micros, Together::Max),
    ("read_p99_ms", |it| it.read_p99, Cell::Micros, Together::Max),
    ("write_p99_ms", |it| it.write_p99, Cell::Micros, Together::Max),
    ("events_per_second", |it| it.events, Cell::Rate, Together::Sum),
    ("log_sync_ms", |it| it.stage(WriteStage::Sync), Cell::Micros, Together::Max),
    ("connected_sessions", |it| it.connections, |it| Cell::Count(it.round() as i64), Together::Sum),
    ("memory_bytes", |it| it.memory, |it| Cell::Bytes(it as u64), Together::Max),
];

/// The figures of one member.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct MemberSeries {
    /// One summary for each step that has figures.
    pub(crate) steps: Vec<Second>,
    /// When it became the leader.
    elections: Vec<Millis>,
}

impl MemberSeries {
    /// Sums up this member's seconds since a time, in steps that begin at multiples of `step`.
    pub(crate) fn of(context: &ServerContext, since: Millis, step: Millis) -> Self {
        Self::of_member(context, context.config.member, since, step).unwrap_or_default()
    }

    /// The same for any member, as far as this one has copied its figures.
    fn of_member(context: &ServerContext, member: MemberId, since: Millis, step: Millis) -> Option<Self> {
        let series = context.recorder.series();
        let ring =
            if member == context.config.member { &series.seconds } else { series.peers.get(&member)? };
        let seconds: Vec<Second> = ring.iter().filter(|second| second.time >= since).copied().collect();

        let is_election = |kind| matches!(kind, MemberEventKind::Leader { leader, .. } if leader == member);
        let elections = series.events.iter().filter(|event| event.time >= since && is_election(event.kind));
        let elections = elections.map(|event| event.time).collect();
        drop(series);

        let steps = seconds.chunk_by(|one, other| one.time / step.max(1) == other.time / step.max(1));
        Some(Self { steps: steps.map(Second::summary).collect(), elections })
    }
}

/// The figures of all members. Those of an unreachable member come from this member's copy.
pub(super) fn gather_series(
    ask: &mut Inquiry<'_>,
    since: Millis,
    step: Millis,
) -> BTreeMap<MemberId, MemberSeries> {
    let mut members = ask.gather(&Question::Series { since, step });

    let copy_of = |id: &MemberId| Some((*id, MemberSeries::of_member(ask.context, *id, since, step)?));
    members.extend(ask.missing.keys().filter_map(copy_of));
    members
}

/// Answers the route `series`. Its parameter `since` counts seconds back from now.
pub(crate) fn plots(ask: &mut Inquiry<'_>, given: &Parameters) -> Result<Answer, Rejection> {
    let seconds = given.number("since", 10..=SERIES_SECONDS_MAX as i64)?.unwrap_or(300);
    let is_by_member = given.choice("by", &["member", "ensemble"])? == "member";
    // Members take their figures at different moments, so a step has at least two of each.
    let step = (seconds / PLOT_POINTS).max(2) * 1_000;
    let steps = (ask.now - seconds * 1_000) / step..ask.now / step;
    let members = gather_series(ask, steps.start * step, step);

    let plot = |&(name, value, cell, together): &PlotKind| {
        let line_of = |series: &MemberSeries| -> Vec<Option<f32>> {
            let by_step: BTreeMap<_, _> = series.steps.iter().map(|it| (it.time / step, value(it))).collect();
            let is_measured = |value: &f32| *value > 0.0 || matches!(together, Together::Sum);
            steps.clone().map(|at| by_step.get(&at).copied().filter(is_measured)).collect()
        };
        let mut lines: Vec<_> =
            members.iter().map(|(id, it)| (format!("member {id}"), line_of(it))).collect();
        if !is_by_member {
            let (name, join): (_, fn(f32, f32) -> f32) = match together {
                Together::Sum => ("sum", |one, other| one + other),
                Together::Max => ("highest", f32::max),
            };
            let joined =
                (0..steps.clone().count()).map(|at| lines.iter().filter_map(|(_, it)| it[at]).reduce(join));
            lines = vec![(name.to_owned(), joined.collect())];
        }
        Plot { name, cell, lines }
    };
    let plots = Plots {
        times: steps.clone().map(|at| at * step).collect(),
        elections: members.values().flat_map(|series| series.elections.iter().copied()).collect(),
        plots: PLOTS.iter().map(plot).collect(),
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
        conclusion: (!ask.context.recorder.is_on()).then(|| Conclusion::unknown("`corral.recorderMiB` is 0")),
        blocks: vec![Block::Plots(plots)],
        ..Answer::new("Plots", &[])
    })
}
