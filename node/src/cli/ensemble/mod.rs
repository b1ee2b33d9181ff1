//! Runs a local test ensemble, with one process for each member.

mod layout;
mod process;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
pub(super) use layout::EnsembleOptions;
use node_remote::send_word;
use process::{MemberProcess, ProcessEnd};
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::async_runtime::small_runtime;
use super::output::{EXIT_FAILURE, EXIT_USAGE, print, print_error};

/// How often to look for the leader: frequently until there is one, and less often afterwards.
const STARTUP_CHECK_INTERVAL: Duration = Duration::from_millis(100);
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// How long to wait for a member's answer.
const ANSWER_WAIT: Duration = Duration::from_millis(500);

/// If there is no leader this long after the start, the user is pointed to the log files.
const LEADER_WAIT: Duration = Duration::from_secs(15);

/// A later loss of the leader is reported if it lasts this long. An election takes less.
const LEADERLESS_WAIT: Duration = Duration::from_secs(2);

/// Runs the ensemble until it receives a signal or all members have ended.
pub(super) fn run(options: &EnsembleOptions) -> ExitCode {
    let members = match options.prepare() {
        Ok(members) => members,
        Err(message) => {
            print_error(message);
            return ExitCode::from(EXIT_USAGE);
        }
    };
    small_runtime().block_on(async {
        let (Ok(terminate), Ok(interrupt)) =
            (signal(SignalKind::terminate()), signal(SignalKind::interrupt()))
        else {
            print_error("cannot install signal handlers");
            return ExitCode::from(EXIT_FAILURE);
        };

        let mut children = Vec::new();
        for member in members {
            match MemberProcess::start(member) {
                Ok(child) => children.push(child),
                Err(error) => {
                    print_error(format_args!("cannot start a member: {error}"));
                    stop_all(children).await;
                    return ExitCode::from(EXIT_FAILURE);
                }
            }
        }

        let now = Instant::now();
        Ensemble { options, children, leader: None, leader_seen: now, started: now, has_started: false }
            .watch(terminate, interrupt)
            .await
    })
}

struct Ensemble<'a> {
    options: &'a EnsembleOptions,
    children: Vec<MemberProcess>,
    /// The last known leader.
    leader: Option<u64>,
    /// When a leader was last seen.
    leader_seen: Instant,
    started: Instant,
    /// Whether a leader was found and the addresses were printed.
    has_started: bool,
}

impl Ensemble<'_> {
    /// Reports leader changes and exited members until a signal arrives.
    async fn watch(mut self, mut terminate: Signal, mut interrupt: Signal) -> ExitCode {
        print(format_args!("starting {} members in {}", self.children.len(), self.options.dir.display()));

        let mut warned = false;
        let code = loop {
            let pause = if self.leader.is_some() { LEADER_CHECK_INTERVAL } else { STARTUP_CHECK_INTERVAL };
            tokio::select! {
                _ = terminate.recv() => break ExitCode::SUCCESS,
                _ = interrupt.recv() => break ExitCode::SUCCESS,
                () = tokio::time::sleep(pause) => {}
            }

            if let Some(code) = self.report_ended_members() {
                break code;
            }
            self.check_leader().await;
            if !self.has_started && !warned && self.started.elapsed() > LEADER_WAIT {
                warned = true;
                let seconds = self.started.elapsed().as_secs();
                print(format_args!(
                    "no leader after {seconds} s; look for errors in {}",
                    self.options.logs()
                ));
            }
        };

        if code == ExitCode::SUCCESS {
            print("stopping the members");
        }
        stop_all(self.children).await;
        if code == ExitCode::SUCCESS {
            print("all members have stopped");
        }
        code
    }

    /// Reports members that have exited. Returns an exit code if one has failed to start, or if
    /// none is left.
    fn report_ended_members(&mut self) -> Option<ExitCode> {
        for child in &mut self.children {
            let Some(ProcessEnd { status, has_failed, log_lines }) = child.take_end() else { continue };
            let member = child.member();
            print(format_args!(
                "member {} has ended ({status}); last lines of {}:",
                member.id,
                member.log.display()
            ));
            for line in log_lines {
                print(format_args!("    {line}"));
            }
            // Clients can be served, and a test can kill the leader, before this task has seen one.
            if self.has_started || !has_failed {
                let zoo_cfg = member.zoo_cfg.to_string_lossy();
                print(format_args!("restart it with: {}", command(&["serve", &zoo_cfg])));
            } else {
                return Some(ExitCode::from(EXIT_FAILURE));
            }
        }

        let all_ended = self.children.iter().all(|child| !child.is_running());
        all_ended.then(|| ExitCode::from(EXIT_FAILURE))
    }

    /// Finds the leader by four-letter words, and reports a change.
    async fn check_leader(&mut self) {
        let mut leader = None;
        // Ask exited members too, because the user may have restarted one by hand.
        for child in &self.children {
            let member = child.member();
            let answer = send_word("srvr", &member.client_address(), ANSWER_WAIT).await.unwrap_or_default();
            if answer.lines().any(|line| matches!(line, "Mode: leader" | "Mode: standalone")) {
                leader = Some(member.id);
                break;
            }
        }

        match leader {
            Some(id) => {
                if !self.has_started {
                    self.print_addresses(id);
                } else if leader != self.leader {
                    print(format_args!("member {id} is the new leader"));
                }
                self.leader = leader;
                self.leader_seen = Instant::now();
            }
            None if self.leader.is_some() && self.leader_seen.elapsed() > LEADERLESS_WAIT => {
                print("no leader");
                self.leader = None;
            }
            None => {}
        }
    }

    fn print_addresses(&mut self, leader: u64) {
        self.has_started = true;
        let connect = self.options.connect_string();
        print(format_args!(
            "member {leader} is the leader, {:.1} s after the start",
            self.started.elapsed().as_secs_f64()
        ));

        print("");
        print(format_args!("  connect string  {connect}"));
        print(format_args!("  try             {} --server {connect}", command(&["status"])));
        print(format_args!("  or              zkCli.sh -server {connect}"));
        for member in self.children.iter().map(MemberProcess::member) {
            print(format_args!("  console {:<7} {}", member.id, member.console_link()));
        }
        if let Some(port) = self.children.first().map(|child| child.member().admin_port) {
            print(format_args!("  AdminServer     http://127.0.0.1:{port}/commands"));
        }
        print(format_args!("  data            {}", self.options.data()));
        print(format_args!("  logs            {}", self.options.logs()));
        print("  stop            Ctrl-C");
        print("");
    }
}

/// Formats a shell command. It names this program as the user invoked it, because it may not be in
/// `PATH`.
fn command(arguments: &[&str]) -> String {
    let program = std::env::args_os().next().unwrap_or_default();
    let program = program.to_string_lossy();
    shlex::try_join([&*program].into_iter().chain(arguments.iter().copied())).unwrap_or_default()
}

/// Stops all members and waits until their processes have ended.
async fn stop_all(mut children: Vec<MemberProcess>) {
    join_all(children.iter_mut().map(MemberProcess::stop)).await;
}
