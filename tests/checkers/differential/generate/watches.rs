//! Generates requests that add, check and remove watches.

use std::collections::BTreeSet;

use fastrand::Rng;

use crate::differential::encode::{RequestBuilder, set_watches};
use crate::differential::opcode;
use crate::differential::step::{Request, ZxidRef};
use crate::differential::values::{common_path, path, pick};

/// Generates addWatch, checkWatches and removeWatches.
pub(super) fn request(rng: &mut Rng) -> Request {
    let path = if rng.u32(..20) == 0 { path(rng) } else { Some(common_path(rng)) };
    let (op, number) = match rng.u32(..10) {
        // The mode is 0 for a persistent watch and 1 for a recursive one. Others are invalid.
        0..5 => (opcode::ADD_WATCH, *pick(rng, &[&0, &0, &0, &1, &1, &1, &2, &-1])),
        5..7 => (opcode::CHECK_WATCHES, watch_type(rng)),
        _ => (opcode::REMOVE_WATCHES, watch_type(rng)),
    };
    RequestBuilder::default().string(path.as_deref()).int(number).request(op)
}

/// Chooses the watcher type of checkWatches or removeWatches: 1 to 5, or rarely an invalid one.
fn watch_type(rng: &mut Rng) -> i32 {
    if rng.u32(..30) == 0 { *pick(rng, &[&0, &6, &-1, &i32::MAX]) } else { rng.i32(1..=5) }
}

/// Generates setWatches and setWatches2 with random paths.
pub(super) fn set_watches_with_any_paths(rng: &mut Rng) -> Request {
    // The lists of data, exists, child, persistent and recursive watches.
    let mut lists: Vec<Vec<String>> = (0..5)
        .map(|_| {
            let paths: BTreeSet<String> = (0..rng.usize(..3)).map(|_| common_path(rng)).collect();
            paths.into_iter().collect()
        })
        .collect();

    // No client has both a data watch and an exists watch on the same path.
    let existing: Vec<String> = lists[0].iter().chain(&lists[2]).cloned().collect();
    lists[1].retain(|path| !existing.contains(path));

    let since = if rng.u32(..10) == 0 { ZxidRef::Fixed(i64::MAX) } else { ZxidRef::Last(rng.i64(0..12)) };
    set_watches(*pick(rng, &[&opcode::SET_WATCHES, &opcode::SET_WATCHES2]), since, &lists)
}
