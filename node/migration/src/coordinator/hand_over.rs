//! Installs the export of a retired member on ZooKeeper's servers, for the way back.
//!
//! A majority of the servers is enough. Every election then includes a server with the export,
//! whose epoch is the highest, and the other servers receive its data.
use proto::MemberId;
use std::collections::BTreeMap;

use anyhow::{Context as _, Result, bail, ensure};
use futures_util::future::join_all;
use proto::Zxid;

use super::stop::old_hosts;
use super::{Answers, CommandTemplate, Coordinator};
use crate::agent::{AgentCommand, DELETES_TTL_ZNODES, InstallReply, Installation, ttl_refusal};
use crate::record::Export;
use crate::report::Request;

/// The replies of the old servers to one `Install` command.
#[derive(Default)]
struct Replies {
    /// For each server that has answered, the export that it had before.
    exports: BTreeMap<MemberId, Option<Export>>,
    /// One error message for each host that has failed or refused.
    failures: Vec<String>,
    /// Whether one of those hosts would delete the TTL znodes.
    deletes_ttl_znodes: bool,
}

impl Coordinator {
    /// Checks that the old servers can take the data, before the members receive `request`.
    pub(super) async fn check_old_servers(
        &self,
        answers: &Answers,
        request: &Request,
        old_via: Option<&CommandTemplate>,
    ) -> Result<()> {
        let reports = || answers.overview.reports.values();
        let check = match request {
            // Corral still serves.
            Request::Retire if !answers.overview.is_going_back() => Installation::Check {
                epoch: reports().filter_map(|report| report.epoch).max(),
                has_ttl_znodes: reports().any(|report| report.has_ttl_znodes),
                reads_refusal: true,
            },
            // Clients may have written since the first check. At this point the state is final, and
            // Corral can still resume.
            Request::Release if reports().flat_map(|report| &report.export).any(Export::has_ttl_znodes) => {
                Installation::Check { epoch: None, has_ttl_znodes: true, reads_refusal: true }
            }
            _ => return Ok(()),
        };
        self.install(answers, old_via, check, &[]).await
    }

    /// Installs the export of `member`. Only then do the members give up their data.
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
        let before = self.ask_old_servers(answers, old_via, Installation::Look, &[]).await?.exports;
        let installed = before.values().flatten().filter(|export| export.cluster == newest.cluster);
        let is_complete = |export: &&Export| {
            let has_export = |id: &MemberId| {
                before.get(id).and_then(Option::as_ref).is_some_and(|other| other.has_same_state(export))
            };
            lacking_majority(answers, has_export).is_none()
        };

        let export = if let Some(export) = installed.clone().find(is_complete) {
            self.say("copied", &format!("ZooKeeper has received zxid {} already", Zxid::new(export.zxid)));
            export
        } else {
            ensure!(
                !answers.overview.zookeeper_serves(),
                "ZooKeeper serves, but no majority of its servers is known to have Corral's data"
            );

            // Prefer an export whose installation has already begun.
            let mut own = answers
                .overview
                .reports
                .values()
                .filter_map(|report| Some((report.member, report.export.as_ref()?)));
            let begun = own.find(|(_, own)| installed.clone().any(|export| export.has_same_state(own)));
            let (member, export) = begun.unwrap_or((member, newest));
            self.say(
                "copying",
                &format!("zxid {} from member {member} to ZooKeeper", Zxid::new(export.zxid)),
            );
            let source = answers.hosts.get(&member).context("the member is unknown")?;
            let snapshot = self.via.send(source, &AgentCommand::SendExport, &[]).await?;
            self.install(answers, old_via, Installation::Write(export.clone()), &snapshot).await?;
            export
        };

        export.warnings.iter().for_each(|warning| self.say("warning", warning));
        let holders = answers.overview.members(|report| report.has_data && report.runs());
        self.ask_and_report(answers, &holders, Request::Discard(Some(export.clone()))).await;
        Ok(())
    }

    /// Sends an installation to the old servers. It must succeed for a majority.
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
        match lacking_majority(answers, |id| replies.exports.contains_key(id)) {
            Some(missing) => bail!("the data of ZooKeeper's servers {missing:?} cannot be replaced"),
            None => Ok(()),
        }
    }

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

        let command = AgentCommand::Install { installation, is_member: old_via.is_none() };
        let results = join_all(hosts.iter().map(|host| via.ask(host, &command, snapshot))).await;
        let mut replies = Replies::default();
        for (host, result) in hosts.iter().zip(results) {
            let (reason, deletes_ttl_znodes) = match result {
                Ok(InstallReply::Done(id, export)) => {
                    replies.exports.insert(id, export);
                    continue;
                }
                Ok(InstallReply::DeletesTtlZnodes { zoo_cfg }) => (ttl_refusal(&zoo_cfg), true),
                // The agent of an older build reports this only as an error message.
                Err(error) => (format!("{error:#}"), error.to_string().contains(DELETES_TTL_ZNODES)),
            };
            replies.deletes_ttl_znodes |= deletes_ttl_znodes;
            replies.failures.push(format!("ZooKeeper on host {host} cannot take the data: {reason}"));
        }
        Ok(replies)
    }
}

/// Returns `None` if a majority of the old voters satisfies `condition`, and otherwise the voters
/// that do not.
fn lacking_majority(answers: &Answers, condition: impl Fn(&MemberId) -> bool) -> Option<Vec<MemberId>> {
    let voters = answers.overview.old_servers().into_iter().filter(|(_, server)| server.is_voter);
    let (fulfilling, others): (Vec<MemberId>, Vec<MemberId>) = voters.map(|(id, _)| id).partition(condition);
    (fulfilling.len() <= others.len()).then_some(others)
}
