//! Sends the writes that restore a subtree on a server.
//!
//! A [`Plan`] has compared the subtree to restore (the *image*) with the server, and [`Writes`] has
//! divided the changes into [`Step`]s. [`Loader::prepare`] checks them, and [`Loader::run`]
//! performs one step after the other. A znode is identified by its index in the image.
//!
//! Each write either creates a znode or is conditional on the version that the plan saw, so it
//! never overwrites what another client has written since. Only one batch is in flight at a time.
//! That leaves most of the log's capacity to other clients, and only one batch in doubt if the
//! connection is lost.
use anyhow::{Result, bail, ensure};
use proto::jute::reply::read_stat;
use proto::{Code, Op};

use super::permission::{self, failure_of};
use super::plan::{AclMatch, Plan, Presence};
use super::writes::{Step, Writes};
use super::{counters, room};
use crate::cli::output::progress;
use crate::cli::reason::Reason;
use crate::cli::znode::client::{Client, next_batch};
use crate::cli::znode::walk::{Parts, read_znodes};

/// A plan that has passed all checks.
pub(super) struct Loader<'a> {
    client: &'a mut Client,
    writes: Writes<'a>,
    /// The size limit of one multi.
    batch_bytes: usize,
}

impl<'a> Loader<'a> {
    /// Runs every check that is possible without writing.
    pub(super) async fn prepare(client: &'a mut Client, plan: &'a Plan<'a>) -> Result<Self> {
        plan.check()?;
        check_parent(client, plan).await?;
        let writes = Writes::new(client, plan).await?;
        let batch_bytes = client.batch_bytes().await?;
        room::check(client, &writes, batch_bytes).await?;
        permission::check(client, &writes).await?;
        Ok(Self { client, writes, batch_bytes })
    }

    /// Performs all writes.
    pub(super) async fn run(mut self) -> Result<()> {
        let entries = match self.writes.temporary_entry {
            Some(_) => ", and its protected parents admit this login,",
            None => "",
        };
        self.client.unfinished =
            Some(format!("the subtree is incomplete{entries} until this command is repeated and succeeds"));

        self.perform(Step::Protect, "protecting znodes").await?;
        self.perform(Step::SetData, "replacing data").await?;
        self.perform(Step::Create, "creating znodes").await?;
        if self.writes.plan.raises_counters() {
            self.perform(Step::RaiseCounters, "raising versions and counters").await?;
        } else {
            self.advance_counters().await?;
        }
        self.perform(Step::SetAcl, "setting ACLs").await?;

        self.client.unfinished = None;
        Ok(())
    }

    /// Performs one step for all znodes that need it, in batches. `work` labels the progress bar.
    async fn perform(&mut self, step: Step, work: &'static str) -> Result<()> {
        let Self { client, writes, batch_bytes } = self;
        let znodes = writes.znodes(step);
        let progress = progress(work, Some(znodes.len() as u64));

        // The requests are built lazily, because their data may come from a temporary file. A
        // failed read ends them, and is returned after the earlier ones are sent.
        let has_data = matches!(step, Step::SetData | Step::Create);
        let mut read_result = Ok(());
        let request = |index: &usize| {
            let data = if has_data { writes.plan.image.data(*index) } else { Ok(None) };
            match data {
                Ok(data) => Some(writes.request(step, *index, data.as_deref())),
                Err(error) => {
                    read_result = Err(error);
                    None
                }
            }
        };
        let mut requests = znodes.iter().map_while(request).fuse().peekable();

        let mut remaining = &znodes[..];
        while let Some(batch) = next_batch(&mut requests, *batch_bytes) {
            let (batch_znodes, rest) = remaining.split_at(batch.len());
            let losses_before = client.lost_connections;
            // The position of the first failed write in the batch, and its error code.
            let failure = match step {
                Step::SetData | Step::Create => client.transact(&batch).await?,
                Step::RaiseCounters => client.transact(&[Op::raise_all_counters(&batch)]).await?,
                // A multi cannot contain ACL changes.
                Step::Protect | Step::SetAcl => {
                    let replies = client.call_all(batch).await?.into_iter();
                    replies.enumerate().find_map(|(at, reply)| Some((at, reply.err()?)))
                }
            };

            if let Some((at, code)) = failure {
                // A batch that was sent twice fails if its first copy was applied.
                let was_resent = client.lost_connections != losses_before;
                let is_applied = was_resent && are_done(client, writes, step, batch_znodes).await?;
                if !is_applied {
                    return Err(failure_of(writes.plan, batch_znodes[at], code));
                }
            }
            progress.inc(batch_znodes.len() as u64);
            remaining = rest;
        }

        drop(requests);
        read_result
    }

    /// Advances the sequence counters on a server that cannot set them: see [`counters`].
    async fn advance_counters(&mut self) -> Result<()> {
        let plan = self.writes.plan;
        let progress = progress("advancing sequence counters", Some(plan.placeholders()));
        for (index, znode) in
            plan.image.znodes.iter().enumerate().filter(|(at, _)| plan.advances_counter[*at])
        {
            let report = |steps| progress.inc(steps);
            counters::advance(self.client, &plan.path(index), znode.counter, self.batch_bytes, report)
                .await?;
        }
        Ok(())
    }
}

/// Checks the parent of the subtree, which is not part of the image.
async fn check_parent(client: &mut Client, plan: &Plan<'_>) -> Result<()> {
    let Some(parent) = proto::path::parent(&plan.root) else { return Ok(()) };
    let counter = match client.call(&Op::exists(parent, false)).await? {
        // Do not create it: a parent with an open ACL would let every client delete the subtree.
        Err(code) if code == Code::NoNode.to_wire() => {
            bail!(
                Reason::NoNode
                    .with(format_args!("the parent {parent} does not exist: load it too, or create it"))
            )
        }
        Err(_) => return Ok(()),
        Ok(body) => counters::counter_of(&read_stat(&body)?),
    };

    // If the root has a sequence number that the parent has not reached, the parent would issue it
    // again.
    let is_ahead_of_parent = counters::sequence_number(&plan.root)
        .is_some_and(|number| counter < number && number < counters::TIME_LIKE_MIN);
    let is_confirmed = plan.options.counters.is_some();
    let root_exists = plan.presences[0] != Presence::Missing;
    ensure!(
        !is_ahead_of_parent || is_confirmed || root_exists,
        Reason::Refused.with(format_args!(
            "{parent} would give the number of {} again: load that parent, or confirm with --counters all",
            plan.root
        ))
    );
    Ok(())
}

/// Whether this step has already been applied to these znodes, as far as their ACLs let us see.
async fn are_done(client: &mut Client, writes: &Writes<'_>, step: Step, znodes: &[usize]) -> Result<bool> {
    let plan = writes.plan;
    let paths = Vec::from_iter(znodes.iter().map(|index| plan.path(*index)));
    let found = read_znodes(client, &paths, Parts::ALL).await?;

    for ((index, path), found) in znodes.iter().zip(&paths).zip(found) {
        let is_done = match (Presence::of(path, &found, plan.image, *index)?, step) {
            (Presence::Missing | Presence::Skipped, _)
            | (_, Step::RaiseCounters)
            | (Presence::Unreadable, Step::Protect) => false,
            (Presence::Present(found), Step::Protect) => {
                let (_, planned_aversion) = writes.versions(*index);
                found.aversion == planned_aversion.wrapping_add(1)
                    && !found.public.may(proto::Permissions::READ)
            }
            (Presence::Unreadable, _) => true,
            (presence, Step::Create) => !presence.differs(),
            (Presence::Present(found), Step::SetData) => !found.has_other_data,
            (Presence::Present(found), Step::SetAcl) => {
                matches!(found.acl, AclMatch::Equal | AclMatch::Masked)
            }
        };
        if !is_done {
            return Ok(false);
        }
    }
    Ok(true)
}
