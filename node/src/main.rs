//! Runs the `corral` command: the server and its operator tools.

mod cli;
mod telemetry;

use std::process::ExitCode;

fn main() -> ExitCode {
    glibc::heap::limit_free_memory();
    #[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
    glibc::resolver::use_builtin_sources();
    cli::run()
}
