//! Runs the `corral` command: the server and its operator tools.

use std::process::ExitCode;

fn main() -> ExitCode {
    #[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
    glibc::resolver::use_builtin_sources();
    // The text may be overwritten in the binary, so the compiler must not evaluate it.
    let stamp = std::hint::black_box(source_version::describe!());
    node_config::version::set(stamp.split_once('=').map_or(stamp, |(_, version)| version.trim_end()));
    corral::run()
}
