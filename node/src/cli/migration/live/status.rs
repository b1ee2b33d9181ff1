//! Reports phase, lag and digest comparison, on standard output and for `--status`.
use std::io;
use std::time::{Duration, Instant};

use super::control::{Control, DECIDING, READY};
use super::follower::Progress;
use super::switch::SwitchAdvice;
use crate::cli::migration::review::describe;
use crate::cli::output::print;

/// How often the line is renewed within a phase, and how often it is printed.
pub(super) const STATUS_INTERVAL: Duration = Duration::from_secs(1);
const PRINT_INTERVAL: Duration = Duration::from_secs(10);

const REFUSED: &str = "no switch";

/// The last reported line.
pub(super) struct StatusLine<'a> {
    control: &'a Control,
    phase: &'static str,
    published_at: Instant,
    printed_at: Instant,
}

impl<'a> StatusLine<'a> {
    pub(super) fn new(control: &'a Control) -> Self {
        Self { control, phase: "", published_at: Instant::now(), printed_at: Instant::now() }
    }

    /// Reports the progress if it is due. `advice` exists while the member is ready to switch.
    pub(super) fn update(
        &mut self,
        progress: &Progress,
        is_copying: bool,
        advice: Option<SwitchAdvice<'_>>,
    ) -> io::Result<()> {
        let connection = progress.connection.as_ref().filter(|connection| connection.is_open());
        let phase = match connection {
            None if advice.is_some() => DECIDING,
            None if progress.mirror.is_none() && progress.epoch > 0 => "copying",
            None => "searching",
            Some(_) if advice.is_some() => READY,
            Some(_) if is_copying => "copying",
            Some(_) => "following",
        };
        // A refusal stays long enough for the operator's command to read it.
        let is_current = self.phase == phase || self.phase == REFUSED && phase != READY;
        if is_current && self.published_at.elapsed() < STATUS_INTERVAL {
            return Ok(());
        }
        let mut details = Vec::from_iter(progress.mirror.as_ref().map(describe));
        match connection {
            Some(connection) => {
                details.push(format!("leader {}, lag {} ms", connection.leader, connection.lag.as_millis()));
            }
            None => details.extend(progress.voters.values().map(|voter| voter.address().host_and_port())),
        }
        let mut text = details.join(", ");
        if let Some(SwitchAdvice { followers, warnings }) = advice.filter(|_| phase == READY) {
            text += &format!(
                ". When all members are ready, stop the servers {followers:?}, then the leader. To go back: --cancel"
            );
            text.extend(warnings.iter().map(|warning| format!("\nwarning     {warning}")));
        }
        self.publish(phase, &text)
    }

    /// Reports why the member does not switch.
    pub(super) fn refuse(&mut self, reason: &anyhow::Error) -> io::Result<()> {
        self.phase = "";
        self.publish(REFUSED, &reason.to_string())
    }

    fn publish(&mut self, phase: &'static str, details: &str) -> io::Result<()> {
        let (line, now) = (format!("{phase:<12}{details}"), Instant::now());
        if self.phase != phase || self.printed_at.elapsed() >= PRINT_INTERVAL {
            self.printed_at = now;
            print(&line);
        }
        (self.phase, self.published_at) = (phase, now);
        self.control.publish(&line)
    }
}
