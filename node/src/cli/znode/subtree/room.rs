//! Checks that the writes of a plan fit within the request size, the memory limit and the quotas.
//!
//! The *plan* lists the changes that restore a subtree, whose znodes are identified by index. These
//! checks run before the first write, so that a load does not stop halfway.
use std::collections::BTreeSet;

use anyhow::{Result, bail, ensure};
use machine::{INDEXED_BYTES, PARENT_BYTES, ZNODE_BYTES, acl_bytes};
use node_remote::text::visible;
use proto::op::REQUEST_HEADER_BYTES;
use proto::path::ancestors;
use proto::request::Lifetime;

use super::writes::{Step, Writes};
use crate::cli::output::print_note;
use crate::cli::reason::Reason;
use crate::cli::znode::client::Client;
use crate::cli::znode::quota;

/// Fails if a single write or their total is too large. The server is known to accept requests of
/// `batch_bytes`.
pub(super) async fn check(client: &mut Client, writes: &Writes<'_>, batch_bytes: usize) -> Result<()> {
    let plan = writes.plan;
    let size =
        |step, index| writes.request(step, index, None).body.len() + plan.image.znodes[index].data.len();
    let largest = additions(writes).map(|(step, index, _)| (size(step, index), index)).max();
    if let Some((bytes, index)) = largest.filter(|(bytes, _)| *bytes > batch_bytes) {
        ensure!(
            client.accepts(bytes).await?,
            Reason::Refused.with(format_args!(
                "{} needs a request of {} bytes, which exceeds the server's `jute.maxbuffer`",
                plan.path(index),
                bytes + REQUEST_HEADER_BYTES
            ))
        );
    }

    check_memory(writes)?;
    check_quotas(client, writes).await
}

/// The writes that carry data, in order, each with its znode and the number of bytes that it adds.
fn additions(writes: &Writes<'_>) -> impl Iterator<Item = (Step, usize, i64)> {
    let added = |index| {
        let old = writes.plan.overwritten(index).map_or(0, |old| old.data_bytes);
        writes.plan.image.znodes[index].data.len() as i64 - i64::from(old)
    };
    let of_step = move |step| writes.znodes(step).into_iter().map(move |index| (step, index, added(index)));
    [Step::SetData, Step::Create].into_iter().flat_map(of_step)
}

/// Estimates how much the server's memory grows at its peak. Overwriting a znode may also free
/// memory.
fn check_memory(writes: &Writes<'_>) -> Result<()> {
    let plan = writes.plan;
    let Some(left) = plan.server.memory_left else { return Ok(()) };

    let mut sum = 0;
    let mut peak = 0;
    let mut acls = BTreeSet::new();
    for (step, index, data_bytes) in additions(writes) {
        let znode = &plan.image.znodes[index];
        // Each ACL is counted only once, because znodes share it.
        let is_new_acl = acls.insert(&znode.acl[..]);
        let overhead = ZNODE_BYTES
            + (plan.root.len() + znode.suffix.len()) as u64
            + PARENT_BYTES * u64::from(writes.gets_child[index])
            + INDEXED_BYTES * u64::from(znode.lifetime != Lifetime::Persistent)
            + acl_bytes(&znode.acl) * u64::from(is_new_acl);
        sum += data_bytes + if step == Step::Create { overhead as i64 } else { 0 };
        peak = peak.max(sum.max(0) as u64);
    }

    ensure!(
        peak <= left,
        Reason::Refused.with(format_args!(
            "the znodes need {} KiB of the servers' memory, and {} KiB are left: delete znodes, or raise \
             `corral.memoryMaxMiB`",
            peak.div_ceil(1024),
            left / 1024
        ))
    );
    Ok(())
}

/// Charges each write to the nearest hard quota. Exceeding one is an error if the server says that
/// it enforces quotas, and a warning if it does not say.
async fn check_quotas(client: &mut Client, writes: &Writes<'_>) -> Result<()> {
    let plan = writes.plan;
    if plan.server.enforces_quotas == Some(false) {
        return Ok(());
    }

    let mut quotas = match quota::room_around(client, &plan.root).await {
        Ok(quotas) if quotas.is_empty() => return Ok(()),
        Err(error) if Reason::of(&error) == Reason::NoAuth => {
            print_note("an ACL hides the quotas, so one of them may stop this command halfway");
            return Ok(());
        }
        quotas => quotas?,
    };

    for (step, index, bytes) in additions(writes) {
        let path = plan.path(index);
        let nearest = [path.as_str()]
            .into_iter()
            .chain(ancestors(&path))
            .find(|candidate| quotas.contains_key(*candidate));
        let Some(subject) = nearest else { continue };
        let Some([znodes_left, bytes_left]) = quotas.get_mut(subject) else { continue };

        let znodes = i64::from(step == Step::Create);
        for (left, added, unit) in [(znodes_left, znodes, "znodes"), (bytes_left, bytes, "bytes")] {
            *left = left.saturating_sub(added);
            if added > 0 && *left < 0 {
                let text = format!("{path} would exceed the hard quota of {subject} for {unit}");
                if plan.server.enforces_quotas.is_some() {
                    bail!(Reason::QuotaExceeded.with(text));
                }
                print_note(format_args!(
                    "{}: the command stops there if the server has `enforceQuota`",
                    visible(&text)
                ));
                return Ok(());
            }
        }
    }
    Ok(())
}
