//! Finds the znodes that are near a limit, and the subtree that is filling the memory.
//!
//! `corral status` warns of both. No record says which subtree has grown, so [`grown_subtree`]
//! infers that from a random sample of the znodes:
//!
//! 1. It sorts the sample by the time of the last write, and takes the most recently written znodes
//!    until they make up a quarter of the sample's memory. They count as the *growth*.
//! 2. It picks the deepest subtree that holds more than half of that growth.
//! 3. It extrapolates the size of that subtree from the sample.
use std::cmp::Reverse;
use std::collections::BTreeMap;

use machine::{Extent, NearLimit, ZNODE_BYTES};
use proto::path::{ancestors, is_within};
use proto::{ZnodePath, Zxid};

use crate::answer::{Cell, Evidence};
use crate::history::is_below;
use crate::inquiry::Inquiry;

/// The number of znodes sampled to represent the whole tree. Reading them holds the replica's lock
/// for a few milliseconds.
const SAMPLE_ZNODES: usize = 30_000;

/// The most recently written `1 / NEWEST_DIVISOR` of the memory counts as growth.
const NEWEST_DIVISOR: u64 = 4;

/// A subtree is reported only if it takes more than `1 / REPORTED_DIVISOR` of the replicated state.
/// Otherwise sessions or watches may have filled the memory instead.
const REPORTED_DIVISOR: u64 = 16;

/// What to do about a value or a list near its limit.
pub(crate) const SIZE_ADVICE: &str = "Java clients disconnect at a reply above `jute.maxbuffer`: shrink the \
                                      znode, or raise that limit in servers and clients.";

/// What to do about a sequence counter that is about to overflow.
pub(crate) const COUNTER_ADVICE: &str = "Sequence numbers turn negative at their end: recreate the parent.";

/// What to do about a subtree that fills the memory.
pub(crate) const LEAK_ADVICE: &str = "Delete what has leaked. A hard quota keeps it from growing again.";

/// Replaces [`LEAK_ADVICE`] if the members do not enforce quotas.
pub(crate) const LEAK_ADVICE_WITHOUT_QUOTAS: &str =
    "Delete what has leaked. Quotas reject nothing here, until all members restart with `enforceQuota=true`.";

/// Warnings about znodes near a limit, worst first. Returns those about sizes, and those about
/// sequence counters.
pub(crate) fn near_limits(inquiry: &Inquiry<'_>) -> (Vec<Evidence>, Vec<Evidence>) {
    let describe = |NearLimit { percent, path, extent }| {
        let (what, limit) = match extent {
            Extent::Value => ("value", "`jute.maxbuffer`"),
            Extent::List => ("list of children", "`jute.maxbuffer`"),
            Extent::Sequence => ("sequence counter", "its range"),
        };
        let path = if inquiry.viewer.is_operator { &*path } else { "a znode that only administrators see" };
        Evidence::recorded(None, format!("The {what} of {path} has reached {percent} % of {limit}."))
    };

    let near = inquiry.read(|machine| machine.near_limits(inquiry.context.config.clients.frame_bytes));
    let (counters, sizes): (Vec<_>, Vec<_>) =
        near.into_iter().partition(|znode| znode.extent == Extent::Sequence);
    (sizes.into_iter().map(describe).collect(), counters.into_iter().map(describe).collect())
}

/// Finds the deepest subtree that holds most of the newest data, and suggests a quota of half its
/// size. This needs only the replicated state, so it also works after a restart.
pub(crate) fn grown_subtree(inquiry: &Inquiry<'_>) -> Option<Evidence> {
    let (mut sample, stats) = inquiry.read(|machine| {
        let sample = machine.shuffled_znodes().take(SAMPLE_ZNODES).map(|(path, written, bytes)| {
            SampledZnode { path: path.clone(), written, data_bytes: bytes as u64 }
        });
        (Vec::from_iter(sample), machine.stats())
    });
    sample.sort_unstable_by_key(|znode| Reverse(znode.written));
    let root = subtree_with_most_growth(&sample)?;

    let extrapolate = |in_sample: u64| in_sample * stats.znodes as u64 / sample.len() as u64;
    let in_subtree = || sample.iter().filter(|znode| is_below(&znode.path, root));
    let znodes = extrapolate(in_subtree().count() as u64);
    let data = extrapolate(in_subtree().map(|znode| znode.data_bytes).sum());
    let memory = extrapolate(in_subtree().map(SampledZnode::memory).sum());

    let quotas = inquiry.read(|machine| Vec::from_iter(machine.quotas().map(|quota| quota.path)));
    let text = format!(
        "{root} has grown most, to about {} with {} znodes. {}",
        Cell::Bytes(memory),
        Cell::count(znodes),
        suggest_quota(root, znodes, data, &quotas)
    );

    (memory > stats.state_bytes / REPORTED_DIVISOR).then(|| Evidence::inferred(None, text))
}

/// A znode of the sample.
struct SampledZnode {
    path: ZnodePath,
    /// The zxid of its last write.
    written: Zxid,
    data_bytes: u64,
}

impl SampledZnode {
    /// Its estimated memory in bytes.
    fn memory(&self) -> u64 {
        ZNODE_BYTES + self.path.len() as u64 + self.data_bytes
    }
}

/// The deepest subtree below the root that holds more than half of the growth. `sample` must have
/// the most recently written znode first.
fn subtree_with_most_growth(sample: &[SampledZnode]) -> Option<&str> {
    let total: u64 = sample.iter().map(SampledZnode::memory).sum();

    let mut growth = 0;
    let mut by_subtree = BTreeMap::<&str, u64>::new();
    for znode in sample {
        if growth > total / NEWEST_DIVISOR {
            break;
        }
        growth += znode.memory();
        for above in ancestors(&znode.path) {
            *by_subtree.entry(above).or_default() += znode.memory();
        }
    }

    // Subtrees with more than half of the bytes are nested, so the last one is the deepest.
    let (root, _) = by_subtree.into_iter().rfind(|(root, bytes)| *root != "/" && 2 * bytes > growth)?;
    Some(root)
}

/// Suggests the command that sets a quota of half this size, unless one of the existing `quotas`
/// already covers the subtree.
fn suggest_quota(root: &str, znodes: u64, bytes: u64, quotas: &[String]) -> String {
    if let Some(outer) = quotas.iter().find(|path| is_within(root, path)) {
        return format!("It falls under the quota of {outer}, which `corral quota list` shows.");
    }

    let suggestion = format!(
        "Half of that is the quota `corral quota set '{}' --hard-znodes {} --hard-bytes {}`.",
        root.replace('\'', r"'\''"),
        znodes / 2 + 1,
        bytes / 2 + 1
    );
    match quotas.iter().filter(|path| is_within(path, root)).min() {
        Some(inner) => format!("{suggestion} Quotas cannot be nested, so first delete that of {inner}."),
        None => suggestion,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggestion_takes_existing_quotas_into_account() {
        for (existing, end) in [
            ("/a/bc", "'/a/b' --hard-znodes 6 --hard-bytes 51`."),
            ("/a/b/c", "first delete that of /a/b/c."),
            ("/a/b", "the quota of /a/b, which `corral quota list` shows."),
            ("/a", "the quota of /a, which `corral quota list` shows."),
        ] {
            let text = suggest_quota("/a/b", 10, 100, &[existing.to_owned()]);
            assert!(text.ends_with(end), "{text}");
        }
    }
}
