//! Restores the counters by which parents number their sequential children.
//!
//! A queue that returns with `item-0000000500` has a counter of 1. Its next items would sort in
//! front of the old ones, and number 500 would fail for as long as the old item exists, because a
//! failed create does not count.
//!
//! Corral has a request that raises counters. At other servers, the loader creates and deletes a
//! placeholder, both in one multi, until the counter is that of the source. No read sees the
//! placeholder, but watches fire.
use anyhow::Result;
use clap::ValueEnum;
use proto::jute::reply::read_stat;
use proto::op::MULTI_HEADER_BYTES;
use proto::request::{CreateMode, Lifetime};
use proto::{Acl, Code, Op, Stat};

use super::image::Image;
use crate::cli::reason::rejection;
use crate::cli::znode::client::{BATCH_OPERATIONS_MAX, Client};
use crate::cli::znode::walk::child_path;

/// Placeholders that are created without `--counters`. More take long, and displace the history
/// from which other clients get the events that they have missed.
pub(super) const PLACEHOLDERS_DEFAULT_MAX: u64 = 5_000;

/// Ten digits without a leading zero are more likely a time than a sequence number.
pub(super) const TIME_LIKE_MIN: u32 = 1_000_000_000;

/// Digits of a sequence number.
const DIGITS: usize = 10;

/// The parents whose counters are restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Counters {
    /// Those that have sequential children, such as queues
    Numbered,
    /// Also those whose children are gone, such as empty queues and generators of ids
    All,
    /// No counters and no versions: numbers repeat, and new children may sort before old ones
    None,
}

impl Counters {
    /// For each znode of the image, whether its counter is restored.
    pub(super) fn select(self, image: &Image) -> Vec<bool> {
        let mut selected = vec![self == Self::All; image.znodes.len()];
        if self == Self::Numbered {
            for (index, child) in image.znodes.iter().enumerate() {
                if let Some(parent) = image.parent(index).filter(|_| child.lifetime != Lifetime::Ephemeral) {
                    // A larger number does not come from the counter: it may be a time.
                    selected[parent] |=
                        sequence_number(&child.suffix).is_some_and(|it| it < image.znodes[parent].counter);
                }
            }
        }
        selected
    }
}

/// Raises each counter above the numbers of its children, which an editor may have added.
pub(super) fn raise_above_children(image: &mut Image) {
    for index in 0..image.znodes.len() {
        let number = sequence_number(&image.znodes[index].suffix).filter(|it| *it < TIME_LIKE_MIN);
        if let Some((parent, number)) = image.parent(index).zip(number) {
            let counter = &mut image.znodes[parent].counter;
            *counter = (number + 1).max(*counter);
        }
    }
}

/// The number at the end of a path that looks sequential.
pub(super) fn sequence_number(path: &str) -> Option<u32> {
    let digits = path.get(path.len().checked_sub(DIGITS)?..)?;
    digits.parse().ok().filter(|_| !digits.starts_with('+'))
}

/// The counter in a stat: `cversion = 2 × counter - children` (`docs/protocol.md`, "Stat rules").
pub(super) const fn counter_of(stat: &Stat) -> u32 {
    stat.cversion.wrapping_add(stat.num_children).cast_unsigned() / 2
}

/// The path of the placeholder.
pub(super) fn placeholder(parent: &str) -> String {
    child_path(parent, ".corral-counter")
}

/// Raises the counter of a parent to `wanted`, or a little more if a batch is sent twice. Passes
/// the steps of each batch to `report`.
pub(super) async fn advance(
    client: &mut Client,
    parent: &str,
    wanted: u32,
    batch_bytes: usize,
    report: impl Fn(u64),
) -> Result<()> {
    let current = match client.call(&Op::exists(parent, false)).await? {
        Ok(body) => counter_of(&read_stat(&body)?),
        // An empty container or TTL znode may have expired already.
        Err(code) if code == Code::NoNode.to_wire() => return Ok(()),
        Err(code) => return Err(rejection(parent, code)),
    };
    // It is ephemeral, so that nobody takes the record of its deletion for lost data.
    let placeholder = placeholder(parent);
    let mode = CreateMode { lifetime: Lifetime::Ephemeral, sequential: false };
    let step = [Op::create_znode(&placeholder, None, &[Acl::open()], mode), Op::delete(&placeholder)];
    let step_bytes: usize = step.iter().map(|write| MULTI_HEADER_BYTES + write.body.len()).sum();
    let steps_max =
        ((batch_bytes - MULTI_HEADER_BYTES) / step_bytes).clamp(1, BATCH_OPERATIONS_MAX / step.len());
    let mut left = wanted.saturating_sub(current) as usize;
    while left > 0 {
        let steps = left.min(steps_max);
        let writes = Vec::from_iter(std::iter::repeat_n(&step, steps).flatten().cloned());
        match client.transact(&writes).await? {
            Some((_, code)) if code == Code::NoNode.to_wire() => break,
            Some((_, code)) => return Err(rejection(&format!("the sequence counter of {parent}"), code)),
            None => report(steps as u64),
        }
        left -= steps;
    }
    Ok(())
}
