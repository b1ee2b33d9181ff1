//! Generates manual pages and shell completions from the definition of the command line.
use std::path::Path;
use std::process::ExitCode;

use clap::Command;
use clap_complete::Shell;
use node_config::version;

use super::output::{EXIT_FAILURE, print, print_error};

/// Prints the completion script for a shell.
pub(super) fn print_completions(mut command: Command, shell: Shell) -> ExitCode {
    // Generate into a buffer, because the generator panics if its output is closed.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command, "corral", &mut script);
    print(String::from_utf8_lossy(&script).trim_end());
    ExitCode::SUCCESS
}

/// Writes one page for each command.
pub(super) fn write_pages(command: Command, directory: &Path) -> ExitCode {
    if let Err(error) = clap_mangen::generate_to(command.version(version::corral()), directory) {
        print_error(format_args!("cannot write to {}: {error}", directory.display()));
        return ExitCode::from(EXIT_FAILURE);
    }
    ExitCode::SUCCESS
}
