//! Defines the commands that move data from ZooKeeper to Corral and back: see `node_migration`.
pub(super) mod compare;
pub(super) mod export;
pub(super) mod import;
pub(super) mod migrate;

use std::process::ExitCode;

use node_config::ConfigError;

use super::output::{EXIT_FAILURE, EXIT_USAGE, print, print_error};

/// Prints the error of a command, if any, and returns its exit code.
pub(super) fn exit_code(result: anyhow::Result<()>) -> ExitCode {
    let Err(error) = result else { return ExitCode::SUCCESS };
    print_error(format_args!("{error:#}"));
    ExitCode::from(if error.is::<ConfigError>() { EXIT_USAGE } else { EXIT_FAILURE })
}

fn print_line(line: &str) {
    print(line);
}
