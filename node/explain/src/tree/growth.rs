//! Names the znodes that are near a limit, and the subtree that fills the memory.
use std::cmp::Reverse;
use std::collections::BTreeMap;

use machine::{Extent, NearLimit, ZNODE_BYTES};
use proto::ZnodePath;
use proto::path::{ancestors, is_within};

use crate::Inquiry;
use crate::answer::{Cell, Evidence};

/// Znodes that stand for the whole tree. Reading them holds the lock for a few milliseconds.
const SAMPLE_ZNODES: usize = 30_000;

/// The part of all memory that was written last, and so counts as growth.
const NEWEST_DIVISOR: u64 = 4;

/// What to do about a value or a list near its limit.
pub(crate) const SIZE_ADVICE: &str = "Java clients disconnect at a reply above `jute.maxbuffer`: shrink the \
                                      znode, or raise that limit in servers and clients.";

/// What to do about a sequence counter near its end.
pub(crate) const COUNTER_ADVICE: &str = "Sequence numbers turn negative at their end: recreate the parent.";

/// What to do about a subtree that fills the memory.
pub(crate) const LEAK_ADVICE: &str = "Delete what has leaked. A hard quota keeps it from growing again.";

/// The same, if the members do not enforce quotas.
pub(crate) const LEAK_ADVICE_WITHOUT_QUOTAS: &str =
    "Delete what has leaked. Quotas reject nothing here, until all members restart with `enforceQuota=true`.";

/// Warnings about the sizes, and about the counters, that are near a limit, worst first.
pub(crate) fn near_limits(ask: &Inquiry<'_>) -> (Vec<Evidence>, Vec<Evidence>) {
    let describe = |NearLimit { percent, path, extent }| {
        let (what, limit) = match extent {
            Extent::Value => ("value", "`jute.maxbuffer`"),
            Extent::List => ("list of children", "`jute.maxbuffer`"),
            Extent::Sequence => ("sequence counter", "its range"),
        };
        Evidence::recorded(None, format!("The {what} of {path} has reached {percent} % of {limit}."))
    };
    let near = ask.read(|machine| machine.near_limits(ask.context.config.clients.frame_bytes));
    let (counters, sizes): (Vec<_>, Vec<_>) = near.into_iter().partition(|it| it.extent == Extent::Sequence);
    (sizes.into_iter().map(describe).collect(), counters.into_iter().map(describe).collect())
}

/// Names the deepest subtree that has most of the newest data, and a quota of half its size. The
/// state itself tells that, so the answer outlasts restarts.
pub(crate) fn grown_subtree(ask: &Inquiry<'_>) -> Option<Evidence> {
    let (mut sample, stats) = ask.read(|machine| {
        let sample = machine.shuffled_znodes().take(SAMPLE_ZNODES);
        (
            Vec::from_iter(sample.map(|(path, written, bytes)| (path.clone(), written, bytes as u64))),
            machine.stats(),
        )
    });
    sample.sort_unstable_by_key(|(_, written, _)| Reverse(*written));
    let weight = |path: &ZnodePath, data: u64| ZNODE_BYTES + path.len() as u64 + data;
    let total: u64 = sample.iter().map(|(path, _, data)| weight(path, *data)).sum();
    let (mut newest, mut by_subtree) = (0, BTreeMap::<&str, u64>::new());
    for (path, _, data) in &sample {
        if newest > total / NEWEST_DIVISOR {
            break;
        }
        newest += weight(path, *data);
        ancestors(path).for_each(|above| *by_subtree.entry(above).or_default() += weight(path, *data));
    }
    // Those with a majority lie within each other, so the last is the deepest.
    let (root, _) = by_subtree.into_iter().rfind(|(root, bytes)| *root != "/" && 2 * bytes > newest)?;

    let scaled = |part: u64| part * stats.znodes as u64 / sample.len() as u64;
    let within = || sample.iter().filter(|(path, ..)| super::changes::is_below(path, root));
    let (znodes, data) = (scaled(within().count() as u64), scaled(within().map(|(.., data)| data).sum()));
    let memory = scaled(within().map(|(path, _, data)| weight(path, *data)).sum());
    let quotas = ask.read(|machine| Vec::from_iter(machine.quotas().map(|quota| quota.path)));
    let text = format!(
        "{root} has grown most, to about {} with {} znodes. {}",
        Cell::Bytes(memory),
        Cell::count(znodes),
        suggest_quota(root, znodes, data, &quotas)
    );
    // Sessions or watches may have filled the memory instead.
    (memory > stats.state_bytes / (4 * NEWEST_DIVISOR)).then(|| Evidence::inferred(None, text))
}

/// The command for a quota of half this size, unless one of the existing `quotas` is in its way.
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
