//! Gives Corral's data to ZooKeeper's servers during a rollback to ZooKeeper (`--back`).
//!
//! A rollback has five steps. [`plan`](super::plan) orders them, and this file does 1, 3 and 4:
//!
//! 1. While Corral still serves, check that the *old servers*, ZooKeeper's, can take the data.
//! 2. The members *retire*: each stops serving, and writes its state as a ZooKeeper snapshot, its
//!    *export*. A majority then promises not to serve again ([`Request::Release`]).
//! 3. Install the newest export on the old servers, in place of their data.
//! 4. Tell the members to discard their own data.
//! 5. Start ZooKeeper.
//!
//! A majority of the old servers is enough in step 3. Every election then includes a server with
//! the export, whose epoch is the highest, and the other servers receive its data.
//!
//! The [agent](crate::agent) on each host does the work there. The old servers are normally on the
//! members' hosts. If they are not, `old_via` is the operator's command that reaches them, such as
//! `ssh {host} sudo corral migrate /etc/zookeeper/conf/zoo.cfg`.
use std::collections::BTreeMap;

use anyhow::{Context as _, Result, ensure};
use futures_util::future::join_all;
use proto::MemberId;
use proto::Zxid;

use super::stop::old_hosts;
use super::{Answers, CommandTemplate, Coordinator};
use crate::agent::{AgentCommand, InstallReply, Installation};
use crate::record::Export;
use crate::report::Request;

/// For each old server that has answered, the export from which its data was created, if any.
type InstalledExports = BTreeMap<MemberId, Option<Export>>;

/// The replies of the old servers to one `Install` command.
#[derive(Default)]
struct Replies {
    /// What the servers had before the command.
    exports: InstalledExports,
    /// One error message for each host that has failed or refused.
    failures: Vec<String>,
    /// Whether one of those hosts would delete the TTL znodes.
    deletes_ttl_znodes: bool,
}

impl Coordinator {
    /// Checks that the old servers can take the data, before the members receive `request`. Only
    /// `Retire` and `Release` need a check.
    pub(super) async fn check_old_servers(
        &self,
        answers: &Answers,
        request: &Request,
        old_via: Option<&CommandTemplate>,
    ) -> Result<()> {
        let reports = || answers.overview.reports.values();
        let check = match request {
            // No member has retired yet, so a failure leaves Corral serving.
            Request::Retire if !answers.overview.is_rolling_back() => Installation::Check {
                epoch: reports().filter_map(|report| report.epoch).max(),
                has_ttl_znodes: reports().any(|report| report.has_ttl_znodes),
            },
            // Clients may have created TTL znodes since the first check. At this point the state is
            // final, and Corral can still resume.
            Request::Release if reports().flat_map(|report| &report.export).any(Export::has_ttl_znodes) => {
                Installation::Check { epoch: None, has_ttl_znodes: true }
            }
            _ => return Ok(()),
        };
        self.install(answers, old_via, check, &[]).await
    }

    /// Installs `newest`, the export of `member`. Only then do the members give up their data.
    ///
    /// An interrupted command may have installed the export of another member. That export is kept:
    /// it has all commits too, and ZooKeeper may have served from it since.
    pub(super) async fn hand_over(
        &self,
        answers: &Answers,
        member: MemberId,
        newest: &Export,
        old_via: Option<&CommandTemplate>,
    ) -> Result<()> {
        // Find out, without changing anything, how far an interrupted command has got.
        let installed = self.ask_old_servers(answers, old_via, Installation::Look, &[]).await?.exports;
        let of_this_ensemble: Vec<&Export> =
            installed.values().flatten().filter(|export| export.cluster == newest.cluster).collect();
        let on_majority =
            of_this_ensemble.iter().copied().find(|export| is_on_majority(answers, &installed, export));

        let export = if let Some(complete) = on_majority {
            self.say("copied", &format!("ZooKeeper has received zxid {} already", Zxid::new(complete.zxid)));
            complete
        } else {
            ensure!(
                !answers.overview.zookeeper_serves(),
                "ZooKeeper serves, but no majority of its servers is known to have Corral's data"
            );

            // Prefer an export whose installation has already begun.
            let (source, chosen) = find_member_with(answers, &of_this_ensemble).unwrap_or((member, newest));
            self.copy_export(answers, source, chosen, old_via).await?;
            chosen
        };

        export.warnings.iter().for_each(|warning| self.say("warning", warning));
        let holders = answers.overview.members(|report| report.has_data && report.runs());
        self.ask_and_report(answers, &holders, Request::Discard(Some(export.clone()))).await;
        Ok(())
    }

    /// Fetches the snapshot of `export` from `member`, and installs it on the old servers.
    async fn copy_export(
        &self,
        answers: &Answers,
        member: MemberId,
        export: &Export,
        old_via: Option<&CommandTemplate>,
    ) -> Result<()> {
        self.say("copying", &format!("zxid {} from member {member} to ZooKeeper", Zxid::new(export.zxid)));
        let host = answers.hosts.get(&member).context("the member is unknown")?;
        let snapshot = self.via.send(host, &AgentCommand::SendExport, &[]).await?;
        self.install(answers, old_via, Installation::Write(export.clone()), &snapshot).await
    }

    /// Asks the old servers to check or to write an export. That must succeed for a majority.
    async fn install(
        &self,
        answers: &Answers,
        old_via: Option<&CommandTemplate>,
        installation: Installation,
        snapshot: &[u8],
    ) -> Result<()> {
        let replies = self.ask_old_servers(answers, old_via, installation, snapshot).await?;
        replies.failures.iter().for_each(|line| self.say("warning", line));

        // Even one such server is too many, because its tree would differ from the others.
        ensure!(
            !replies.deletes_ttl_znodes,
            "each server of ZooKeeper needs `extendedTypesEnabled=true`: add it, and repeat the command"
        );

        let (done, missing) = partition_old_voters(answers, |id| replies.exports.contains_key(id));
        let has_majority = done.len() > missing.len();
        ensure!(has_majority, "the data of ZooKeeper's servers {missing:?} cannot be replaced");
        Ok(())
    }

    /// Sends `installation` to the agents on the hosts of all old servers, and collects the
    /// replies.
    async fn ask_old_servers(
        &self,
        answers: &Answers,
        old_via: Option<&CommandTemplate>,
        installation: Installation,
        snapshot: &[u8],
    ) -> Result<Replies> {
        let (via, hosts) = match old_via {
            Some(old_via) => (old_via, old_hosts(answers, |_| true)?),
            None => (&self.via, answers.hosts.values().cloned().collect()),
        };

        // On a member's host, the agent is started with the member's `zoo.cfg` instead of
        // ZooKeeper's.
        let command = AgentCommand::Install { installation, is_member: old_via.is_none() };
        let results = join_all(hosts.iter().map(|host| via.ask(host, &command, snapshot))).await;

        let mut replies = Replies::default();
        for (host, result) in hosts.iter().zip(results) {
            let reason = match result {
                Ok(InstallReply::Done(id, export)) => {
                    replies.exports.insert(id, export);
                    continue;
                }
                Ok(InstallReply::DeletesTtlZnodes { zoo_cfg }) => {
                    replies.deletes_ttl_znodes = true;
                    format!(
                        "ZooKeeper would delete the TTL znodes: add `extendedTypesEnabled=true` to {zoo_cfg}"
                    )
                }
                Err(error) => format!("{error:#}"),
            };
            replies.failures.push(format!("ZooKeeper on host {host} cannot take the data: {reason}"));
        }
        Ok(replies)
    }
}

/// Whether a majority of ZooKeeper's voters has the state of `export`.
fn is_on_majority(answers: &Answers, installed: &InstalledExports, export: &Export) -> bool {
    let has_export = |id: &MemberId| {
        installed.get(id).and_then(Option::as_ref).is_some_and(|present| present.has_same_state(export))
    };
    let (with, without) = partition_old_voters(answers, has_export);
    with.len() > without.len()
}

/// The first member whose export has the same state as one of `wanted`, with that member's export.
fn find_member_with<'a>(answers: &'a Answers, wanted: &[&Export]) -> Option<(MemberId, &'a Export)> {
    answers.overview.reports.values().find_map(|report| {
        let export = report.export.as_ref()?;
        let is_wanted = wanted.iter().any(|other| other.has_same_state(export));
        is_wanted.then_some((report.member, export))
    })
}

/// Splits ZooKeeper's voters into those that satisfy `condition` and those that do not.
fn partition_old_voters(
    answers: &Answers,
    condition: impl Fn(&MemberId) -> bool,
) -> (Vec<MemberId>, Vec<MemberId>) {
    let voters = answers.overview.old_servers().into_iter().filter(|(_, server)| server.is_voter);
    voters.map(|(id, _)| id).partition(condition)
}
