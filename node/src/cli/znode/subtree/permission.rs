//! Asks the server whether it would permit each write of a plan, before the first one is sent.
//!
//! The [`Plan`] lists the changes that restore a subtree, whose znodes are identified by index.
//! Each question is a [`probe`]: a write that is made to fail after the server has checked the ACL.
//! To save requests, most writes that an ACL permits to every client are not probed.
use std::collections::BTreeSet;

use anyhow::{Context as _, Result};
use proto::request::{CreateMode, Lifetime};
use proto::{Acl, Op, Permissions};

use super::counters::placeholder;
use super::plan::{Plan, Presence};
use super::writes::{Step, Writes};
use crate::cli::reason::rejection_of_creation;
use crate::cli::znode::client::Client;
use crate::cli::znode::probe;

const WITHOUT_COUNTERS: &str =
    "a version or a sequence counter cannot be restored (--counters none leaves them out)";

/// Fails if an ACL forbids a write, or if the server does not support an ACL scheme or TTL znodes.
pub(super) async fn check(client: &mut Client, writes: &Writes<'_>) -> Result<()> {
    check_creations(client, writes).await?;
    check_data_writes(client, writes).await?;
    check_acl_changes(client, writes).await?;
    check_counter_raises(client, writes).await.context(WITHOUT_COUNTERS)?;
    check_placeholders(client, writes.plan).await.context(WITHOUT_COUNTERS)
}

async fn check_data_writes(client: &mut Client, writes: &Writes<'_>) -> Result<()> {
    let plan = writes.plan;
    let znodes = restricted_znodes(writes, Step::SetData, Permissions::WRITE);
    require(client, plan, &znodes, |index| probe::write(&plan.path(*index))).await
}

/// Probes each new ACL once, and each existing znode whose ACL not every client may change.
async fn check_acl_changes(client: &mut Client, writes: &Writes<'_>) -> Result<()> {
    let plan = writes.plan;
    let acl = |index: &usize| &plan.image.znodes[*index].acl[..];

    let mut seen_acls = BTreeSet::new();
    let mut znodes = Vec::new();
    for index in writes.znodes(Step::SetAcl) {
        if plan.presences[index] == Presence::Missing {
            continue;
        }

        let is_new_acl = seen_acls.insert(acl(&index));
        if is_new_acl || is_restricted(plan, index, Permissions::ADMIN) {
            znodes.push(index);
        }
    }
    require(client, plan, &znodes, |index| probe::acl_change(&plan.path(*index), acl(index))).await
}

async fn check_counter_raises(client: &mut Client, writes: &Writes<'_>) -> Result<()> {
    let plan = writes.plan;
    let znodes = restricted_znodes(writes, Step::RaiseCounters, Permissions::ADMIN);

    // A client may raise the counters of a leaf that it could delete and recreate. A leaf that gets
    // children loses that exemption, so it needs the permission on the znode itself.
    let raise = |index: &usize| {
        if writes.gets_child[*index] {
            probe::acl_change(&plan.path(*index), &[Acl::open()])
        } else {
            probe::raise(&plan.path(*index))
        }
    };
    require(client, plan, &znodes, raise).await
}

/// Whether a znode exists, and its ACL does not give this permission to every client.
fn is_restricted(plan: &Plan<'_>, index: usize, permission: Permissions) -> bool {
    matches!(plan.presences[index], Presence::Present(found) if !found.public.may(permission))
}

/// The znodes of a step on which the loader may lack this permission. Those whose ACL it replaces
/// first ([`Step::Protect`]) are left out, because it then has all permissions on them.
fn restricted_znodes(writes: &Writes<'_>, step: Step, permission: Permissions) -> Vec<usize> {
    let mut znodes = writes.znodes(step);
    znodes.retain(|index| {
        is_restricted(writes.plan, *index, permission) && !writes.needs(Step::Protect, *index)
    });
    znodes
}

/// Probes one creation below each existing parent, and one for each combination of ACL and TTL,
/// which the server may not support.
async fn check_creations(client: &mut Client, writes: &Writes<'_>) -> Result<()> {
    let plan @ Plan { image, presences, .. } = writes.plan;
    let mut parents = BTreeSet::new();
    let mut kinds = BTreeSet::new();
    // Pairs of the znode whose ACL and lifetime are probed, and the znode at whose path that is
    // done.
    let mut probes = Vec::new();
    // The most recent missing znode whose parent exists. Only such a path can be probed.
    let mut top = 0;

    for index in writes.znodes(Step::Create) {
        let znode = &image.znodes[index];
        let parent = image.parent(index);
        let is_top = parent.is_none_or(|parent| presences[parent] != Presence::Missing);
        if is_top {
            top = index;
        }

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

/// Probes the creation and deletion of the child that advances a counter: see [`super::counters`].
async fn check_placeholders(client: &mut Client, plan: &Plan<'_>) -> Result<()> {
    let mut parents = plan.select(
        |presence| matches!(presence, Presence::Present(found) if !found.public.may_manage_children()),
    );
    parents.retain(|index| plan.advances_counter[*index] && !plan.raises_counters());
    let path = |parent: &usize| placeholder(&plan.path(*parent));
    let mode = CreateMode { lifetime: Lifetime::Ephemeral, sequential: false };
    require(client, plan, &parents, |parent| probe::creation(&path(parent), &[Acl::open()], mode)).await?;
    require(client, plan, &parents, |parent| probe::deletion(&path(parent))).await
}

/// Fails if the server refuses the probe for one of these znodes.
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
    rejection_of_creation(&plan.path(znode), code)
}
