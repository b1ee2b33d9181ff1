//! Runs the `corral` command: the server and its operator tools.

use std::process::ExitCode;

fn main() -> ExitCode {
    #[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
    glibc::resolver::use_builtin_sources();
    node_config::version::set(env!("CORRAL_BUILD_VERSION"));

    corral::run()
}
