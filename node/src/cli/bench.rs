//! Runs `corral bench` and prints its results.

use std::process::ExitCode;

use bench::BenchOptions;

use super::EXIT_FAILURE;
use super::output::{print, print_error};
use super::serve::raise_file_limit;

/// Runs the load and prints the measurements.
pub(super) fn run(options: &BenchOptions) -> ExitCode {
    raise_file_limit();
    match bench::run(options, print) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            print_error(format_args!("{error:#}"));
            ExitCode::from(EXIT_FAILURE)
        }
    }
}
