//! Asks the server whether it would permit each write of a plan, before the first one is sent.
use std::collections::BTreeSet;

use anyhow::{Context as _, Result};
use proto::request::{CreateMode, Lifetime};
use proto::{Acl, Code, Op, Permissions};

use super::counters::placeholder;
use super::plan::{Plan, Presence};
use super::writes::{Step, Writes};
use crate::cli::reason::rejection;
use crate::cli::znode::client::Client;
use crate::cli::znode::probe;

const WITHOUT_COUNTERS: &str =
    "a version or a sequence counter cannot be restored (--counters none leaves them out)";

/// Fails if an ACL forbids a write, or if the server does not support an ACL scheme or TTL znodes.
pub(super) async fn check(client: &mut Client, writes: &Writes<'_>) -> Result<()> {
    check_creations(client, writes).await?;

    let plan = writes.plan;
    let lacks = |index: usize, permission| match plan.presences[index] {
        Presence::Present(found) => !found.public.may(permission),
        _ => false,
    };
    // Skip the znodes that the loader protects first, because it then has all permissions on them.
    let guarded = |step, permission| {
        let mut znodes = writes.znodes(step);
        znodes.retain(|index| lacks(*index, permission) && !writes.needs(Step::Protect, *index));
        znodes
    };
    require(client, plan, &guarded(Step::SetData, Permissions::WRITE), |index| {
        probe::write(&plan.path(*index))
    })
    .await?;

    let mut changed = writes.znodes(Step::SetAcl);
    let mut tried = BTreeSet::new();
    let acl = |index: &usize| &plan.image.znodes[*index].acl[..];
    changed.retain(|index| {
        plan.presences[*index] != Presence::Missing
            && (tried.insert(acl(index)) || lacks(*index, Permissions::ADMIN))
    });
    require(client, plan, &changed, |index| probe::acl_change(&plan.path(*index), acl(index))).await?;

    // A leaf that gets children could no longer be deleted and recreated, so raising its counters
    // needs a permission on the znode itself.
    let raise = |index: &usize| match writes.gets_child[*index] {
        true => probe::acl_change(&plan.path(*index), &[Acl::open()]),
        false => probe::raise(&plan.path(*index)),
    };
    require(client, plan, &guarded(Step::RaiseCounters, Permissions::ADMIN), raise)
        .await
        .context(WITHOUT_COUNTERS)?;
    check_placeholders(client, plan).await.context(WITHOUT_COUNTERS)
}

async fn check_creations(client: &mut Client, writes: &Writes<'_>) -> Result<()> {
    let plan @ Plan { image, presences, .. } = writes.plan;
    let mut parents = BTreeSet::new();
    let mut kinds = BTreeSet::new();
    let mut probes = Vec::new();
    // The most recent missing znode whose parent exists. Only such a path can be probed.
    let mut top = 0;

    for index in writes.znodes(Step::Create) {
        let znode = &image.znodes[index];
        let parent = image.parent(index);
        let is_top = parent.is_none_or(|parent| presences[parent] != Presence::Missing);
        top = if is_top { index } else { top };
        let is_new_kind = kinds.insert((&znode.acl[..], matches!(znode.lifetime, Lifetime::Ttl(_))));
        let is_new_parent = is_top && parents.insert(parent);
        if is_new_parent || is_new_kind {
            probes.push((index, top));
        }
    }

    let creation = |(index, top): &(usize, usize)| {
        let znode = &image.znodes[*index];
        probe::creation(
            &plan.path(*top),
            &znode.acl,
            CreateMode { lifetime: znode.lifetime, sequential: false },
        )
    };
    let refused = probe::refusals(client, &probes, creation).await?.pop_first();
    refused.map_or(Ok(()), |((index, _), code)| Err(failure_of(plan, *index, code)))
}

async fn check_placeholders(client: &mut Client, plan: &Plan<'_>) -> Result<()> {
    let mut parents =
        plan.select(|presence| matches!(presence, Presence::Present(found) if !found.public.may_fill()));
    parents.retain(|index| plan.advances_counter[*index] && !plan.raises_counters());
    let path = |parent: &usize| placeholder(&plan.path(*parent));
    let mode = CreateMode { lifetime: Lifetime::Ephemeral, sequential: false };
    require(client, plan, &parents, |parent| probe::creation(&path(parent), &[Acl::open()], mode)).await?;
    require(client, plan, &parents, |parent| probe::deletion(&path(parent))).await
}

async fn require(
    client: &mut Client,
    plan: &Plan<'_>,
    znodes: &[usize],
    probe: impl Fn(&usize) -> Op,
) -> Result<()> {
    let refused = probe::refusals(client, znodes, probe).await?.pop_first();
    refused.map_or(Ok(()), |(index, code)| Err(failure_of(plan, *index, code)))
}

/// The error for a write to this znode that the server rejected with `code`.
pub(super) fn failure_of(plan: &Plan<'_>, znode: usize, code: i32) -> anyhow::Error {
    let error = rejection(&plan.path(znode), code);
    match code == Code::Unimplemented.to_wire() {
        true => error.context("TTL znodes need `extendedTypesEnabled=true`"),
        false => error,
    }
}
