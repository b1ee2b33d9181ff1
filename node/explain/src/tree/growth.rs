//! Finds the znodes that are near a limit, and the subtree that is filling the memory.
use std::cmp::Reverse;
use std::collections::BTreeMap;

use machine::{Extent, NearLimit, ZNODE_BYTES};
use proto::ZnodePath;
use proto::path::{ancestors, is_within};

use crate::Inquiry;
use crate::answer::{Cell, Evidence};

/// The number of znodes sampled to represent the whole tree. Reading them holds the replica's lock
/// for a few milliseconds.
const SAMPLE_ZNODES: usize = 30_000;

/// The most recently written `1 / NEWEST_DIVISOR` of the memory counts as growth.
const NEWEST_DIVISOR: u64 = 4;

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
        let sample = machine.shuffled_znodes().take(SAMPLE_ZNODES);
        (
            Vec::from_iter(sample.map(|(path, written, bytes)| (path.clone(), written, bytes as u64))),
            machine.stats(),
        )
    });

    sample.sort_unstable_by_key(|(_, written, _)| Reverse(*written));
    let weight = |path: &ZnodePath, data: u64| ZNODE_BYTES + path.len() as u64 + data;
    let total: u64 = sample.iter().map(|(path, _, data)| weight(path, *data)).sum();

    let mut newest = 0;
    let mut by_subtree = BTreeMap::<&str, u64>::new();
    for (path, _, data) in &sample {
        if newest > total / NEWEST_DIVISOR {
            break;
        }
        newest += weight(path, *data);
        ancestors(path).for_each(|above| *by_subtree.entry(above).or_default() += weight(path, *data));
    }

    // Subtrees with more than half of the bytes are nested, so the last one is the deepest.
    let (root, _) = by_subtree.into_iter().rfind(|(root, bytes)| *root != "/" && 2 * bytes > newest)?;

    let scaled = |part: u64| part * stats.znodes as u64 / sample.len() as u64;
    let within = || sample.iter().filter(|(path, ..)| super::changes::is_below(path, root));
    let znodes = scaled(within().count() as u64);
    let data = scaled(within().map(|(.., data)| data).sum());
    let memory = scaled(within().map(|(path, _, data)| weight(path, *data)).sum());

    let quotas = inquiry.read(|machine| Vec::from_iter(machine.quotas().map(|quota| quota.path)));
    let text = format!(
        "{root} has grown most, to about {} with {} znodes. {}",
        Cell::Bytes(memory),
        Cell::count(znodes),
        suggest_quota(root, znodes, data, &quotas)
    );

    // Sessions or watches may have filled the memory instead.
    (memory > stats.state_bytes / (4 * NEWEST_DIVISOR)).then(|| Evidence::inferred(None, text))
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
