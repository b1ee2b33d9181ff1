//! Starts and stops the process of one member.
use std::fs::{self, File};
use std::io;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{ChildStdin, Command};
use tokio::time::sleep;

use super::layout::MemberLayout;
use crate::cli::data_dir::PID_FILE;

/// How often to poll a process that is not our child, and so cannot be waited for.
const END_CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// The number of log lines to print when a member exits.
const LOG_LINES_SHOWN: usize = 5;

/// The process of a member.
pub(super) struct MemberProcess {
    member: MemberLayout,
    process: tokio::process::Child,
    /// The member's standard input, which is never written to. It closes when this process exits
    /// for any reason, which makes the member exit too.
    _lifeline: Option<ChildStdin>,
    end_reported: bool,
}

/// How a member ended.
pub(super) struct ProcessEnd {
    /// Exit code or signal.
    pub(super) status: String,
    /// Whether it has given up by itself. Otherwise somebody has stopped or killed it.
    pub(super) has_failed: bool,
    /// The last lines of its log.
    pub(super) log_lines: Vec<String>,
}

impl MemberProcess {
    /// Starts the process. Its output is appended to the member's log file.
    ///
    /// # Errors
    /// Errors of the operating system.
    pub(super) fn start(member: MemberLayout) -> io::Result<Self> {
        let log = File::options().create(true).append(true).open(&member.log)?;
        let mut process = Command::new(std::env::current_exe()?)
            .args(["serve", "--until-stdin-ends"])
            .arg(&member.zoo_cfg)
            .stdin(Stdio::piped())
            .stdout(log.try_clone()?)
            .stderr(log)
            // Ctrl-C in the terminal must reach only this process, which then stops the members in
            // order.
            .process_group(0)
            .kill_on_drop(true)
            .spawn()?;

        let lifeline = process.stdin.take();
        Ok(Self { member, process, _lifeline: lifeline, end_reported: false })
    }

    /// The member that runs in this process.
    pub(super) const fn member(&self) -> &MemberLayout {
        &self.member
    }

    /// Whether the member is running, either in this child process or in one that the user started.
    pub(super) fn is_running(&self) -> bool {
        !self.end_reported || self.owner_of_data().is_some()
    }

    /// Returns how the process exited. Reports the exit only once.
    pub(super) fn take_end(&mut self) -> Option<ProcessEnd> {
        if self.end_reported {
            return None;
        }

        let (status, has_failed) = match self.process.try_wait() {
            Ok(None) => return None,
            Ok(Some(status)) => (describe(status), status.code().is_some_and(|code| code != 0)),
            Err(error) => (error.to_string(), true),
        };

        self.end_reported = true;
        let log = fs::read(&self.member.log).unwrap_or_default();
        Some(ProcessEnd {
            status,
            has_failed,
            log_lines: last_lines(&String::from_utf8_lossy(&log), LOG_LINES_SHOWN),
        })
    }

    /// Stops the member, even if the user has restarted it, and waits for it to exit.
    pub(super) async fn stop(&mut self) {
        // A process without an id has ended already.
        if let Some(child) = self.process.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)) {
            terminate(child);
            let _ = self.process.wait().await;
        }

        let Some(restarted) = self.owner_of_data() else { return };
        terminate(restarted);
        // Only its parent can reap it, and its pid stays until then. So watch its open files
        // instead.
        while open_files(restarted).next().is_some() {
            sleep(END_CHECK_INTERVAL).await;
        }
    }

    /// The process named in the member's pid file, unless the pid has been reused by another
    /// program.
    fn owner_of_data(&self) -> Option<Pid> {
        let id = fs::read_to_string(self.member.data.join(PID_FILE)).ok()?;
        let process = Pid::from_raw(id.parse().ok().filter(|id| *id > 0)?)?;
        open_files(process).any(|file| file.starts_with(&self.member.data)).then_some(process)
    }
}

fn terminate(process: Pid) {
    // Also send SIGCONT, because a test may have left the process stopped.
    for signal in [Signal::TERM, Signal::CONT] {
        let _ = kill_process(process, signal);
    }
}

fn open_files(process: Pid) -> impl Iterator<Item = PathBuf> {
    let descriptors = fs::read_dir(format!("/proc/{}/fd", process.as_raw_nonzero()));
    descriptors.into_iter().flatten().flatten().flat_map(|descriptor| fs::read_link(descriptor.path()))
}

fn describe(status: ExitStatus) -> String {
    use std::os::unix::process::ExitStatusExt as _;
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("exit code {code}"),
        (None, Some(signal)) => format!("signal {signal}"),
        (None, None) => status.to_string(),
    }
}

fn last_lines(text: &str, count: usize) -> Vec<String> {
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(count)..].iter().map(|line| (*line).to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn returns_the_last_lines() {
        assert_eq!(last_lines("a\nb\nc\n", 2), ["b", "c"]);
        assert_eq!(last_lines("a\n", 2), ["a"]);
        assert!(last_lines("", 2).is_empty());
    }
}
