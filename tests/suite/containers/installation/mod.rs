//! Installs Corral in each documented way, and uses it outside the checkout.

mod cargo_install;
mod chart;
mod image;
mod kerberos;
mod migration;
mod notices;
mod packages;
mod versions;

use std::net::SocketAddr;
use std::process::Command;

use harness::containers::run_successfully;

/// Runs a command of `zkCli.sh`, and returns the last line of its output.
#[track_caller]
fn zkcli(server: SocketAddr, command: &str) -> String {
    let mut zkcli = Command::new("/usr/share/zookeeper/bin/zkCli.sh");
    let printed = run_successfully(zkcli.args(["-server", &server.to_string()]).args(command.split(' ')));
    last_answer(&printed).to_owned()
}

/// Returns the last line that is not the connection event. Another thread of `zkCli.sh` prints that
/// event, before or after the answer.
fn last_answer(printed: &str) -> &str {
    let is_event = |line: &str| line.is_empty() || line.to_lowercase().starts_with("watche");
    printed.lines().rfind(|line| !is_event(line)).unwrap_or_default()
}
