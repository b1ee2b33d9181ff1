//! Restores the counters by which parents number their sequential children.
//!
//! Suppose a queue is restored with the single item `item-0000000500`. Its counter is then at 1, so
//! new items would sort before the old one. And creating number 500 would fail for as long as the
//! old item exists, because a failed create does not advance the counter.
//!
//! Corral has a request that raises counters. On other servers, [`advance`] repeatedly creates and
//! deletes a *placeholder* child, both in one multi, until the counter matches the source. No read
//! ever sees the placeholder, but watches fire.
//!
//! An [`Image`] is the copy of the subtree that is being restored.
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

/// The most placeholders to create without `--counters`. More would take long, and would evict the
/// history from which other clients replay missed events.
pub(super) const PLACEHOLDERS_DEFAULT_MAX: u64 = 5_000;

/// Ten digits without a leading zero are more likely a timestamp than a sequence number.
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
                if child.lifetime != Lifetime::Ephemeral
                    && let Some(parent) = image.parent(index)
                {
                    // A number at or above the counter was not issued by it, and may be a
                    // timestamp.
                    selected[parent] |= sequence_number(&child.suffix)
                        .is_some_and(|number| number < image.znodes[parent].counter);
                }
            }
        }
        selected
    }
}

/// Raises each counter above the numbers of its children, which may have been added by editing the
/// dump.
pub(super) fn raise_above_children(image: &mut Image) {
    for index in 0..image.znodes.len() {
        let number = sequence_number(&image.znodes[index].suffix).filter(|number| *number < TIME_LIKE_MIN);
        if let Some((parent, number)) = image.parent(index).zip(number) {
            let counter = &mut image.znodes[parent].counter;
            *counter = (number + 1).max(*counter);
        }
    }
}

/// The number at the end of a path that looks sequential.
pub(super) fn sequence_number(path: &str) -> Option<u32> {
    let digits = path.get(path.len().checked_sub(DIGITS)?..)?;
    if digits.starts_with('+') {
        return None;
    }
    digits.parse().ok()
}

/// The counter in a stat: `cversion = 2 × counter - children` (`proto/protocol.md`, "Stat rules").
pub(super) const fn counter_of(stat: &Stat) -> u32 {
    stat.cversion.wrapping_add(stat.num_children).cast_unsigned() / 2
}

/// The path of the placeholder.
pub(super) fn placeholder(parent: &str) -> String {
    child_path(parent, ".corral-counter")
}

/// Raises the counter of a parent to `wanted`, or slightly above if a batch is sent twice. Calls
/// `report` with the number of steps in each batch.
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

    // Make the placeholder ephemeral, so that nobody mistakes the record of its deletion for data
    // loss.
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
