//! Generates long bursts of valid writes and reads on one znode and its child.
//!
//! Other bursts are short and spread over many paths, so a read rarely falls between two writes to
//! the same znode. Here most reads do, and the next write fires their watches.

use fastrand::Rng;
use harness::Op;
use harness::op::flags::PERSISTENT;

use super::{Area, SequenceOptions};
use crate::differential::step::Request;
use crate::differential::values::{chance, pick};

/// Generates a burst of at most `count_max` requests.
pub(super) fn requests(rng: &mut Rng, options: &SequenceOptions, count_max: usize) -> Vec<Request> {
    let paths = *pick(rng, &[&["/a", "/a/b"], &["/b", "/b/a"], &["/c", "/c/a"]]);
    let count = rng.usize(10..=60).min(count_max);
    let request = |_| {
        let op = operation(rng, options, paths);
        Request::new(op.opcode, op.body)
    };
    (0..count).map(request).collect()
}

fn operation(rng: &mut Rng, options: &SequenceOptions, paths: [&str; 2]) -> Op {
    let path = pick(rng, &paths);
    let has_watches = options.has(Area::Watches);
    let watch = has_watches && chance(rng, 60);

    match rng.u32(..100) {
        0..35 => write(rng, path),
        35..40 if options.has(Area::Multi) => Op::multi(&paths.map(|path| write(rng, path))),
        40..52 => Op::exists(path, watch),
        52..59 => Op::get_children(path, watch),
        59..66 => Op::get_children2(path, watch),
        66..70 => Op::get_acl(path),
        70..73 => Op::ping(),
        73 => Op::sync(path),
        74 if has_watches => Op::add_watch(path, rng.i32(0..2)),
        75..78 if has_watches => Op::remove_watches(path, rng.i32(1..=5)),
        _ => Op::get_data(path, watch),
    }
}

fn write(rng: &mut Rng, path: &str) -> Op {
    let data = rng.u32(..).to_string();
    match rng.u32(..10) {
        0..3 => Op::create(path, data.as_bytes(), PERSISTENT),
        3..5 => Op::delete(path),
        5 => Op::set_data(path, data.as_bytes(), rng.i32(0..3)),
        _ => Op::set_data(path, data.as_bytes(), -1),
    }
}
