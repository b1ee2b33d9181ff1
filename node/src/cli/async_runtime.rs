//! Creates the async runtime of the commands.

use tokio::runtime::{Builder, Runtime};

use super::output::{EXIT_FAILURE, flush_log, print_error};

/// A single-threaded runtime for commands that only wait for sockets and child processes. Exits if
/// the process cannot have one, because the command has not begun its work yet.
pub(super) fn small_runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap_or_else(|error| {
        print_error(format_args!("cannot start the async runtime: {error}"));
        flush_log();
        std::process::exit(EXIT_FAILURE.into())
    })
}
