//! Prints results to standard output and errors to standard error.
use std::fmt::Display;
use std::io::Write as _;

use node::log_output::LogOutput;

/// Prints a line to standard output. A closed output is not an error.
pub(super) fn print(text: impl Display) {
    let _ = writeln!(std::io::stdout(), "{text}");
}

/// Waits until the log lines are written, unless standard error is blocked.
pub(super) fn flush_log() {
    let _ = LogOutput.flush();
}

/// Prints an error message to standard error, after the log lines.
pub(super) fn print_error(text: impl Display) {
    let _ = LogOutput.write_all(format!("corral: {text}\n").as_bytes());
}
