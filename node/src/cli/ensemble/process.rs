//! Starts and stops the process of one member.
use std::fs::File;
use std::io;
use std::process::{ExitStatus, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{ChildStdin, Command};

use super::layout::MemberLayout;

/// Log lines that are printed when a member has ended.
const LOG_LINES_SHOWN: usize = 5;

/// The process of a member.
pub(super) struct MemberProcess {
    member: MemberLayout,
    process: tokio::process::Child,
    /// Never written to. It closes when this process ends from any cause, and the member then ends
    /// too.
    _lifeline: Option<ChildStdin>,
    end_reported: bool,
}

/// How a member ended.
pub(super) struct ProcessEnd {
    /// Exit code or signal.
    pub(super) status: String,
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

    /// Whether the process has not been found ended.
    pub(super) const fn is_running(&self) -> bool {
        !self.end_reported
    }

    /// Returns how the process ended, only the first time after it did.
    pub(super) fn take_end(&mut self) -> Option<ProcessEnd> {
        if self.end_reported {
            return None;
        }
        let status = match self.process.try_wait() {
            Ok(None) => return None,
            Ok(Some(status)) => describe(status),
            Err(error) => error.to_string(),
        };
        self.end_reported = true;
        let log = std::fs::read(&self.member.log).unwrap_or_default();
        Some(ProcessEnd { status, log_lines: last_lines(&String::from_utf8_lossy(&log), LOG_LINES_SHOWN) })
    }

    /// Sends SIGTERM.
    pub(super) fn terminate(&self) {
        // A process without an id has ended already.
        let id = self.process.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
        if let Some(id) = id {
            let _ = kill_process(id, Signal::TERM);
        }
    }

    /// Waits until the process has ended.
    pub(super) async fn wait(&mut self) {
        let _ = self.process.wait().await;
    }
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
