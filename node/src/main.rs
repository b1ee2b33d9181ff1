//! Runs the `corral` command: the server and its operator tools.

use std::process::ExitCode;

fn main() -> ExitCode {
    #[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
    glibc::resolver::use_builtin_sources();
    // `make` sets the variable, so that Cargo also compiles this file after a commit or a tag.
    node_config::version::set(option_env!("CORRAL_VERSION").unwrap_or(source_version::describe!()));
    corral::run()
}
