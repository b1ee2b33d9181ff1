//! Stops and starts ZooKeeper's servers with the operator's `--stop` and `--start` commands.
//!
//! The order matters. The followers stop first, so that the leader can commit nothing more. The
//! leader stops only once a member has *drained* it, that is, has received its last commit. The
//! members then take over. If the followers or the leader keep running, the switch is abandoned,
//! and the servers are started again, provided that there is a `--start` command.
use std::pin::pin;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use futures_util::StreamExt as _;
use futures_util::future::{join_all, maybe_done};
use futures_util::stream::FuturesUnordered;
use proto::MemberId;
use tokio::time::{sleep, timeout};

use super::plan::{self, Step};
use super::{Answers, CommandTemplate, Coordinator, Host};
use crate::agent::AgentCommand;
use crate::report::{Phase, Report, Request};

/// How long to wait for the other members once the first has the leader's last commit. A member
/// that misses this joins the others afterwards.
const STRAGGLER_WAIT: Duration = Duration::from_millis(100);

/// How long ZooKeeper may keep its majority after the stop commands have finished.
pub(super) const STOP_WAIT: Duration = Duration::from_secs(10);

/// The result of running an operator's command for some of ZooKeeper's servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CommandOutcome {
    /// It has succeeded for at least one server.
    Succeeded,
    /// It has succeeded for no server.
    Failed,
    /// The operator has given no such command, or its precondition does not hold.
    NotRun,
}

/// How the wait for the last commit of ZooKeeper's leader has ended.
enum DrainOutcome {
    /// A member has that commit, so the leader may be stopped.
    Drained,
    /// The members have given up their attempts to take over, or cannot be asked.
    Refused,
    /// The leader still has its majority, [`STOP_WAIT`] after the end of the stop commands.
    TimedOut,
}

impl Coordinator {
    /// Stops all of ZooKeeper's servers, the leader last. Returns the outcome for the leader.
    ///
    /// Clients are blocked from the first stop on. So the members are asked right away to report
    /// when the leader may be stopped, which can be before the commands for the followers have
    /// finished.
    pub(super) async fn stop_zookeeper(
        &self,
        answers: &Answers,
        leader: MemberId,
        stop: &CommandTemplate,
    ) -> Result<CommandOutcome> {
        let followers = old_hosts(answers, |id| id != leader)?;

        // `maybe_done` allows waiting for the followers again after the `select!`.
        let mut stopping_followers = pin!(maybe_done(self.run_all("stopping", stop, &followers)));
        let deadline = async {
            stopping_followers.as_mut().await;
            sleep(STOP_WAIT).await;
        };

        let drain = tokio::select! {
            drain = self.await_drain(answers) => drain,
            () = deadline => DrainOutcome::TimedOut,
        };

        match drain {
            DrainOutcome::Drained => {
                let (outcome, ()) = tokio::join!(self.stop_leader(answers, leader, stop), stopping_followers);
                outcome
            }
            DrainOutcome::Refused => {
                // The next round of reports shows what is left to do.
                stopping_followers.await;
                Ok(CommandOutcome::NotRun)
            }
            DrainOutcome::TimedOut => {
                self.start_old_servers(answers, |_| true).await?;
                bail!(
                    "ZooKeeper has kept its majority, so the command of --stop has not stopped its followers"
                );
            }
        }
    }

    /// Waits until one member has the leader's last commit, or all have answered without it.
    async fn await_drain(&self, answers: &Answers) -> DrainOutcome {
        let ask = |host| self.via.ask::<Report>(host, &AgentCommand::AwaitDrain, &[]);
        let mut reports: FuturesUnordered<_> = answers.hosts.values().map(ask).collect();

        while let Some(report) = reports.next().await {
            if report.is_ok_and(|report| report.phase == Phase::Drained) {
                let _ = timeout(STRAGGLER_WAIT, reports.count()).await;
                return DrainOutcome::Drained;
            }
        }
        DrainOutcome::Refused
    }

    pub(super) async fn stop_leader(
        &self,
        answers: &Answers,
        leader: MemberId,
        stop: &CommandTemplate,
    ) -> Result<CommandOutcome> {
        // A failure shows in the verdict, unless the server has ended anyway.
        Ok(self.run_all("stopping", stop, &old_hosts(answers, |id| id == leader)?).await)
    }

    /// Restarts ZooKeeper's followers, because its leader cannot be stopped. Does nothing if that
    /// leader has exited after all.
    pub(super) async fn abandon_switch(&self, taken: &mut Vec<Step>) -> Result<()> {
        let answers = self.ask_for_reports().await?;
        if !matches!(plan::switch(&answers.overview), Step::StopLeader(_)) {
            return Ok(());
        }

        // A run makes only one attempt. Marking the step as taken keeps it from arming the members
        // again.
        taken.push(Step::Arm);
        let following = answers.overview.members(|report| report.runs() && !report.has_data);
        self.ask_and_report(&answers, &following, Request::Cancel).await;

        let answers = self.ask_for_reports().await?;
        // Start ZooKeeper at once only if no member can take over. Otherwise the plan first makes a
        // majority promise to join no takeover.
        if answers.overview.is_disarmed() {
            self.start_old_servers(&answers, |_| true).await?;
            taken.push(Step::StartZooKeeper);
        }
        Ok(())
    }

    /// Starts the selected servers, if there is a command for it.
    pub(super) async fn start_old_servers(
        &self,
        answers: &Answers,
        selects: impl Fn(MemberId) -> bool,
    ) -> Result<CommandOutcome> {
        let Some(start) = &self.start else { return Ok(CommandOutcome::NotRun) };
        Ok(self.run_all("starting", start, &old_hosts(answers, selects)?).await)
    }

    /// Runs a command for all these servers at the same time, and prints its failures.
    async fn run_all(&self, word: &str, command: &CommandTemplate, servers: &[Host]) -> CommandOutcome {
        let run = |server| async move {
            self.say(word, &format!("ZooKeeper's server {server}"));
            let result = command.run(server).await;
            result.inspect_err(|error| self.say("failed", &format!("server {server}: {error:#}")))
        };

        let results = join_all(servers.iter().map(run)).await;
        if results.iter().any(Result::is_ok) { CommandOutcome::Succeeded } else { CommandOutcome::Failed }
    }
}

/// The selected ZooKeeper servers. The names of all servers are validated, so that an invalid one
/// cannot abort a switch halfway.
pub(super) fn old_hosts(answers: &Answers, selects: impl Fn(MemberId) -> bool) -> Result<Vec<Host>> {
    let mut hosts = Vec::new();
    for (id, server) in answers.overview.old_servers() {
        let host = Host::new(id, &server.host).with_context(|| format!("ZooKeeper's server {id}"))?;
        if selects(id) {
            hosts.push(host);
        }
    }
    Ok(hosts)
}
