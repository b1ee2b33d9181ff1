//! Computes the tiles at the top of the overview: the ensemble's size, load and last backup.
use std::collections::BTreeMap;

use machine::{Machine, Millis};
use node_telemetry::recorder::series::Second;

use super::plots::gather_series;
use super::roster::Roster;
use crate::answer::{Block, Cell, Tile};
use crate::inquiry::Inquiry;

/// The time span of the sparklines, in milliseconds.
const TREND_SPAN: Millis = 300_000;

/// The time that one point of a sparkline covers, in milliseconds.
const TREND_STEP: Millis = 5_000;

/// The tiles of the overview.
pub(super) fn totals(inquiry: &mut Inquiry<'_>, roster: &Roster) -> Block {
    let stats = inquiry.read(Machine::stats);
    let tile = |name, value| Tile { name, value, trend: Vec::new() };

    let steps = (inquiry.now - TREND_SPAN) / TREND_STEP..inquiry.now / TREND_STEP;
    let series = gather_series(inquiry, steps.start * TREND_STEP, TREND_STEP);
    let is_recording = roster.states.values().any(|state| state.is_recording);
    let rate = |name, value: fn(&Second) -> f32| {
        let mut sums = BTreeMap::<Millis, f32>::new();
        for second in series.values().flat_map(|member| &member.steps) {
            *sums.entry(second.time / TREND_STEP).or_default() += value(second);
        }

        let current = roster.states.values().map(|state| value(&state.recent)).sum();
        let trend = steps.clone().map(|step| sums.get(&step).copied()).collect();
        Tile { name, value: is_recording.then_some(Cell::Rate(current)).into(), trend }
    };

    let last_backup = roster.states.values().filter_map(|state| state.last_backup).max();
    let backup_age = last_backup.map(|time| Cell::millis((inquiry.now - time).max(0)));

    Block::Tiles(vec![
        tile("znodes", Cell::count(stats.znodes)),
        tile("sessions", Cell::count(stats.sessions)),
        tile("watches", Cell::count(stats.watches)),
        rate("reads_per_second", |second| second.reads),
        rate("writes_per_second", |second| second.writes),
        tile("last_backup_age_ms", backup_age.into()),
    ])
}
