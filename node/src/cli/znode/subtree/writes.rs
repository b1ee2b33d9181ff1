//! Turns the plan for restoring a subtree into writes, in an order that is safe to interrupt.
//!
//! The [`Plan`] has compared the subtree to restore (the *image*) with the server. The *loader*,
//! which is this client, performs each [`Step`] for all znodes before it begins the next one. A
//! znode is identified by its index in the image.
//!
//! At no point can anyone but the loader read data that its own ACL would hide from them. This
//! holds for a znode's old data as well as its new data.
//!
//! For example, take a new parent whose ACL admits only Alice. It is created with an *interim ACL*:
//! its own, plus a *temporary entry* for the loader ([`access`]). Its children are created next,
//! and then its versions and its sequence counter are raised. The last step removes the temporary
//! entry.
use anyhow::Result;
use proto::request::{CreateMode, ZnodeCounters};
use proto::{Acl, Id, Op, Permissions};

use super::access::{self, PublicPermissions};
use super::plan::{AclMatch, Plan, Presence};
use crate::cli::znode::client::Client;
use crate::cli::znode::probe;

/// The kinds of write, in the order in which they are executed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// Gives an existing znode an ACL that hides what the next steps write.
    Protect,
    /// Overwrites the data of an existing znode.
    SetData,
    /// Creates a missing znode.
    Create,
    /// Raises the versions and the sequence counter to those of the image. Runs after the children
    /// are created, because an empty container with a nonzero counter is deleted.
    RaiseCounters,
    /// Gives a znode its final ACL.
    SetAcl,
}

/// The writes of a plan.
pub(super) struct Writes<'a> {
    pub(super) plan: &'a Plan<'a>,
    /// The ACL entry that lets the loader finish a znode: see [`access`].
    pub(super) temporary_entry: Option<Acl>,
    /// For each znode, whether a child is created.
    pub(super) gets_child: Vec<bool>,
    /// For each znode, whether it is created with the temporary entry.
    needs_entry: Vec<bool>,
    /// The unreadable znodes whose versions or counters an interrupted run may have left too low,
    /// sorted.
    unreadable_to_raise: Vec<usize>,
}

impl<'a> Writes<'a> {
    /// Decides which steps each znode needs. Asks the server where that depends on an ACL.
    pub(super) async fn new(client: &mut Client, plan: &'a Plan<'a>) -> Result<Self> {
        let none = vec![false; plan.presences.len()];
        let mut writes = Self {
            plan,
            temporary_entry: None,
            gets_child: none.clone(),
            needs_entry: none,
            unreadable_to_raise: Vec::new(),
        };

        for parent in writes.znodes(Step::Create).into_iter().filter_map(|index| plan.image.parent(index)) {
            writes.gets_child[parent] = true;
        }

        writes.find_locked_znodes(client).await?;
        if writes.needs_entry.contains(&true) || !writes.znodes(Step::Protect).is_empty() {
            writes.temporary_entry = access::temporary_entry(client).await?;
        }
        if writes.temporary_entry.is_none() {
            writes.needs_entry.fill(false);
        }

        // The counters of an unreadable znode are unknown, so raise them wherever the server
        // permits it.
        let mut unreadable =
            plan.select(|presence| presence == Presence::Unreadable && plan.raises_counters());
        unreadable.retain(|index| {
            let znode = &plan.image.znodes[*index];
            znode.counter > 0 || znode.version > 0 || znode.aversion > 0
        });
        let refused = probe::refusals(client, &unreadable, |index| probe::raise(&plan.path(*index))).await?;
        let unreadable_to_raise =
            unreadable.iter().filter(|index| !refused.contains_key(index)).copied().collect();
        Ok(Self { unreadable_to_raise, ..writes })
    }

    /// Finds the new znodes that the loader could not finish under their own ACL, and sets
    /// `needs_entry` for them.
    async fn find_locked_znodes(&mut self, client: &mut Client) -> Result<()> {
        let plan = self.plan;
        let mut leaves = Vec::new();
        for index in self.znodes(Step::Create) {
            let public = PublicPermissions::of(&plan.image.znodes[index].acl);
            let needs_placeholders = plan.advances_counter[index] && !plan.raises_counters();
            let creates_below = self.gets_child[index] || needs_placeholders;
            let lacks_admin = self.needs(Step::RaiseCounters, index) && !public.may(Permissions::ADMIN);
            self.needs_entry[index] = creates_below && (lacks_admin || !public.may_manage_children());
            let parent_exists =
                plan.image.parent(index).is_none_or(|parent| plan.presences[parent] != Presence::Missing);
            if lacks_admin && !creates_below && parent_exists {
                leaves.push(index);
            }
        }

        // A client may raise the versions and the counter of a leaf that it could delete.
        let refused = probe::refusals(client, &leaves, |leaf| probe::deletion(&plan.path(*leaf))).await?;
        for index in refused.into_keys() {
            self.needs_entry[*index] = true;
        }
        Ok(())
    }

    /// The znodes that need this step, in the order of their writes.
    pub(super) fn znodes(&self, step: Step) -> Vec<usize> {
        let all = (0..self.plan.presences.len()).filter(|index| self.needs(step, *index));
        // Lock a parent only after everything below it is finished, so that a second run needs no
        // access to it.
        if step == Step::SetAcl { all.rev().collect() } else { all.collect() }
    }

    /// Whether a znode needs this step.
    pub(super) fn needs(&self, step: Step, index: usize) -> bool {
        let plan = self.plan;
        let znode = &plan.image.znodes[index];
        let overwritten = plan.overwritten(index);
        let gets_data = overwritten.is_some_and(|found| found.has_other_data);
        let gets_acl = overwritten.is_some_and(|found| found.acl == AclMatch::Other);

        match (step, plan.presences[index]) {
            (_, Presence::Skipped) => false,
            (Step::Protect, _) => {
                gets_acl
                    && (gets_data || self.gets_child[index])
                    && !PublicPermissions::of(&znode.acl).may(Permissions::READ)
            }
            (Step::SetData, _) => gets_data,
            (Step::Create, presence) => presence == Presence::Missing,
            (Step::RaiseCounters, Presence::Unreadable) => {
                self.unreadable_to_raise.binary_search(&index).is_ok()
            }
            (Step::RaiseCounters, _) => {
                plan.raises_counters()
                    && (plan.advances_counter[index]
                        || plan.has_lower_version(index)
                        || self.raised_aversion(index).is_some())
            }
            (Step::SetAcl, Presence::Present(found)) => gets_acl || found.acl == AclMatch::Unfinished,
            (Step::SetAcl, _) => self.needs_entry[index],
        }
    }

    /// The request for one step of a znode, with this data.
    pub(super) fn request(&self, step: Step, index: usize, data: Option<&[u8]>) -> Op {
        let plan = self.plan;
        let path = plan.path(index);
        let znode = &plan.image.znodes[index];
        let (version, aversion) = self.versions(index);
        let mode = CreateMode { lifetime: znode.lifetime, sequential: false };
        let is_unreadable = plan.presences[index] == Presence::Unreadable;

        match step {
            Step::Protect => Op::set_acl_entries(&path, &self.interim_acl(index), aversion),
            Step::SetData => Op::set_nullable_data(&path, data, version),
            Step::Create if self.needs_entry[index] => {
                Op::create_znode(&path, data, &self.interim_acl(index), mode)
            }
            Step::Create => Op::create_znode(&path, data, &znode.acl, mode),
            // The server never lowers a number, so 0 leaves it unchanged.
            Step::RaiseCounters => Op::raise_counters(&ZnodeCounters {
                path: path.into(),
                version: if is_unreadable || plan.has_lower_version(index) {
                    znode.version.max(0)
                } else {
                    0
                },
                aversion: self.raised_aversion(index).unwrap_or(0),
                sequence: if is_unreadable || plan.advances_counter[index] {
                    znode.counter.cast_signed()
                } else {
                    0
                },
            }),
            Step::SetAcl => {
                let aversion = self.raised_aversion(index).unwrap_or_else(|| self.interim_aversion(index));
                Op::set_acl_entries(&path, &znode.acl, aversion)
            }
        }
    }

    /// The data version and the ACL version that the plan saw.
    pub(super) fn versions(&self, index: usize) -> (i32, i32) {
        match self.plan.presences[index] {
            Presence::Present(found) => (found.version, found.aversion),
            _ => (0, 0),
        }
    }

    /// The ACL of a znode until its last step.
    fn interim_acl(&self, index: usize) -> Vec<Acl> {
        // If the old data is secret, the znode's new ACL must not expose it before it is
        // overwritten.
        let has_old_secret = self
            .plan
            .overwritten(index)
            .is_some_and(|old| old.has_other_data && !old.public.may(Permissions::READ));
        // An ACL must not be empty, and the super user has no temporary entry.
        let nobody = [Acl { permissions: Permissions::from_bits(0), id: Id::anyone() }];
        let own = if has_old_secret { &nobody[..] } else { &self.plan.image.znodes[index].acl[..] };
        own.iter().chain(&self.temporary_entry).cloned().collect()
    }

    /// The ACL version of a znode after [`Step::Protect`].
    fn interim_aversion(&self, index: usize) -> i32 {
        let (_, aversion) = self.versions(index);
        aversion.wrapping_add(self.needs(Step::Protect, index).into())
    }

    /// The value to raise the ACL version to, if any, so that it ends up as in the image.
    fn raised_aversion(&self, index: usize) -> Option<i32> {
        // The final `SetAcl` adds one.
        let wanted =
            self.plan.image.znodes[index].aversion.saturating_sub(self.needs(Step::SetAcl, index).into());
        let is_kept = self.plan.presences[index].differs() && self.plan.overwritten(index).is_none();
        let is_behind = || (0..wanted).contains(&self.interim_aversion(index));
        (self.plan.raises_counters() && !is_kept && is_behind()).then_some(wanted)
    }
}
