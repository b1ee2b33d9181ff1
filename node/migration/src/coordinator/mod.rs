//! Drives a migration for a whole ensemble from one host: check, switch and rollback.
//!
//! The coordinator is a loop. It collects the reports of all members (`overview`), takes the step
//! that `plan` chooses, and collects them again. Each run ends with a `verdict`: one line that says
//! who serves and what to do next.
//!
//! * A *switch* from ZooKeeper to Corral begins with the `check`. It then *arms* the members, so
//!   that they take over when ZooKeeper stops, and stops ZooKeeper's servers (`stop`).
//! * A *rollback* to ZooKeeper *retires* the members, so that they stop serving. It then copies
//!   their state to ZooKeeper's servers (`hand_over`), and starts those.
//!
//! The coordinator reaches the members and the *old servers*, ZooKeeper's, only through commands
//! that the operator supplies, such as ssh (`remote`). The [crate's overview](crate) has the rest.

mod check;
mod hand_over;
pub(super) mod overview;
pub(super) mod plan;
mod remote;
mod stop;
mod verdict;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use futures_util::future::join_all;
use overview::Overview;
use plan::Step;
use proto::MemberId;
pub use remote::{CommandTemplate, Host};
use stop::{CommandOutcome, STOP_WAIT};
use tokio::time::sleep;
use verdict::{Serves, verdict};

use super::agent::AgentCommand;
use super::process::Print;
use super::report::{Phase, Report, Request};
use super::review::finding::FindingKind;

/// How long to wait for any member to change its phase before giving up with a verdict.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(30);

/// How long to wait for a ZooKeeper that was started. It loads its whole tree before it answers.
const LOAD_TIMEOUT: Duration = Duration::from_secs(600);

/// How long to wait before advising a start of ZooKeeper, which may only be electing a leader.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(3);

/// How long to wait for a leader without a majority to step down. It does so within a tick.
const STEP_DOWN_WAIT: Duration = Duration::from_secs(5);

/// Pause between two rounds of reports.
const PAUSE: Duration = Duration::from_millis(100);

/// How long a restarting member may take to publish its next report.
const RESTART_TIME: Duration = Duration::from_millis(500);

/// How often one run sends the same request to the same members.
const ASK_ATTEMPTS_MAX: usize = 3;

/// The operator's commands for one ensemble.
pub struct Coordinator {
    members: Vec<Host>,
    /// `--via`, which runs `corral migrate` on the host of a member.
    via: CommandTemplate,
    /// `--start`, which starts an old server.
    start: Option<CommandTemplate>,
    print: Print,
    /// Since when the members have been following a leader that seems to have no majority.
    leader_alone_since: Cell<Option<Instant>>,
}

/// What the operator accepts at a switch.
#[derive(Clone, Copy, Debug)]
pub struct SwitchOptions {
    /// Whether clients will find members that have new addresses.
    pub are_clients_prepared: bool,
    /// Whether to switch although the check lists changes.
    pub ignores_changes: bool,
    /// Whether to switch although the tree differs from the leader's digest.
    pub ignores_digest: bool,
}

/// The reports from one round over all members.
#[derive(Default)]
struct Answers {
    overview: Overview,
    /// The host of each report.
    hosts: BTreeMap<MemberId, Host>,
    /// One error message for each host without a report.
    failures: Vec<String>,
}

/// The ensemble that should serve when a command ends.
#[derive(Clone, Copy)]
enum Goal<'a> {
    /// A switch. `stop` stops an old server.
    Corral { stop: &'a CommandTemplate, options: SwitchOptions },
    /// A rollback. `old_via` reaches the old servers if they are not on the members' hosts.
    ZooKeeper { old_via: Option<&'a CommandTemplate> },
}

/// What to do about the step that the plan has chosen.
enum StepAction {
    Take,
    /// Keep collecting reports, and end the run if no member changes its phase for this long.
    WaitUpTo(Duration),
    /// End the run.
    End,
}

impl Coordinator {
    /// `via` runs `corral migrate` on one of the `members`, and `start` starts an old server.
    /// `print` shows progress and the verdict.
    pub fn new(
        members: Vec<Host>,
        via: CommandTemplate,
        start: Option<CommandTemplate>,
        print: Print,
    ) -> Self {
        Self { members, via, start, print, leader_alone_since: Cell::new(None) }
    }

    /// Prints "go" or what to change, and returns whether it is "go".
    ///
    /// # Errors
    /// Two hosts answer as the same member.
    pub async fn check(&self, options: SwitchOptions) -> Result<bool> {
        let mut answers = self.overview().await?;
        if answers.overview.is_established() || !answers.overview.zookeeper_serves() {
            self.conclude(&answers);
            return Ok(false);
        }

        // Let the members review their settings, and collect the findings.
        let following = answers.overview.members(|report| report.runs() && !report.has_data);
        let request = Request::Check { ignores_digest: options.ignores_digest };
        answers.failures.extend(self.ask(&answers, &following, request).await);
        let failures = std::mem::take(&mut answers.failures);
        answers = self.overview().await?;

        let mut findings = check::findings(&answers.overview, options.are_clients_prepared);
        // An invalid host name would keep the switch from stopping that server.
        if let Err(error) = stop::old_hosts(&answers, |_| true) {
            findings.push(FindingKind::Change.with(format!("{error:#}")));
        }
        findings.extend(failures.iter().map(|line| FindingKind::Change.with(line)));

        for report in answers.overview.reports.values() {
            self.say(&format!("member {}", report.member), &report.summary());
        }
        for finding in &findings {
            let word = match finding.kind {
                FindingKind::Fact => "zookeeper",
                FindingKind::Note => "note",
                FindingKind::NewAddress | FindingKind::Change => "change",
            };
            self.say(word, &finding.text);
        }

        let changes = findings.iter().filter(|finding| finding.kind == FindingKind::Change).count();
        match changes {
            0 => self.say("go", "ready to switch"),
            _ => self.say("no go", &format!("{changes} to change. ZooKeeper serves as before")),
        }
        Ok(changes == 0)
    }

    /// Prints the state of each member and the verdict. Returns whether exactly one ensemble
    /// serves.
    ///
    /// # Errors
    /// As for [`Self::check`].
    pub async fn status(&self) -> Result<bool> {
        Ok(matches!(self.conclude(&self.overview().await?), Serves::Corral | Serves::ZooKeeper))
    }

    /// Cancels a switch or a rollback, and then does the same as [`Self::status`].
    ///
    /// # Errors
    /// As for [`Self::check`].
    pub async fn cancel(&self) -> Result<bool> {
        let mut answers = self.overview().await?;

        // Cancel a switch: disarm the members that have no data.
        let followers = answers.overview.members(|report| report.runs() && !report.has_data);
        self.ask_and_report(&answers, &followers, Request::Cancel).await;

        // Cancel a rollback: let the retired members serve again, if that is still safe.
        let retired =
            answers.overview.members(|report| report.runs() && report.has_data && report.record.is_retired);
        if answers.overview.can_resume() {
            self.ask_and_report(&answers, &retired, Request::Resume).await;
        } else if !retired.is_empty() {
            self.say("failed", "ZooKeeper may have received Corral's data, so the members stay retired");
            self.conclude(&answers);
            return Ok(false);
        }

        answers = self.overview().await?;
        // If ZooKeeper is down, a majority must promise to join no takeover before it is started.
        // Members that were still following the leader have not promised that yet.
        if let Step::Ask(Request::Cancel, members) = plan::switch(&answers.overview) {
            self.ask_and_report(&answers, &members, Request::Cancel).await;
        }

        // Give resuming members time to serve again before the verdict.
        let start = Instant::now();
        loop {
            answers = self.overview().await?;
            let is_starting =
                verdict(&answers.overview).0 == Serves::Nobody && answers.overview.is_established();
            if !is_starting || start.elapsed() >= PROGRESS_TIMEOUT {
                return Ok(matches!(self.conclude(&answers), Serves::Corral | Serves::ZooKeeper));
            }
            sleep(PAUSE).await;
        }
    }

    /// Makes one attempt to switch, or completes an earlier one. Returns whether Corral serves.
    ///
    /// # Errors
    /// As for [`Self::check`].
    pub async fn switch(&self, stop: &CommandTemplate, options: SwitchOptions) -> Result<bool> {
        let mut answers = self.pursue(Goal::Corral { stop, options }).await?;

        let armed = answers.overview.members(|report| report.phase == Phase::Ready);
        if !armed.is_empty() {
            // An armed member would take over at the next ordinary stop of ZooKeeper.
            self.ask_and_report(&answers, &armed, Request::Cancel).await;
            answers = self.overview().await?;
        }
        Ok(self.conclude(&answers) == Serves::Corral)
    }

    /// Rolls back: gives the data to ZooKeeper, and starts it. `old_via` reaches its servers if
    /// they are not on the members' hosts. Returns whether ZooKeeper serves.
    ///
    /// # Errors
    /// As for [`Self::check`].
    pub async fn go_back(&self, old_via: Option<&CommandTemplate>) -> Result<bool> {
        let before = self.overview().await?;
        let answers = self.pursue(Goal::ZooKeeper { old_via }).await?;
        // An earlier run may not have started ZooKeeper on all hosts.
        if before.overview.zookeeper_serves() && verdict(&answers.overview).0 == Serves::ZooKeeper {
            let down = answers.overview.old_voters_down();
            self.start_old_servers(&answers, |id| down.contains(&id)).await?;
        }
        Ok(self.conclude(&answers) == Serves::ZooKeeper)
    }

    /// Takes steps towards `goal` until none is left or one fails. Returns the last reports.
    async fn pursue(&self, goal: Goal<'_>) -> Result<Answers> {
        let mut taken: Vec<Step> = Vec::new();
        let mut phases = Vec::new();
        let mut changed_at = Instant::now();

        loop {
            let answers = self.overview().await?;
            let step = match goal {
                Goal::Corral { .. } => plan::switch(&answers.overview),
                Goal::ZooKeeper { .. } => plan::rollback(&answers.overview),
            };

            let current: Vec<Phase> = answers.overview.reports.values().map(|report| report.phase).collect();
            // An export takes as long as the tree is large.
            if current != phases || current.contains(&Phase::Exporting) {
                phases = current;
                changed_at = Instant::now();
            }

            // The stop command reported success, but ZooKeeper's leader is still running.
            let has_leader_survived = matches!(step, Step::StopLeader(_)) && taken.contains(&step);
            if has_leader_survived && self.start.is_some() && changed_at.elapsed() >= STOP_WAIT {
                self.abandon_switch(&mut taken).await?;
                changed_at = Instant::now();
            }

            match self.action_for(&step, &taken) {
                StepAction::Take => {
                    if let Err(error) = self.take(step, goal, &answers, &mut taken).await {
                        self.say("failed", &format!("{error:#}"));
                        return self.overview().await;
                    }
                    changed_at = Instant::now();
                }
                StepAction::WaitUpTo(limit) if changed_at.elapsed() < limit => sleep(PAUSE).await,
                StepAction::WaitUpTo(_) | StepAction::End => {
                    if step == Step::StartZooKeeper && taken.contains(&step) {
                        self.say(
                            "warning",
                            "ZooKeeper was started, and may still be loading: ask again with --status",
                        );
                    }
                    return Ok(answers);
                }
            }
        }
    }

    /// Decides whether to take `step`, given the steps that this run has already `taken`.
    fn action_for(&self, step: &Step, taken: &[Step]) -> StepAction {
        let times_taken = taken.iter().filter(|earlier| *earlier == step).count();
        match step {
            Step::Done => StepAction::End,
            // A run makes only one attempt to switch.
            Step::Arm if times_taken > 0 => StepAction::End,
            Step::StartZooKeeper if self.start.is_none() => StepAction::WaitUpTo(ELECTION_TIMEOUT),
            Step::Wait => StepAction::WaitUpTo(PROGRESS_TIMEOUT),
            // A request may have to be repeated, but an operator's command runs only once.
            Step::Ask(..) if times_taken < ASK_ATTEMPTS_MAX => StepAction::Take,
            _ if times_taken == 0 => StepAction::Take,
            Step::StartZooKeeper => StepAction::WaitUpTo(LOAD_TIMEOUT),
            _ => StepAction::WaitUpTo(PROGRESS_TIMEOUT),
        }
    }

    /// Takes a step, and records in `taken` the steps that need not be repeated.
    async fn take(&self, step: Step, goal: Goal<'_>, answers: &Answers, taken: &mut Vec<Step>) -> Result<()> {
        match (&step, goal) {
            (Step::Ask(request, members), _) => {
                if let Goal::ZooKeeper { old_via } = goal {
                    self.check_old_servers(answers, request, old_via).await?;
                }
                self.ask_and_report(answers, members, request.clone()).await;
            }
            (Step::Arm, Goal::Corral { options, .. }) => self.arm(answers, options).await?,
            (Step::StopFollowers(leader), Goal::Corral { stop, .. }) => {
                // This also stops the leader, as soon as a member has its last commit.
                let outcome = self.stop_zookeeper(answers, *leader, stop).await?;
                if outcome == CommandOutcome::Succeeded {
                    taken.push(Step::StopLeader(*leader));
                }
            }
            (Step::StopLeader(leader), Goal::Corral { stop, .. }) => {
                let outcome = self.stop_leader(answers, *leader, stop).await?;
                if outcome == CommandOutcome::Failed && self.start.is_some() {
                    self.abandon_switch(taken).await?;
                }
            }
            (Step::HandOver(member, export), Goal::ZooKeeper { old_via }) => {
                self.hand_over(answers, *member, export, old_via).await?;
            }
            (Step::StartZooKeeper, _) => {
                let outcome = self.start_old_servers(answers, |_| true).await?;
                ensure!(outcome != CommandOutcome::Failed, "the command of --start has started nothing");
                self.say("waiting", "for ZooKeeper to load its tree. If this takes minutes, check its log");
            }
            _ => {}
        }
        taken.push(step);
        Ok(())
    }

    /// Runs the check, and tells all members to take over when ZooKeeper stops.
    async fn arm(&self, answers: &Answers, options: SwitchOptions) -> Result<()> {
        if !self.check(options).await? && !options.ignores_changes {
            bail!("the check has found something to change. --force switches anyway");
        }

        let request = Request::Switch { ignores_digest: options.ignores_digest };
        if !self.ask_and_report(answers, &answers.overview.members(|_| true), request).await {
            bail!("not all members are ready");
        }
        Ok(())
    }

    /// Asks all members for their reports. If they follow a leader that seems to have no majority,
    /// waits to see whether it steps down: the members may simply be unable to reach the client
    /// ports of its followers.
    async fn overview(&self) -> Result<Answers> {
        loop {
            let answers = self.ask_for_reports().await?;
            let is_alone = answers.overview.follows_a_lone_leader();
            let since = is_alone.then(|| self.leader_alone_since.get().unwrap_or_else(Instant::now));
            self.leader_alone_since.set(since);
            if since.is_none_or(|since| since.elapsed() >= STEP_DOWN_WAIT) {
                return Ok(answers);
            }
            sleep(PAUSE).await;
        }
    }

    /// Asks each member for its report. One that does not run is asked twice, in case it is
    /// restarting.
    async fn ask_for_reports(&self) -> Result<Answers> {
        let ask = |host| async move {
            let report: Report = self.via.ask(host, &AgentCommand::Report, &[]).await?;
            if report.runs() {
                return Ok(report);
            }
            sleep(RESTART_TIME).await;
            self.via.ask(host, &AgentCommand::Report, &[]).await
        };

        let mut answers = Answers::default();
        for (host, report) in self.members.iter().zip(join_all(self.members.iter().map(ask)).await) {
            match report {
                Ok(report) => {
                    if let Some(other) = answers.hosts.insert(report.member, host.clone()) {
                        bail!(
                            "the hosts {other} and {host} both answer as member {}: check `myid`, and --via",
                            report.member
                        );
                    }
                    answers.overview.reports.insert(report.member, report);
                }
                Err(error) => answers.failures.push(format!("member {host} cannot be asked: {error:#}")),
            }
        }
        Ok(answers)
    }

    /// Sends a request to these members. Returns a line for each failure.
    async fn ask(&self, answers: &Answers, members: &[MemberId], request: Request) -> Vec<String> {
        let command = &AgentCommand::Request(request);
        let ask = |host| async move {
            let error = self.via.ask::<Report>(host, command, &[]).await.err()?;
            Some(format!("member {host}: {error:#}"))
        };
        join_all(members.iter().filter_map(|id| answers.hosts.get(id)).map(ask))
            .await
            .into_iter()
            .flatten()
            .collect()
    }

    /// Like `ask`, but prints the request and the failures. Returns whether all members succeeded.
    async fn ask_and_report(&self, answers: &Answers, members: &[MemberId], request: Request) -> bool {
        let (word, text) = match request {
            Request::Check { .. } | Request::Switch { .. } => ("arming", "take over when ZooKeeper stops"),
            Request::Cancel => ("cancelling", "give up what was begun"),
            Request::Join => ("joining", "join the takeover"),
            Request::Retire => ("retiring", "stop serving, and export their state"),
            Request::Release => ("releasing", "promise not to serve again"),
            Request::Resume => ("resuming", "serve again"),
            Request::Discard(_) => ("discarding", "move their log and state aside"),
        };

        if !members.is_empty() {
            self.say(word, &format!("the members {members:?} {text}"));
        }
        let failures = self.ask(answers, members, request).await;
        failures.iter().for_each(|line| self.say("failed", line));
        failures.is_empty()
    }

    /// Prints the reports and the verdict, and returns who serves.
    fn conclude(&self, answers: &Answers) -> Serves {
        for report in answers.overview.reports.values() {
            report.to_string().lines().for_each(|line| self.say(&format!("member {}", report.member), line));
        }
        answers.failures.iter().for_each(|line| self.say("unknown", line));
        let (serves, text) = verdict(&answers.overview);
        self.say("verdict", &text);
        serves
    }

    /// Prints a line, with `word` in a column of its own.
    fn say(&self, word: &str, text: &str) {
        (self.print)(&format!("{word:<11} {text}"));
    }
}
