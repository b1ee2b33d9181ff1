//! Prints results to standard output, and notes and errors to standard error.
//!
//! A write error on standard output must not stop a member, or a command that is halfway through a
//! change. So the error is recorded, and [`finish`] turns it into the exit code. A long-running
//! command that only prints exits at once instead ([`print_or_exit`], [`closed`]). A closed pipe is
//! not an error, because the reader has all it wants, as with `| head`.
use std::fmt::Display;
use std::io::{self, Write as _};
use std::process::ExitCode;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use indicatif::{ProgressBar, ProgressStyle};
use node_remote::text::{visible_json, visible_lines};
use node_telemetry::log_output::LogOutput;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::retry_on_intr;
use serde_json::{Value, json};
use tokio::sync::oneshot;

use super::reason::Reason;

/// The first error of standard output, other than a closed pipe.
static OUTPUT_ERROR: OnceLock<io::Error> = OnceLock::new();

/// Whether the command was given `--json`.
static PRINTS_JSON: AtomicBool = AtomicBool::new(false);

/// Prints all further errors as JSON.
pub(super) fn use_json_errors() {
    PRINTS_JSON.store(true, Ordering::Relaxed);
}

/// Prints a line to standard output.
pub(super) fn print(text: impl Display) {
    record(writeln!(io::stdout(), "{text}"));
}

/// Prints a JSON document on one line.
pub(super) fn print_json(value: &Value) {
    print(visible_json(&value.to_string()));
}

/// Prints a line, and exits if that fails. For commands that have no work to complete.
pub(super) fn print_or_exit(text: impl Display) {
    if !record(writeln!(io::stdout(), "{text}")) {
        let is_success = finish(ExitCode::SUCCESS) == ExitCode::SUCCESS;
        std::process::exit(if is_success { 0 } else { EXIT_FAILURE.into() });
    }
}

/// Records the result of a write to standard output, and returns whether it succeeded.
pub(super) fn record(written: io::Result<()>) -> bool {
    let Err(error) = written else { return true };
    if error.kind() != io::ErrorKind::BrokenPipe {
        OUTPUT_ERROR.get_or_init(|| error);
    }
    false
}

/// Completes when the reader of standard output closes the pipe, even if nothing is being printed.
pub(super) async fn closed() {
    let (sender, receiver) = oneshot::channel();
    // Use a plain thread, because the runtime would wait for a blocking task on shutdown.
    std::thread::spawn(move || {
        // With no events requested, only an error or a hangup ends the poll.
        let wait = || poll(&mut [PollFd::new(&io::stdout(), PollFlags::empty())], None);
        if retry_on_intr(wait).is_ok() {
            let _ = sender.send(());
        }
    });

    if receiver.await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// Flushes both outputs. Returns the command's exit code, or a failure if output was lost.
pub(super) fn finish(code: ExitCode) -> ExitCode {
    record(io::stdout().flush());
    if let Some(error) = OUTPUT_ERROR.get() {
        print_error_of(Reason::Output, format_args!("cannot write the output: {error}"));
    }
    flush_log();
    if code == ExitCode::SUCCESS && OUTPUT_ERROR.get().is_some() { EXIT_FAILURE.into() } else { code }
}

/// Waits until the log lines are written, unless standard error is blocked.
pub(super) fn flush_log() {
    let _ = LogOutput.flush();
}

/// Prints a line to standard error, after any pending log lines. It is plain text even with
/// `--json`.
pub(super) fn print_note(text: impl Display) {
    let _ = LogOutput.write_all(format!("corral: {text}\n").as_bytes());
}

/// Prints an error that has no [`Reason`] of its own.
pub(super) fn print_error(text: impl Display) {
    print_error_of(Reason::Other, text);
}

/// Prints an error with its causes and its [`Reason`].
pub(super) fn print_failure(error: &anyhow::Error) {
    print_error_of(Reason::of(error), visible_lines(&format!("{error:#}")));
}

/// Prints an error to standard error: as text, or as `{"error": TEXT, "reason": WORD}`.
pub(super) fn print_error_of(reason: Reason, text: impl Display) {
    if !PRINTS_JSON.load(Ordering::Relaxed) {
        return print_note(text);
    }
    let line = json!({"error": text.to_string(), "reason": reason}).to_string();
    let _ = LogOutput.write_all(format!("{}\n", visible_json(&line)).as_bytes());
}

/// Shows a progress counter on standard error, if that is a terminal. It is cleared on drop.
pub(super) fn progress(work: &'static str, total: Option<u64>) -> ProgressBar {
    let template = match total {
        Some(_) => "{msg}: {human_pos} of {human_len} [{bar:30}] {eta} left",
        None => "{msg}: {human_pos}",
    };
    let style = ProgressStyle::with_template(template).expect("the template is valid").progress_chars("=> ");
    total.map_or_else(ProgressBar::no_length, ProgressBar::new).with_style(style).with_message(work)
}

/// The exit code for a failure that changing the configuration or command line would not fix.
pub(super) const EXIT_FAILURE: u8 = 1;

/// The exit code for an invalid configuration or command line. clap uses the same code.
pub(super) const EXIT_USAGE: u8 = 2;
