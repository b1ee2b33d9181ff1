//! Enforces quota limits and updates quota usage.
//!
//! A quota is a pair of znodes below `/zookeeper/quota`: one with its limits, and one with its
//! *usage*, the number of znodes and bytes in the subtree. Clients can read and write both. The
//! usage changes in the same transaction as the znodes that it counts, without a new version, a new
//! time or an event. To *recount* is to compute it again by walking the subtree.

use std::collections::{BTreeMap, BTreeSet};

use proto::{Code, ZnodePath, path};

use super::Txn;
use super::undo::Undo;
use crate::outcome::OverQuota;
use crate::quota::{self, QuotaLimit, QuotaLimits, StatsTrack};

/// Refuses data for a quota znode that would silently limit nothing.
pub(super) fn check_syntax(txn: &Txn<'_>, path: &str, data: Option<&[u8]>) -> Result<(), Code> {
    let is_refused = txn.features.checks_quota_limits && quota::is_mistyped(path, data);
    if is_refused { Err(Code::BadArguments) } else { Ok(()) }
}

/// A change of usage.
#[derive(Clone, Copy)]
pub(super) struct UsageDelta {
    /// Number of znodes.
    pub(super) count: i64,
    /// Bytes of data.
    pub(super) bytes: i64,
}

impl UsageDelta {
    /// The usage of one znode with this data.
    pub(super) fn of(data: Option<&[u8]>) -> Self {
        Self { count: 1, bytes: len(data) }
    }

    /// The change when a znode's data is replaced.
    pub(super) fn between(before: Option<&[u8]>, after: Option<&[u8]>) -> Self {
        Self { count: 0, bytes: len(after) - len(before) }
    }

    /// The opposite change.
    pub(super) fn negated(self) -> Self {
        Self { count: -self.count, bytes: -self.bytes }
    }
}

fn len(data: Option<&[u8]>) -> i64 {
    data.map_or(0, <[u8]>::len) as i64
}

/// Rejects a write that exceeds a hard limit of the nearest quota, if quotas are enforced. An
/// exceeded soft limit is only recorded. Writes that add nothing always pass, so that a client can
/// get back below a limit.
pub(super) fn check_limits(txn: &mut Txn<'_>, path: &str, added: UsageDelta) -> Result<(), Code> {
    if !txn.flags.contains(crate::entry_flags::EntryFlags::QUOTA_ENFORCED) {
        return Ok(());
    }
    let Some(quota_path) = txn.tree.quota_of(path) else { return Ok(()) };
    let Some(limits) = txn.tree.get(&quota::limits_path(quota_path)) else { return Ok(()) };
    let limits = QuotaLimits::parse(limits.data.as_deref());
    if limits == QuotaLimits::default() {
        return Ok(());
    }

    // A quota without a usage znode counts nothing, as in ZooKeeper.
    let Some(usage_znode) = txn.tree.get(&quota::stats_path(quota_path)) else { return Ok(()) };
    let usage = match StatsTrack::parse_usage(usage_znode.data.as_deref()) {
        Some(usage) => usage,
        None => count(txn, quota_path),
    };

    let exceeds = |limit: Option<QuotaLimit>, used: i64, added: i64| {
        limit.filter(|limit| added > 0 && used.saturating_add(added) > limit.max)
    };
    let count = exceeds(limits.count, usage.count, added.count);
    let bytes = exceeds(limits.bytes, usage.bytes, added.bytes);
    // Report a hard limit rather than a soft one.
    let (limit, resource) = match (count, bytes) {
        (None, None) => return Ok(()),
        (Some(count), _) if count.hard => (count, "count"),
        (_, Some(bytes)) => (bytes, "bytes"),
        (Some(count), None) => (count, "count"),
    };

    if txn.over_quota.is_none() {
        txn.over_quota = Some(Box::new(OverQuota { path: quota_path.to_owned(), resource, limit }));
    }
    if limit.hard { Err(Code::QuotaExceeded) } else { Ok(()) }
}

/// Adds a created znode to the usage of its quota. If the znode itself defines a quota, starts that
/// quota.
pub(super) fn add_created(txn: &mut Txn<'_>, path: &ZnodePath, usage: UsageDelta) {
    match quota::stats_subject(path).or_else(|| quota::limits_subject(path)) {
        // A usage znode that is older than the limits was not updated until now.
        Some(quota_path) => recount(txn, quota_path),
        None => add_usage(txn, path, usage),
    }
}

/// Removes a deleted znode from the usage of its quota. If the znode itself defined a quota, ends
/// that quota.
pub(super) fn remove_deleted(txn: &mut Txn<'_>, path: &ZnodePath, usage: UsageDelta) {
    let Some(quota_path) = quota::limits_subject(path) else {
        return add_usage(txn, path, usage.negated());
    };

    // The next outer quota now counts the znodes of the deleted quota.
    let Some(outer) = path::parent(quota_path).and_then(|above| txn.tree.quota_of(above)) else { return };
    if let Some(to_recount) = &mut txn.outer_quotas {
        to_recount.insert(outer.to_owned());
    } else {
        recount(txn, outer);
    }
}

/// Deletes many znodes, and recounts each affected outer quota only once at the end. One session
/// may own thousands of nested quotas. No znode is read twice.
pub(super) fn recount_after(txn: &mut Txn<'_>, delete: impl FnOnce(&mut Txn<'_>)) {
    txn.outer_quotas = Some(BTreeSet::new());
    delete(txn);

    let mut counted = BTreeMap::new();
    // Innermost quotas first.
    for outer in txn.outer_quotas.take().unwrap_or_default().into_iter().rev() {
        // The quota may have been deleted too.
        if txn.tree.get(&quota::limits_path(&outer)).is_some() && is_counted(txn, &outer) {
            let (count, bytes) = txn.tree.count_subtree(&outer, &counted);
            write_usage(txn, &outer, &StatsTrack::usage(count, bytes));
            counted.insert(outer, (count, bytes));
        }
    }
}

/// Recounts a quota after a client has written an invalid usage, so that not every rejected write
/// has to recount.
pub(super) fn recount_if_invalid(txn: &mut Txn<'_>, path: &str, data: Option<&[u8]>) {
    if let Some(quota_path) = quota::stats_subject(path)
        && StatsTrack::parse_usage(data).is_none()
    {
        recount(txn, quota_path);
    }
}

/// Adds a change to the usage of the nearest quota.
pub(super) fn add_usage(txn: &mut Txn<'_>, path: &str, added: UsageDelta) {
    let Some(quota_path) = txn.tree.quota_of(path) else { return };
    let Some((usage_path, znode)) = txn.tree.find(&quota::stats_path(quota_path)) else { return };
    let Some(mut usage) = StatsTrack::parse_usage(znode.data.as_deref()) else {
        return recount(txn, quota_path);
    };

    let usage_path = usage_path.clone();
    usage.count = usage.count.saturating_add(added.count);
    usage.bytes = usage.bytes.saturating_add(added.bytes);
    if !usage.is_complete() {
        // A client has written a usage that was too small, and the sum is -1, which means "no
        // value".
        return recount(txn, quota_path);
    }
    write_usage_znode(txn, usage_path, &usage);
}

/// Whether a quota has a usage znode.
fn is_counted(txn: &Txn<'_>, quota_path: &str) -> bool {
    txn.tree.get(&quota::stats_path(quota_path)).is_some()
}

/// Recounts the usage of a quota, if it has a usage znode.
fn recount(txn: &mut Txn<'_>, quota_path: &str) {
    if is_counted(txn, quota_path) {
        let usage = count(txn, quota_path);
        write_usage(txn, quota_path, &usage);
    }
}

/// Writes the usage of a quota, if it has a usage znode.
fn write_usage(txn: &mut Txn<'_>, quota_path: &str, usage: &StatsTrack) {
    if let Some((usage_path, _)) = txn.tree.find(&quota::stats_path(quota_path)) {
        let usage_path = usage_path.clone();
        write_usage_znode(txn, usage_path, usage);
    }
}

fn count(txn: &mut Txn<'_>, quota_path: &str) -> StatsTrack {
    let (count, bytes) = txn.tree.count_subtree(quota_path, &BTreeMap::new());
    txn.znodes_counted = txn.znodes_counted.saturating_add(usize::try_from(count).unwrap_or(usize::MAX));
    StatsTrack::usage(count, bytes)
}

fn write_usage_znode(txn: &mut Txn<'_>, usage_path: ZnodePath, usage: &StatsTrack) {
    let before = txn.tree.put_usage(&usage_path, Some(usage.to_text().into_bytes().into()));
    txn.record_undo(|| Undo::Usage { path: usage_path, before });
}
